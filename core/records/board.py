"""What the operators' page reads beyond single jobs: pages in a state's own order, and the history by minutes."""

from typing import NamedTuple

from callboard.core.records.operators import JobRecord


class PageMark(NamedTuple):
    """Where a page ended: what its state is ordered by (a rank, an instant in ms), and the number of the row.

    Attributes:
        line: of delayed and waiting jobs, which are in the order of their lines first.
    """

    place: int
    ref: int
    line: str = ""


class JobsInOrder(NamedTuple):
    """Jobs of one state, in the order in which it goes on with them, or ended with them.

    Attributes:
        next: to be given back for the page that follows; None: there is none.
        looked_at: rows that were looked at for these.
    """

    jobs: tuple[JobRecord, ...]
    next: PageMark | None
    looked_at: int


class DueTime(NamedTuple):
    """A delayed job's queue, and when it is due."""

    queue: str
    due_ms: int


class MinuteNote(NamedTuple):
    """What one part of the cluster says of one minute.

    Attributes:
        minute: of the store's clock, in minutes since 1970.
        part: who says it: a pool of a session; empty: the leader.
        data: see `core/watching/minutes.py`.
    """

    minute: int
    part: str
    data: bytes


class WaitingCount(NamedTuple):
    """Jobs of a queue that count as delayed, and wait for something else than time.

    Attributes:
        others: those that wait for other jobs.
        lines: those that wait to be let in, see `core/limits/gates.py`.
    """

    queue: str
    others: int
    lines: int
