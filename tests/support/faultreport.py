"""The report of a run of the fault tests with their full loads: build/fault-report.md, written by `make faults`."""

from __future__ import annotations

import os
import platform
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

VARIABLE = "CALLBOARD_FAULTS_REPORT"
"""Names the file to write; none is written without it."""


@dataclass(frozen=True)
class Outcome:
    """One test.

    Attributes:
        name: pytest's node id.
        outcome: passed, failed or skipped.
        figures: what it measured, a sentence each.
    """

    name: str
    outcome: str
    duration_s: float
    figures: list[str] = field(default_factory=list)


def is_whole(exitstatus: int) -> bool:
    """Return whether the run was complete; an interrupted one keeps the last complete run's page."""
    return exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)


def page(outcomes: Iterable[Outcome], started_s: float, took_s: float) -> str:
    """All of them as a page; `started_s` by the wall clock."""
    found = list(outcomes)
    at = time.strftime("%Y-%m-%d %H:%M", time.gmtime(started_s))
    machine = f"{os.cpu_count()} cores, Python {platform.python_version()}"
    lines = [
        "# The last whole run of the fault tests",
        "",
        "Written by `make faults`: real processes and servers, with full loads. docs/internals/testing.md says what",
        "each test shows.",
        "",
        f"{at} UTC, {took_s / 60:.0f} minutes, {machine}: {_describe(found)}.",
        "",
    ]
    return "\n".join([*lines, *_table(found)]) + "\n"


def _describe(outcomes: Sequence[Outcome]) -> str:
    counts = {kind: sum(one.outcome == kind for one in outcomes) for kind in ("passed", "failed", "skipped")}
    return ", ".join(f"{count} {kind}" for kind, count in counts.items() if count)


def _table(outcomes: Iterable[Outcome]) -> list[str]:
    lines = ["| test | s | what was seen |", "|---|---|---|"]
    for one in sorted(outcomes, key=lambda one: one.name):
        name = one.name.rpartition("/")[2].replace("::", ": ").replace("_", " ").replace("test ", "").replace(".py", "")
        seen = [] if one.outcome == "passed" else [f"**{one.outcome}**"]
        text = "; ".join([*seen, *one.figures]).replace("|", "\\|")
        lines.append(f"| {name} | {one.duration_s:.0f} | {text} |")
    return lines
