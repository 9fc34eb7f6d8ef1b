"""Revoked task ids and stamps. They stop tasks that no cancel reaches: prefetched ones, and those not yet sent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.core.celery_broker.names import digest, job_id_of
from callboard.core.kv.kinds import CELERY_REVOKED_TTL_MS
from callboard.core.kv.values import Change, Drop, InList, Put

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.celery_broker.messages import Message
    from callboard.core.kv.store import KvStore

REVOKED: Final = "celery_revoked"
TAKES_SIGNALS: Final = "takes_signals"
"""The fact of a node that carries out `request_signal`."""
SIGNALS_TOPIC: Final = "celery-signals"
CACHE_TTL_S: Final = 0.1
"""The time for which a worker's tasks may share one read."""
_RECENT_MS: Final = 60_000
"""For this long after a revocation, workers read again for each task that was sent since their last read."""
_PAGE: Final = 5_000
_WRITE_MAX: Final = 500
_COMMIT_MAX_MS: Final = 5_000
"""An entry may appear this long after the time in its position."""


def stamp_keys(stamps: Mapping[str, Any]) -> list[str]:
    """Return a key for each value of these stamped headers."""
    return [
        f"stamp {digest(repr((header, value)))}"
        for header, values in stamps.items()
        for value in (values if isinstance(values, list | tuple) else [values])
    ]


def keys_of(message: Message) -> list[str]:
    """Return the keys by which a message can be revoked."""
    return [job_id_of(message.task_id), *stamp_keys(message.headers.get("stamps") or {})]


def revoke(store: KvStore, keys: Iterable[str]) -> None:
    """Record these keys as revoked, durably."""
    puts = [Put(REVOKED, key, b"", from_now=True) for key in keys]
    for start in range(0, len(puts), _WRITE_MAX):
        store.apply_changes([Change(puts[start : start + _WRITE_MAX])], durable=True)


def are_workers_reading(store: KvStore) -> bool:
    """Return True if a recent revocation makes workers see the next at once. Otherwise that takes CACHE_TTL_S."""
    now_ms = store.read_entries(()).now_ms
    recent = InList(REVOKED, limit=1, first=now_ms - _RECENT_MS // 2, last=now_ms - round(CACHE_TTL_S * 1000))
    return bool(store.read_entries([recent]).entries[0])


def request_signal(store: KvStore, node: str, job_id: str) -> None:
    """Ask a node to send SIGUSR1 to the process that runs a job."""
    put = Put(REVOKED, f"signal {job_id}", b"", node, from_now=True)
    store.apply_changes([Change([put], notify=[SIGNALS_TOPIC])], durable=True)


def take_signals(store: KvStore, node: str) -> set[str]:
    """Delete the requests to a node, and return their jobs' ids."""
    (entries,) = store.read_entries([InList(REVOKED, node, _WRITE_MAX)]).entries
    if entries:
        store.apply_changes([Change([Drop(REVOKED, entry.id) for entry in entries])])
    return {entry.id.removeprefix("signal ") for entry in entries}


class Revoked:
    """A copy of the revoked keys, which reads only what is new."""

    def __init__(self) -> None:
        self._revoked_ms: dict[str, int] = {}
        self._read_ms = 0

    def __contains__(self, message: Message) -> bool:
        return bool(self._revoked_ms) and any(key in self._revoked_ms for key in keys_of(message))

    @property
    def has_recent(self) -> bool:
        """True if something was revoked shortly before the last read."""
        newest_ms = next(reversed(self._revoked_ms.values()), None)
        return newest_ms is not None and newest_ms > self._read_ms - _RECENT_MS

    def job_ids(self) -> list[str]:
        """Return the keys that are ids."""
        return [key for key in self._revoked_ms if not key.startswith("stamp ")]

    def refresh(self, store: KvStore) -> None:
        """Read new entries, and forget old ones."""
        first_ms, known = self._read_ms - _COMMIT_MAX_MS, self._revoked_ms
        while True:
            found = store.read_entries([InList(REVOKED, limit=_PAGE, first=first_ms)])
            (page,) = found.entries
            for entry in page:
                if known.get(entry.id) != entry.position:
                    known.pop(entry.id, None)  # keeps the oldest in front
                    known[entry.id] = entry.position
            if len(page) < _PAGE:
                break
            first_ms = max(page[-1].position, first_ms + 1)
        self._read_ms = found.now_ms
        while known and known[oldest := next(iter(known))] < found.now_ms - CELERY_REVOKED_TTL_MS:
            del known[oldest]
