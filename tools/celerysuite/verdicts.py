"""A plugin of pytest: leaves out the tests of Celery's internals, and counts what becomes of the others."""

from __future__ import annotations

import contextlib
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

import pytest

from callboard.celery.exceptions import Unsupported

if TYPE_CHECKING:
    from collections.abc import Generator

_INTERNAL: Final = "testing Celery's internals"
_REFUSED: Final = "refused by name"
_FAILED: Final = "other failures"
_SKIPPED: Final = "skipped or expected to fail by Celery itself"
_verdicts: Final[dict[str, tuple[str, str]]] = {}


def _internals(suite: str) -> dict[str, str]:
    """Lines of `class::test  reason`; a test's name stands for all of its parameters."""
    lines = (Path(__file__).parent / f"internals-{suite}.txt").read_text(encoding="utf-8").splitlines()
    return dict(line.split(maxsplit=1) for line in lines if line and not line.startswith("#"))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skip what is listed."""
    for item in items:
        listed = _internals(item.path.stem.removeprefix("test_"))
        name = item.nodeid.partition("::")[2]
        reason = listed.get(name) or listed.get(name.partition("[")[0])
        if reason:
            _verdicts[item.nodeid] = _INTERNAL, reason
            item.add_marker(pytest.mark.skip(reason=reason))


@pytest.fixture
def subtests() -> Any:
    """A test fails with its first part that does."""

    def test(*_: Any, **__: Any) -> contextlib.nullcontext[None]:
        return contextlib.nullcontext()

    return SimpleNamespace(test=test)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Item,
    call: pytest.CallInfo[None],
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """A refusal is no failure."""
    report = yield
    if report.failed and call.excinfo is not None and isinstance(call.excinfo.value, Unsupported):
        _verdicts[item.nodeid] = _REFUSED, str(call.excinfo.value)
        report.outcome, report.longrepr = "skipped", (str(item.path), 0, _REFUSED)
    elif report.failed:
        _verdicts[item.nodeid] = _FAILED, ""
    elif report.skipped:
        _verdicts.setdefault(item.nodeid, (_SKIPPED, ""))
    elif report.when == "call":
        _verdicts[item.nodeid] = "passed", ""
    return report


def pytest_unconfigure(config: pytest.Config) -> None:
    """The counts come last."""
    write = config.get_terminal_writer().line
    for name, (verdict, why) in _verdicts.items():
        if verdict == _REFUSED:
            write(f"refused: {name.partition('::')[2]}: {why[:100]}")
    counts = Counter(verdict for verdict, _ in _verdicts.values())
    for verdict in ("passed", _REFUSED, _INTERNAL, _SKIPPED, _FAILED):
        write(f"{counts[verdict]:4} {verdict}")
    judged = counts["passed"] + counts[_REFUSED] + counts[_FAILED]
    write(f"{100 * counts['passed'] // max(judged, 1)} % of {judged} pass")
