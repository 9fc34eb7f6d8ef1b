"""Each night: read the sales of all shops, write their sum, and report however it went."""

from __future__ import annotations

from pathlib import Path

import callboard
from callboard import Workflow, result

BROKEN_MAX = 2
"""So many shops may be missing from the sum."""


@callboard.job(max_attempts=3, retry_after=1, permanent=ValueError)
def read_shop(path: str) -> int:
    """A shop's sales, in cents: a number on each line."""
    return sum(int(line) for line in Path(path).read_text(encoding="utf-8").split())


@callboard.job
def write_sum(sales: list[int | None], target: str) -> int:
    """None stands for a shop that failed."""
    cents = sum(one for one in sales if one is not None)
    Path(target).write_text(f"{cents}\n", encoding="utf-8")
    return cents


@callboard.job
def report(cents: int | None, target: str) -> None:
    """Stands for a mail."""
    Path(target).write_text("there is no sum tonight\n" if cents is None else f"{cents:,} cents\n", encoding="utf-8")


def nightly(shops: list[Path], work: Path) -> Workflow:
    """All shops side by side, then the sum, then the report."""
    flow = Workflow("nightly").add("shops", [read_shop.bind(str(path)) for path in shops], may_fail=BROKEN_MAX)
    flow.add("sum", write_sum.bind(result("shops"), str(work / "sum.txt")))
    return flow.add("report", report.bind(result("sum"), str(work / "report.txt")), always=True)
