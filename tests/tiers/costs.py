"""The most expensive tests of a run by CPU time, which shows what to mark `slow`."""

from __future__ import annotations

import os
import sys
import time
from collections import Counter
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

_SHOWN = 20
_SHOWN_MIN_S = 1.0


def _cpu_s() -> float:
    """Return the CPU time of this process and of all that it has waited for; shared servers are not among them."""
    times, commands = os.times(), sys.modules.get("commandhost")
    forks_s = commands.Forked.cpu_s if commands else 0.0
    return time.process_time() + times.children_user + times.children_system + forks_s


class Costs:
    """A plugin that measures each test where it runs, and adds up in the run's first process."""

    def __init__(self) -> None:
        self._before_s = 0.0
        self._cpu_s: Counter[str] = Counter()
        self._wall_s: Counter[str] = Counter()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        self._before_s = _cpu_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> Generator[None, Any, Any]:
        report = yield
        if call.when == "teardown":
            report.cpu_s = _cpu_s() - self._before_s  # xdist sends a report's attributes along
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._wall_s[report.nodeid] += report.duration
        self._cpu_s[report.nodeid] += getattr(report, "cpu_s", 0.0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if dearest := [(name, cpu_s) for name, cpu_s in self._cpu_s.most_common(_SHOWN) if cpu_s >= _SHOWN_MIN_S]:
            terminalreporter.section(f"dearest tests, of {self._cpu_s.total():.0f} s of CPU without the shared servers")
            for name, cpu_s in dearest:
                terminalreporter.write_line(f"{cpu_s:6.1f} s CPU {self._wall_s[name]:6.1f} s  {name}")
