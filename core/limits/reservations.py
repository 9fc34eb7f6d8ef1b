"""Room that is kept for a job with several keys: else all who need only one of them overtake it for ever.

A key keeps one place, for the job that came first of those who ask. That binds only jobs that came later: so the one
that came first of all waits for nobody's claim, and no two wait for each other.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable


class _Reservation(NamedTuple):
    job_id: str
    place: int


class Reservations:
    """Of one leader, in memory only: a job that has lost its claim makes it again."""

    def __init__(self) -> None:
        """Nothing is kept."""
        self._by_key: dict[str, _Reservation] = {}
        self._keys: dict[str, set[str]] = {}  # by job
        self._lines: dict[str, str] = {}

    def __contains__(self, job_id: str) -> bool:
        """Whether a key is kept for this job."""
        return job_id in self._keys

    def any_of(self, key: str) -> bool:
        """Whether a key is kept for anybody."""
        return key in self._by_key

    def kept(self, key: str, place: int) -> int:
        """How much of a key's room is not for a job that has this place in its line."""
        claim = self._by_key.get(key)
        return int(claim is not None and claim.place < place)

    def make(self, job_id: str, keys: Iterable[str], place: int, line: str) -> None:
        """Keep these keys for a job that waits in this line, unless they are kept for one who came before it."""
        for key in keys:
            before = self._by_key.get(key)
            if before is None or place < before.place:
                if before is not None:
                    self._lose(before.job_id, key)
                self._by_key[key] = _Reservation(job_id, place)
                self._keys.setdefault(job_id, set()).add(key)
        if job_id in self._keys:
            self._lines[job_id] = line

    def drop(self, job_id: str) -> None:
        """Nothing is kept for it any more."""
        for key in self._keys.pop(job_id, ()):
            del self._by_key[key]
        self._lines.pop(job_id, None)

    @property
    def lines(self) -> dict[str, str]:
        """By job that has a claim: where it waits."""
        return self._lines

    def _lose(self, job_id: str, key: str) -> None:
        self._keys[job_id].remove(key)
        if not self._keys[job_id]:
            self.drop(job_id)
