"""Queues as Redis lists, for the many apps that read their backlog from `channel.client`."""

from __future__ import annotations

import base64
import json
from itertools import islice
from typing import TYPE_CHECKING, Final, NoReturn

from callboard.core.celery_broker.large_messages import with_body
from callboard.core.celery_broker.messages import message_of
from callboard.core.celery_broker.names import escape
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.core.ports import JobStore

_PAGE: Final = 100


class QueueLists:
    """A read-only view of the ready jobs. One list has all priorities, with the next task last."""

    def __init__(self, store: JobStore) -> None:
        self._store = store

    def ping(self) -> bool:
        """Return True. Raises StoreUnavailable."""
        return self._store.store_now_ms() > 0

    def llen(self, name: str) -> int:
        """Return the number of ready jobs."""
        return sum(one.ready for one in self._store.counts([escape(name)]))

    def lindex(self, name: str, index: int) -> bytes | None:
        """Return a message, or None."""
        return next(iter(self.lrange(name, index, index)), None)

    def lrange(self, name: str, start: int, end: int) -> list[bytes]:
        """Return messages as kombu stores them in Redis. `end` is included."""
        needed = -start if start < 0 and end < 0 else None
        return list(islice(self._messages(name), needed))[::-1][start : end + 1 or None]

    def _messages(self, name: str) -> Iterator[bytes]:
        after = None
        while True:
            page = self._store.in_order(JobState.READY, escape(name), _PAGE, after)
            for message in map(message_of, page.jobs):
                if message is not None and not message.revoked:
                    yield json.dumps(
                        {
                            "body": base64.b64encode(with_body(self._store, message).body).decode(),
                            "content-type": message.content_type,
                            "content-encoding": message.content_encoding,
                            "headers": message.headers,
                            "properties": {**message.properties, "body_encoding": "base64"},
                            "created": message.sent_s,
                        }
                    ).encode()
            if (after := page.next) is None:
                return

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(
            f"the broker is callboard, not Redis: its client has no {name}, only ping, llen, lindex and lrange"
        )
