"""Limits by key and fair shares: what the leader knows of jobs that must be let in, and what it has the store do."""

from enum import Enum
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


class KeyRow(NamedTuple):
    """A key, or with a `*` at its end a family of keys.

    Attributes:
        limit: None: nobody ordered one.
        spent: what the leader notes of it, see `core/limits/gates.py`.
    """

    key: str
    limit: KeyLimit | None
    spent: bytes = b""


class GatedRow(NamedTuple):
    """A job that must be let in.

    Attributes:
        version: another one after each change.
        line: where it waits; LET_IN: nowhere; OUTSIDE: it is in no line yet, or has failed and may begin anew.
        place: in its line, the lowest first.
        about: see `core/limits/gatewords.py`.
    """

    id: str
    version: int
    line: str
    place: int
    about: bytes


class GateAct(Enum):
    """What happens to the job itself."""

    NOTHING = "nothing"
    LET_IN = "let in"
    BACK = "back"  # into a line: it was let in, and does not run yet


class GateStep(NamedTuple):
    """One job's next line, if it is as it was; GONE: nothing is kept of it any more."""

    id: str
    version: int
    line: str
    place: int
    act: GateAct = GateAct.NOTHING


class GateView(NamedTuple):
    """All that a new leader has to know.

    Attributes:
        let_in: jobs that hold their keys.
        lines: how many jobs each line has.
    """

    let_in: tuple[GatedRow, ...]
    lines: dict[str, int]
    keys: tuple[KeyRow, ...]


class GateReceipt(NamedTuple):
    """What an advance did.

    Attributes:
        moved: ids of the jobs whose steps were carried out.
        ready: how many of them may be given away by now.
    """

    moved: frozenset[str]
    ready: int


LET_IN = ""
OUTSIDE = "!"
GONE = "-"
"""Lines that are none: see `GatedRow` and `GateStep`."""
LATER = "later"
"""The line of those that wait for their time: their place is an instant in ms."""
