"""The events that a node keeps for `callboard events`."""

from __future__ import annotations

import json
import threading
import zlib
from collections import deque
from typing import Any, Final

from callboard.core.text.printable import json_text

RECENT_MAX: Final = 10_000
_BLOCK_EVENTS: Final = 100


class RecentEvents:
    """A ring buffer, compressed in blocks: as dicts, its events would take a tenth of a node's memory."""

    def __init__(self) -> None:
        self._blocks: deque[bytes] = deque(maxlen=RECENT_MAX // _BLOCK_EVENTS)
        self._newest: list[dict[str, Any]] = []
        self._count = 0
        self._lock = threading.Lock()

    def append(self, event: dict[str, Any]) -> None:
        """Keep an event."""
        with self._lock:
            self._newest.append(event)
            self._count += 1
            if len(self._newest) == _BLOCK_EVENTS:
                self._blocks.append(zlib.compress(json_text(self._newest, compact=True).encode(), 1))
                self._newest = []

    def since(self, number: int) -> tuple[int, list[dict[str, Any]]]:
        """Return the kept events after `number`, preceded by the first one's number. Numbers start at 0."""
        with self._lock:
            blocks, events, count = list(self._blocks), list(self._newest), self._count
        first = max(0, count - RECENT_MAX, min(number + 1, count))
        while len(events) < count - first:
            events[:0] = json.loads(zlib.decompress(blocks.pop()))
        return first, events[len(events) - (count - first) :]
