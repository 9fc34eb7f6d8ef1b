"""The worker process of a run, and the CPU time and memory that the run took."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.records import Token
from callboard.core.storage.history import HISTORY_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable


class Usage(NamedTuple):
    """The process of one run.

    Attributes:
        cpu_ms: Its CPU time during the run, with that of the programs which have ended; None if not measured.
        peak_bytes: The peak resident memory of the process or of its largest program; None if not measured.
    """

    token: Token
    pid: int
    cpu_ms: int | None = None
    peak_bytes: int | None = None

    def describe(self) -> str:
        """Return it as a phrase."""
        parts = [f"pid {self.pid}"]
        if self.cpu_ms is not None:
            parts.append(f"CPU time {self.cpu_ms / 1000:,.1f} s")
        if self.peak_bytes is not None:
            parts.append(f"peak memory {self.peak_bytes >> 20:,} MiB")
        return ", ".join(parts)


RUNS_MAX: Final = HISTORY_MAX + 1


def usage_in(row: object) -> Usage | None:
    """Return a stored or reported usage, or None if it is malformed."""
    match row:
        case [[int(epoch), int(seq)], int(pid), int() | None as cpu_ms, int() | None as peak_bytes, *_]:
            return Usage(Token(epoch, seq), pid, cpu_ms, peak_bytes)
        case _:
            return None


def merged(readings: Iterable[Usage]) -> list[Usage]:
    """Return the highest readings of each of the newest runs."""
    runs: dict[Token, Usage] = {}
    for one in readings:
        before = runs.get(one.token, one)
        runs[one.token] = one._replace(
            cpu_ms=_higher(one.cpu_ms, before.cpu_ms), peak_bytes=_higher(one.peak_bytes, before.peak_bytes)
        )
    return [runs[token] for token in sorted(runs)[-RUNS_MAX:]]


def _higher(*values: int | None) -> int | None:
    return max((value for value in values if value is not None), default=None)
