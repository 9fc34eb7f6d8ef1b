"""Limits by key and fair shares: what the leader knows of jobs that must be let in, and what it has the store do."""

from typing import NamedTuple


class KeyLimit(NamedTuple):
    """What an operator ordered for a key.

    Attributes:
        running: jobs that hold the key at once; None: any number.
        rate: jobs that may begin within `per_s`; None: any number.
    """

    running: int | None = None
    rate: int | None = None
    per_s: float = 1.0


class KeyStop(NamedTuple):
    """Somebody stopped a key: none of its jobs starts.

    Attributes:
        key: with a `*` at its end a family: all keys that begin so, whatever numbers they have.
        until_ms: when it starts again by itself, by the store's clock; None: when somebody says so.
        since_ms: when that was ordered.
    """

    key: str
    until_ms: int | None = None
    reason: str = ""
    by: str = ""
    since_ms: int = 0

    def covers(self, name: str) -> bool:
        """Whether it is for this key, or for all keys of this family."""
        return name.startswith(self.key[:-1]) if self.key.endswith("*") else name == self.key

    def holds(self, now_ms: int) -> bool:
        """Whether its time is not over."""
        return self.until_ms is None or now_ms < self.until_ms


class KeyRow(NamedTuple):
    """A key, or with a `*` at its end a family of keys.

    Attributes:
        limit: None: nobody ordered one.
        spent: what the leader notes of it, see `core/limits/gates.py`.
        stop: of this very name; its time may be over.
    """

    key: str
    limit: KeyLimit | None
    spent: bytes = b""
    stop: KeyStop | None = None


class GatedRow(NamedTuple):
    """A job that must be let in.

    Attributes:
        line: where it waits; LET_IN: nowhere, for it holds its keys or is a successor.
        place: in its line, the lowest first; of one that was let in, the flags of `core/limits/permits.py`.
        about: see `core/limits/gatewords.py`.
    """

    id: str
    line: str
    place: int
    about: bytes


class Ticket(NamedTuple):
    """A job's position among those of a serial key that have left its wait list; the lowest number goes first."""

    job_id: str
    key: str
    number: int


class GateStep(NamedTuple):
    """One job's next line, if it is still in that of its row; GONE: it has ended, and holds its keys no more.

    Attributes:
        ticket: the one that the job gets with this step, or gives up if it is GONE.
        due_ms: the earlier time by which a job that is let in ranks in its queue; 0: now.
    """

    row: GatedRow
    line: str
    place: int = 0
    ticket: Ticket | None = None
    due_ms: int = 0


class GateView(NamedTuple):
    """All that a new leader has to know.

    Attributes:
        let_in: jobs that hold their keys.
        lines: how many jobs each line has.
        version: what the next advance has to name.
    """

    let_in: tuple[GatedRow, ...]
    lines: dict[str, int]
    keys: tuple[KeyRow, ...]
    version: int = 0
    tickets: tuple[Ticket, ...] = ()


class GateReceipt(NamedTuple):
    """What an advance did.

    Attributes:
        moved: ids of the jobs whose steps were carried out.
        ready: how many of them may be given away by now.
        version: what the next advance has to name; None: this one named another than the store's, and did nothing.
    """

    moved: frozenset[str]
    ready: int
    version: int | None


LET_IN = ""
GONE = "-"
"""Lines that are none: see `GatedRow` and `GateStep`."""
