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
        line: where it waits; LET_IN: nowhere, for it holds its keys.
        place: in its line, the lowest first; of one that holds its keys, the flags of `core/limits/permits.py`.
        about: see `core/limits/gatewords.py`.
    """

    id: str
    line: str
    place: int
    about: bytes


class GateStep(NamedTuple):
    """One job's next line, if it is still in that of its row; GONE: it has ended, and holds its keys no more."""

    row: GatedRow
    line: str
    place: int = 0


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
