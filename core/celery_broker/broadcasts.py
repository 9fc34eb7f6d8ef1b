"""Celery's events, commands and replies, which every reader of a topic gets and nobody acknowledges.

A write is two entries: its messages, and an empty one in the topic's index. Transactions commit out of order, so
readers go over the end of the index again, and fetch only the messages that are new to them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.celery_broker.names import digest
from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import CELERY_BROADCAST, CELERY_BROADCAST_TTL_MS
from callboard.core.kv.store import entries_by_id
from callboard.core.kv.values import ByIds, Change, InList, Put, Sweep

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.kv.store import KvStore

MESSAGE_MAX_BYTES: Final = 4 << 20
SUBSCRIPTION_TTL_MS: Final = 30_000
_WRITE_MAX_BYTES: Final = 6 << 20
_INDEX_MAX: Final = 100_000
_FETCH_MAX: Final = 200
_COMMIT_MAX_MS: Final = 5_000
"""An entry may appear this long after the time in its position."""
_COMMIT_USUAL_MS: Final = 250
_FULL_READ_MS: Final = 900
"""The interval of the reads that also look for slow commits."""


class Broadcast(NamedTuple):
    """A message that is not a task. Its headers are JSON, and only Celery decodes its body."""

    routing_key: str
    body: bytes
    content_type: str = "application/json"
    content_encoding: str = "utf-8"
    headers: str = "{}"

    @property
    def size_bytes(self) -> int:
        """About its stored size."""
        return sum(map(len, self))


def topic_of(name: str) -> str:
    """Return the topic of an exchange, or of the replies to a command's ticket."""
    return f"celery-{digest(name)}"


def write(store: KvStore, topic: str, write_id: str, messages: Sequence[Broadcast]) -> int:
    """Store messages, notify their readers, and return the store's time. Raises PayloadTooLarge."""
    data = encode([list(one) for one in messages], max_bytes=_WRITE_MAX_BYTES, what="an event or a command of Celery")
    puts = [
        Put(CELERY_BROADCAST, write_id, b"", topic, from_now=True),
        Put(CELERY_BROADCAST, f"data {write_id}", data, "data", from_now=True),
    ]
    return store.apply_changes([Change(puts, notify=[topic])]).now_ms


def sweep(store: KvStore, now_ms: int) -> None:
    """Delete the expired messages of all topics. The leader does that only once an hour."""
    store.apply_changes([Change([Sweep(CELERY_BROADCAST, last=now_ms - CELERY_BROADCAST_TTL_MS, prefix=True)])])


def subscribe(store: KvStore, topic: str) -> int:
    """Ask for a topic's events for SUBSCRIPTION_TTL_MS, and return the store's time."""
    return store.apply_changes([Change([Put(CELERY_BROADCAST, topic, b"", "subscriptions", from_now=True)])]).now_ms


def subscribed_ms(store: KvStore, topic: str) -> int:
    """Return how much longer somebody wants a topic's events, or 0."""
    found = store.read_entries([ByIds(CELERY_BROADCAST, [topic])])
    return max([0, *(entry.position + SUBSCRIPTION_TTL_MS - found.now_ms for entry in found.entries[0])])


class Position(NamedTuple):
    """What a reader has read: all writes before `first_ms`, and those in `seen`, which has their times by id."""

    first_ms: int
    seen: dict[str, int]


class Cursor:
    """A reader's position in a topic. It returns each message once.

    Attributes:
        has_more: The last read left messages for the next.
    """

    def __init__(self, topic: str, since_ms: int, warn: Callable[[str], None]) -> None:
        """Begin at a time of the store. `warn` is told of messages that are lost."""
        self.has_more = False
        self._topic, self._warn = topic, warn
        self._first_ms = self._read_ms = self._full_read_ms = since_ms
        self._seen: dict[str, int] = {}

    @property
    def position(self) -> Position:
        """The place from which another reader can go on."""
        return Position(self._first_ms, dict(self._seen))

    def seek(self, position: Position) -> None:
        """Go on from another reader's position."""
        self._first_ms = position.first_ms
        self._seen = dict(position.seen)
        self._full_read_ms = self._read_ms - _FULL_READ_MS

    def read(self, store: KvStore) -> list[Broadcast]:
        """Return the new messages, oldest first. If the store raises, the position stays."""
        is_full = self._read_ms >= self._full_read_ms + _FULL_READ_MS
        first_ms = self._first_ms if is_full else max(self._first_ms, self._read_ms - _COMMIT_USUAL_MS)
        found = store.read_entries([InList(CELERY_BROADCAST, self._topic, _INDEX_MAX, first_ms)])
        unseen = [entry for entry in found.entries[0] if entry.id not in self._seen]
        new = unseen[:_FETCH_MAX]
        stored = entries_by_id(store, CELERY_BROADCAST, [f"data {entry.id}" for entry in new])

        self._seen.update((entry.id, entry.position) for entry in new)
        self.has_more = len(unseen) > len(new)
        if not self.has_more:
            self._advance(found.now_ms, is_full=is_full)

        messages: list[Broadcast] = []
        for entry in new:
            data = stored.get(f"data {entry.id}")
            if data is not None and entry.position >= found.now_ms - CELERY_BROADCAST_TTL_MS:
                try:
                    messages += _decode(data.data)
                except CodecError as error:
                    self._warn(f"skipped events or commands of Celery that can't be read: {error}")
        return messages

    def _advance(self, now_ms: int, *, is_full: bool) -> None:
        if (gap_ms := now_ms - self._read_ms) > CELERY_BROADCAST_TTL_MS:
            self._warn(f"Celery's events or commands were not read for {gap_ms // 1000} s, so some may have expired")
        self._read_ms = now_ms
        if is_full:
            self._full_read_ms = now_ms
            self._first_ms = max(self._first_ms, now_ms - _COMMIT_MAX_MS)
            self._seen = {key: position for key, position in self._seen.items() if position >= self._first_ms}


def _decode(data: bytes) -> list[Broadcast]:
    items = decode(data, max_bytes=_WRITE_MAX_BYTES)
    messages: list[Broadcast] = []
    for item in items if isinstance(items, list) else [None]:
        match item:
            case [str(routing_key), bytes(body), str(content_type), str(encoding), str(headers), *_]:
                messages.append(Broadcast(routing_key, body, content_type, encoding, headers))
            case _:
                raise CodecError("the entry is not a list of messages")
    return messages
