"""For all tests: nothing may be left behind; Hypothesis's settings."""

from __future__ import annotations

import gc
import os
import signal
import sys
import time
import uuid
import warnings
from contextlib import suppress
from typing import TYPE_CHECKING, Any
from zlib import crc32

import canaries
import faultreport
import hypothesis
import leftovers
import pytest
import runfolder
from hypothesis.internal.conjecture import providers
from kit import ROOT, eventually, in_ci
from servers.host import Host

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator
    from pathlib import Path

pytest_plugins = ["tiers.plugin"]

_LONG = ("faults", "sim", "integration", "conformance", "upgrade")  # folders
_STARTED_S = time.time()
_END_S = 5.0  # for processes that are on their way out when the last test ends
_GC_THRESHOLD = 200_000  # new objects

# No deadline: a shared machine stalls now and then. In CI the same examples each time, so that a red run is the
# change's doing; elsewhere new ones, and a failure prints what reproduces it.
hypothesis.settings.register_profile("callboard", deadline=None, print_blob=True, derandomize=in_ci())
hypothesis.settings.load_profile("callboard")


# A shell that starts a run in the background has it ignore SIGINT, and so would all that the tests start: those that
# press Ctrl-C need it as a person has it.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
if hasattr(signal, "SIGHUP") and signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:  # likewise under nohup
    signal.signal(signal.SIGHUP, lambda *_: None)


def _figures(report: pytest.TestReport) -> list[str]:
    return [str(text) for name, text in report.user_properties if name == "figures"]


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    """Show what tests measured: a report's property `figures`, which also comes from workers of xdist."""
    reports = [report for kind in ("passed", "failed") for report in terminalreporter.stats.get(kind, ())]
    figures = [text for report in reports for text in _figures(report)]
    if figures:
        terminalreporter.section("figures")
        terminalreporter.write_line("\n".join(figures))
    config = terminalreporter.config
    ran = not hasattr(config, "workerinput") and not config.getoption("collectonly")  # loadedtests.py only collects
    if ran and faultreport.is_whole(exitstatus) and (target := os.environ.get(faultreport.VARIABLE)):
        outcomes = [
            faultreport.Outcome(report.nodeid, kind, report.duration, _figures(report))
            for kind in ("passed", "failed", "skipped")
            for report in terminalreporter.stats.get(kind, ())
        ]
        took_s = time.time() - _STARTED_S
        (ROOT / target).write_text(faultreport.page(outcomes, _STARTED_S, took_s))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any, Any]:
    """Fail a test in whose output or logs a secret of its servers' is seen (S7)."""
    report = yield
    if report.passed and (found := canaries.hits("\n".join(text for _, text in report.sections))):
        report.outcome = "failed"
        report.longrepr = f"a secret is in what {item.nodeid} showed by its {call.when}: {found[:3]}"
    return report


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Generator[None, Any, Any]:
    """Thousands of tests stay to the end: the garbage collector need not go through them, now or at any time later.

    It then looks less often than by default, which was a tenth of what a simulation takes.
    """
    if session.config.option.markexpr == "commit":
        # Hypothesis would parse every loaded module for constants to try: 8 s in a new clone. No setting stops it.
        providers.is_local_module_file = lambda _: False
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(_GC_THRESHOLD, 20, 20)
        gc.enable()


def pytest_runtest_logfinish() -> None:
    """Collect garbage between tests. Within one, that can pause all threads for longer than a call's timeout."""
    if gc.get_count()[0] > _GC_THRESHOLD // 4:
        gc.collect()
        gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_timeout_set_timer(settings: Any) -> Generator[None, Any, Any]:
    """Repeat the timeout's signal: a test that it interrupts may hang again in a `finally`, and the run with it."""
    done = yield
    if settings.method == "signal" and signal.getitimer(signal.ITIMER_REAL)[0]:
        signal.setitimer(signal.ITIMER_REAL, settings.timeout, settings.timeout)
    return done


def _skip_what_is_linux(items: list[pytest.Item]) -> None:
    for item in items:
        if item.get_closest_marker("templates") or item.get_closest_marker("linux"):
            item.add_marker(pytest.mark.skip(reason="of Linux alone"))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Spread the files of each long folder evenly: some use the processors, others wait. Short ones come last.

    So few tests with many processes run side by side, and the run does not end with one process at work.
    """
    if sys.platform != "linux":
        _skip_what_is_linux(items)
    files = dict.fromkeys(item.path for item in items)
    places: dict[Path, float] = {}
    for folder in _LONG:
        # By names all that wait for clusters would run side by side, and nobody would work.
        paths = [path for path in files if path.is_relative_to(ROOT / "tests" / folder)]
        paths.sort(key=lambda path: crc32(path.name.encode()))
        places |= {path: number / len(paths) for number, path in enumerate(paths)}
    items.sort(key=lambda item: places.get(item.path, 1.0))  # stable: all processes of a run have one order


@pytest.fixture(scope="session")
def ci() -> bool:
    """Return whether this is CI."""
    return in_ci()


@pytest.fixture(scope="session", autouse=True)
def _nothing_left() -> Iterator[None]:
    """Fail the run (as an error of its last test) if it leaves a process, or under CI a file in the work tree.

    Elsewhere a new file only warns: the person at the keyboard may have written it.
    """
    mark = uuid.uuid4().hex
    os.environ[leftovers.MARK] = mark
    before = leftovers.files(ROOT)
    yield
    with suppress(AssertionError):
        eventually(lambda: not leftovers.processes(mark), _END_S, "all processes of the tests have ended")
    if left := leftovers.processes(mark):
        for process in left:
            with suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGKILL)
        pytest.fail("the tests left processes (killed now):\n" + "\n".join(map(str, left)), pytrace=False)
    if new := sorted(leftovers.files(ROOT) - before):
        message = "the tests left files in the work tree:\n" + "\n".join(new)
        if in_ci():
            pytest.fail(message, pytrace=False)
        warnings.warn(message, stacklevel=1)


@pytest.fixture(scope="session", autouse=True)
def _shared_ends(_nothing_left: None) -> Iterator[None]:
    """End the servers that tests shared, and who runs their commands, before the look at what is left."""
    yield
    for name in ("servers.shared", "commandhost"):
        if shared := sys.modules.get(name):  # only if some test used it
            shared.close()


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """If a run has several processes, the first one has the shared servers started, once for all of them."""
    if workerinput := getattr(config, "workerinput", None):
        from servers import shared  # noqa: PLC0415 - the run's first process needs none of it

        shared.host = workerinput["servers"]
    elif not config.option.collectonly:
        config.stash[_FOLDER] = runfolder.begin(config)
        if getattr(config.option, "tx", None):
            config.stash[_HOST] = _Hosted(config, config.stash[_FOLDER])


def pytest_unconfigure(config: pytest.Config) -> None:
    """Remove the run's files, unless somebody will want to see them."""
    if folder := config.stash.get(_FOLDER, None):
        runfolder.end(config, folder, passed=config.stash.get(_PASSED, False))


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node: Any) -> None:
    """Tell a process of the run where the shared servers are (a hook of xdist)."""
    node.workerinput["servers"] = node.config.stash[_HOST].host.address


@pytest.hookimpl(wrapper=True)
def pytest_sessionfinish(session: pytest.Session) -> Generator[None]:
    """End the shared servers when the run's processes have ended."""
    yield
    session.config.stash[_PASSED] = session.exitstatus in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}
    if (hosted := session.config.stash.get(_HOST, None)) and (left := hosted.end()):
        session.config.get_terminal_writer().line("\nshared servers were left:\n" + "\n".join(map(str, left)), red=True)
        session.exitstatus = pytest.ExitCode.INTERNAL_ERROR


class _Hosted:
    """The helper processes of a parallel run: the host of the shared servers, and the loaded tests."""

    def __init__(self, config: pytest.Config, folder: Path) -> None:
        import loadedtests  # noqa: PLC0415 - a run of one process needs none of it

        self._mark = uuid.uuid4().hex
        self.host = Host(str(folder), {**os.environ, leftovers.MARK: self._mark})
        if config.option.markexpr in {"commit", "ci"} and not (config.option.file_or_dir or config.option.keyword):
            self.host.start_early()
        self._loaded = loadedtests.load(config)

    def end(self) -> list[leftovers.Process]:
        """End both; what the servers' host leaves."""
        self._loaded.close()
        self.host.close()
        return [process for process in leftovers.processes(self._mark) if process.marked]


_HOST: pytest.StashKey[_Hosted] = pytest.StashKey()
_FOLDER: pytest.StashKey[Path] = pytest.StashKey()
_PASSED: pytest.StashKey[bool] = pytest.StashKey()
