"""The plugin of `make choose-tests`: it measures each test, and renews measured.txt."""

from __future__ import annotations

from pathlib import Path

import pytest

from tiers import probes, rules, worth
from tiers.cases import Case, case_of

_BUILD = Path(__file__).parents[2] / "build"
_REACHED = _BUILD / "reached"
_AS_DIGITS = bytes.maketrans(b"\0\1", b"01")
_cases: dict[str, Case] = {}
_measures: dict[Case, worth.Measure] = {}


@pytest.hookimpl(tryfirst=True)  # before anything imports callboard
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    if early_config.known_args_namespace.numprocesses:
        raise pytest.UsageError("the tests are measured one at a time: leave out -n")
    probes.install((_BUILD / "callboard").resolve(), _REACHED)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    _cases[item.nodeid] = case_of(item)
    with _REACHED.open("r+b") as file:  # not truncated, since it is mapped
        file.write(bytes(_REACHED.stat().st_size))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.when == "teardown":
        branches = int(_REACHED.read_bytes().translate(_AS_DIGITS), 2)
        _measures[_cases[report.nodeid]] = worth.Measure(report.cpu_s, branches)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int) -> None:
    if exitstatus == pytest.ExitCode.OK:
        rules.MEASURED.write_text(worth.renewed(rules.MEASURED.read_text(), _measures))
        chosen = worth.total(_measures[case] for case in rules.of_tier(list(_measures), "commit"))
        whole = worth.total(_measures.values())
        terminalreporter.write_line(
            f"{rules.MEASURED} is renewed: `make test` has {chosen.cpu_s:.0f} of these {whole.cpu_s:.0f} s of CPU, "
            f"and reaches {chosen.branches.bit_count()} of their {whole.branches.bit_count()} branches"
        )
