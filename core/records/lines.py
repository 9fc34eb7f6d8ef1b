"""Jobs as they stand in lines: see `core/storing/lines.py`."""

from collections.abc import Mapping
from typing import NamedTuple


class Front(NamedTuple):
    """Asks for the first jobs of a line."""

    line: str
    limit: int


class Waiter(NamedTuple):
    """A job in its line.

    Attributes:
        due_ms: 0: at no time.
        gate: as `NewJob` has it.
    """

    id: str
    queue: str
    place: int
    due_ms: int
    gate: bytes | None


class Lines(NamedTuple):
    """What one read of lines found.

    Attributes:
        fronts: for each that was asked for, by place and then by push.
        lengths: by line; no line is empty.
    """

    fronts: tuple[tuple[Waiter, ...], ...]
    lengths: Mapping[str, int]
