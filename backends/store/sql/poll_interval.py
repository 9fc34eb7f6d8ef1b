"""The polling interval for servers that can't send notifications."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Collection

POLL_MIN_S: Final = 0.005
"""The interval during activity. A notification from another machine then arrives after 2 to 3 ms."""
POLL_MAX_S: Final = 0.05
"""The interval after a while without notifications."""
LIVELY_S: Final = 1.0
"""The time for which polling stays fast after a notification."""
IDLE_S: Final = 10.0
POLL_IDLE_S: Final = 0.25
"""The interval of a follower that has had no job for `IDLE_S`. Followers are many, and each polls for itself."""
QUIET_S: Final = 60.0
"""After this long without work, a leader polls as seldom. The next job then starts up to 0.2 s later."""
_SLOWER: Final = 1.2
_RESTS: Final = 5
_REST_MAX_S: Final = 0.25
BACKOFF_MAX_S: Final = 1.0
"""The longest interval of a follower without new jobs, while its polls queue at the pooler or the server."""
_QUEUED_MIN_S: Final = 0.01
"""Polls count as queued if they take this much longer than the fastest one, which shows the server's distance."""
_BACKOFF_FACTOR: Final = 50
_SMOOTHING: Final = 0.25


def is_of_node(topics: Collection[str]) -> bool:
    """Return True for the topics of a node in which no caller awaits a job."""
    return "nodes" in topics and not any(topic.startswith("job-") for topic in topics)


class PollInterval:
    """An interval that is short during activity and grows when idle."""

    def __init__(self) -> None:
        self._pause_s = POLL_MIN_S
        self._lively_s = time.monotonic()
        self._fastest_s = math.inf
        self._queued_s = 0.0

    def next_s(self, *, lively: bool, took_s: float = 0.0, is_node: bool = False, is_follower: bool = False) -> float:
        """Return the wait before the next poll. `lively` means that the last poll found something.

        A slow poll lengthens the wait, which leaves a busy server or machine to its real work.
        """
        now_s = time.monotonic()
        if lively:
            self._lively_s = now_s
        quick = now_s - self._lively_s < LIVELY_S
        backoff_s = self._backoff_s(took_s) if is_follower and not quick else 0.0
        quiet_s = now_s - self._lively_s
        if (is_follower and quiet_s > IDLE_S) or (is_node and quiet_s > QUIET_S):
            return max(POLL_IDLE_S, backoff_s)
        self._pause_s = POLL_MIN_S if quick else min(self._pause_s * _SLOWER, POLL_MAX_S)
        return max(self._pause_s, min(took_s * _RESTS, _REST_MAX_S), backoff_s)

    def _backoff_s(self, took_s: float) -> float:
        """Return a wait that grows with the queueing. Many followers would otherwise crowd out the leader's calls."""
        self._fastest_s = min(self._fastest_s, took_s)
        queued_s = min(took_s - self._fastest_s, _QUEUED_MIN_S + BACKOFF_MAX_S / _BACKOFF_FACTOR)
        self._queued_s += _SMOOTHING * (queued_s - self._queued_s)
        return (self._queued_s - _QUEUED_MIN_S) * _BACKOFF_FACTOR
