"""Due jobs by turns where one queue has a backlog."""

from __future__ import annotations

import pytest

from callboard.core.leader.backlog import KEPT_MAX, READ_MAX, Backlog

NOW_MS = 10_000_000


class Table:
    """Delayed jobs as a SQL store has them, by their instants."""

    def __init__(self, **queues: range) -> None:
        self.rows = sorted((due_ms, due_ms, queue) for queue, instants in queues.items() for due_ms in instants)
        self.reads = 0

    def promote(self, backlog: Backlog, most: int, now_ms: int = NOW_MS) -> list[str]:
        """One promotion: read ahead, then move half of the earliest and half by turns; queues of the latter."""
        newer = [row for row in self.rows if row[:2] > backlog.newest][:READ_MAX]
        older = [row for row in reversed(self.rows) if row[:2] < backlog.oldest][:READ_MAX]
        self.reads += len(newer) + len(older)
        backlog.saw_newer(newer, now_ms)
        backlog.saw_older(older)
        first = [row for row in self.rows if row[0] <= now_ms][:most]
        turns = set(backlog.turns(most // 2, {first[0][2]} if first else ()))
        moved = [row for row in self.rows if row[1] in turns]
        gone = {*turns, *(row[1] for row in first[: most - len(moved)])}
        self.rows = [row for row in self.rows if row[1] not in gone]
        return [queue for _, _, queue in moved]


def test_most_recently_due_jobs_come_first():
    table, backlog = Table(heap=range(50_000), lone=range(60_000, 60_001)), Backlog(NOW_MS)
    assert table.promote(backlog, 100) == ["lone"]
    table.rows.append((NOW_MS + 5, NOW_MS + 5, "new"))
    assert table.promote(backlog, 100) == []
    assert table.promote(backlog, 100, NOW_MS + 5) == ["new"]


@pytest.mark.ci
def test_each_queue_behind_the_backlog_has_its_share_until_it_is_empty():
    size = 3 * KEPT_MAX
    table = Table(
        heap=range(40_000),
        one=range(50_000, 50_000 + size),
        two=range(60_000, 60_000 + size),
        three=range(70_000, 70_010),
    )
    backlog = Backlog(NOW_MS)
    moved = [table.promote(backlog, 1_000) for _ in range(40)]
    assert [moved[0].count("three"), moved[1].count("one"), moved[1].count("two")] == [10, 250, 250]
    assert not [row for row in table.rows if row[2] != "heap"], "the heap is worked off meanwhile, and nobody waits"
    assert [row for row in table.rows if row[2] == "heap"]


def test_jobs_due_later_are_not_skipped():
    backlog = Backlog(NOW_MS)
    backlog.saw_newer([(NOW_MS + 1, 1, "a"), (NOW_MS + 9, 2, "b")], NOW_MS + 5)
    assert backlog.newest == (NOW_MS + 1, 1)
    assert backlog.turns(10, ()) == [1]
    assert backlog.turns(10, ()) == []
