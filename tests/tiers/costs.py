"""Test costs: the most expensive of a run by CPU time, and the recorded durations by which CI bounds its choice."""

from __future__ import annotations

import json
import os
import sys
import time
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from collections.abc import Generator

DURATIONS = Path(__file__).with_name("durations.json")
"""For each file, the mean seconds of its slow cases."""
_SHOWN = 20
_SHOWN_MIN_S = 1.0


def recorded() -> dict[str, float]:
    """Return the recorded durations."""
    return json.loads(DURATIONS.read_text())


def _cpu_s() -> float:
    """Return the CPU time of this process and of all that it has waited for; shared servers are not among them."""
    times, commands = os.times(), sys.modules.get("commandhost")
    forks_s = commands.Forked.cpu_s if commands else 0.0
    return time.process_time() + times.children_user + times.children_system + forks_s


class Costs:
    """A plugin that measures each test where it runs, and adds up in the run's first process."""

    def __init__(self, *, record: bool) -> None:
        self._record = record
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
        if self._record:
            self._write()
            terminalreporter.write_line(f"durations are recorded in {DURATIONS}")

    def _write(self) -> None:
        """Record the files that ran, and keep what is known of others that still exist."""
        by_file: dict[str, list[float]] = {}
        for name, wall_s in self._wall_s.items():
            by_file.setdefault(name.partition("::")[0], []).append(wall_s)
        root = DURATIONS.parents[2]
        durations = {file: mean_s for file, mean_s in recorded().items() if (root / file).exists()}
        durations |= {file: round(sum(each) / len(each), 2) for file, each in by_file.items()}
        DURATIONS.write_text(json.dumps(durations, indent=0, sort_keys=True) + "\n")
