"""The stored form of the pushes, posts and sends between a job's steps.

An entry is named by `SENT`, a running number, a space and the call before its pushes. It is a list of pairs: a push's
digest, and what its call returned, encoded.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.codec import decode, encode
from callboard.core.durable.history_format import SENT, named
from callboard.core.errors import CodecError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from callboard.core.durable.history import History

RECORD_MAX_BYTES: Final = 200 << 10
"""The size of what one call may return, such as the ids of a Celery group."""
_ENTRY_BYTES: Final = 32 << 10
"""The size at which an entry is closed. With one more record, it still fits into a page."""


class Sent(NamedTuple):
    """One push, post or send. `place` is the name of the step or wait before it, or empty."""

    place: str
    digest: bytes
    returned: Any


def pack_returned(value: object) -> bytes:
    """Encode what a call returned."""
    return encode(value, max_bytes=1 << 40)


class SentRecords:
    """The records of earlier runs that this run has not used yet. Threads may take them side by side."""

    def __init__(self, history: Mapping[str, bytes]) -> None:
        """Read a history's entries. Raises CodecError."""
        self._unused: dict[str, dict[bytes, deque[bytes]]] = {}
        self._last_number = 0
        for entry, data in named(history, SENT).items():
            number, _, place = entry.partition(" ")
            by_digest = self._unused.setdefault(place, {})
            try:
                self._last_number = max(self._last_number, int(number))
                for digest, returned in decode(data):
                    by_digest.setdefault(digest, deque()).append(returned)
            except (TypeError, ValueError) as error:
                raise CodecError("what the job has pushed can't be read: another program has written it") from error

    @classmethod
    def of(cls, history: History) -> SentRecords:
        """Read the entries of a run's history."""
        return cls({SENT + name: history.find(SENT + name) or b"" for name in history.names(SENT)})

    def take(self, place: str, digest: bytes) -> tuple[Any] | None:
        """Remove the oldest record of such a push, and return its value. None if there is none."""
        if place not in self._unused:
            return None
        try:
            return (decode(self._unused[place][digest].popleft()),)
        except LookupError:
            return None

    def has_unused(self, place: str) -> bool:
        """Return True if an earlier run has made a push there that this one has not."""
        return any(self._unused.get(place, {}).values())

    def entries_for(self, records: Iterable[Sent]) -> Iterator[tuple[str, bytes]]:
        """Yield the keys and data of new entries, for records whose values are encoded."""
        by_place: dict[str, list[list[list[bytes]]]] = {}
        sizes: dict[str, int] = {}
        for place, digest, returned in records:
            if sizes.get(place, _ENTRY_BYTES) >= _ENTRY_BYTES:
                by_place.setdefault(place, []).append([])
                sizes[place] = 0
            by_place[place][-1].append([digest, returned])
            sizes[place] += len(digest) + len(returned)
        for place, entries in by_place.items():
            for pairs in entries:
                self._last_number += 1
                yield f"{SENT}{self._last_number} {place}", encode(pairs)
