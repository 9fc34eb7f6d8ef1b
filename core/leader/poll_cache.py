"""The leader's poll while nothing changes: a server is asked only for a digest and the heartbeat counters.

The poll is the safety net for lost notifications. So no writer has to announce
anything for this: the server derives the digest from what it holds. It also covers the fence, so a deposed leader runs
a full poll, which is refused. The counters and the time are never cached, so sessions expire and jobs fall due as ever.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import Epoch, LeaderPoll, SessionId

AGE_MAX_MS: Final = 60_000
"""A full poll is repeated after this long in any case, as somebody may have edited or restored the store."""


class FullPoll(NamedTuple):
    """A poll that has read everything.

    Attributes:
        now_ms: The store's time.
        digest: The digest of the same snapshot, if it was read.
        until_ms: The time at which `poll.has_changes` turns true without any write.
    """

    poll: LeaderPoll
    now_ms: int
    digest: int | None
    until_ms: float = math.inf


class Digest(NamedTuple):
    """What a server says in place of a full poll.

    Attributes:
        value: A number that changes with anything that a full poll reads, except the counters.
        counters: The heartbeat counters, in the order of their sessions.
    """

    value: int
    counters: Sequence[int]
    now_ms: int


class _ReadAll(Protocol):
    def __call__(self, epoch: Epoch, /, *, with_digest: bool) -> FullPoll: ...


class PollCache:
    """One store's last full poll. Used only by the leader's thread."""

    def __init__(self) -> None:
        self._epoch: Epoch | None = None
        self._last: FullPoll | None = None
        self._is_quiet = False  # the last two full polls agree; under load, digests would only add to them

    def poll(
        self, epoch: Epoch, read_digest: Callable[[Sequence[SessionId]], Digest | None], read_all: _ReadAll
    ) -> LeaderPoll:
        """Return what a full poll would. The errors of the two reads propagate."""
        last = self._last if epoch == self._epoch else None
        if last is not None and last.digest is not None and self._is_quiet:
            digest = read_digest([view.session for view in last.poll.sessions])
            if digest is not None and _still_holds(last, digest):
                return _brought_forward(last, digest)
        full = read_all(epoch, with_digest=self._is_quiet)
        self._is_quiet = last is not None and _workload(last.poll) == _workload(full.poll)
        self._epoch = epoch
        self._last = full
        return full.poll


def _still_holds(last: FullPoll, digest: Digest) -> bool:
    return (
        digest.value == last.digest
        and len(digest.counters) == len(last.poll.sessions)
        and last.now_ms <= digest.now_ms < min(last.until_ms, last.now_ms + AGE_MAX_MS)
    )


def _brought_forward(last: FullPoll, digest: Digest) -> LeaderPoll:
    counted = zip(last.poll.sessions, digest.counters, strict=True)
    passed_s = (digest.now_ms - last.now_ms) / 1000
    return last.poll._replace(
        sessions=tuple(view._replace(counter=counter) for view, counter in counted),
        due_s=max(0.0, round(last.poll.due_s - passed_s, 3)),
    )


def _workload(poll: LeaderPoll) -> object:
    return poll.ready, poll.has_changes, [view.pools for view in poll.sessions]
