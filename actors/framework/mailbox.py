"""A bounded mailbox with a control lane. Senders never block.

pykka's own inbox is an unbounded FIFO. Here, control messages (stop, election, sessions) overtake all others.
`coalesced` messages (notifications, ticks, wake-ups) are queued once however often they are sent, in a lane that
alternates with work so that neither starves. Work beyond the bound is rejected.

Messages can also be scheduled. The actor's own thread waits for them, since a timer thread would add a wake-up each.
"""

from __future__ import annotations

import heapq
import itertools
import math
import threading
import time
from collections import deque
from typing import TYPE_CHECKING, Any

from callboard.core.errors import QueueFull
from callboard.core.messages import Message

if TYPE_CHECKING:
    from collections.abc import Callable

    from pykka._envelope import Envelope

MAILBOX_MAX = 10_000
"""Maximum queued work messages. Control and coalesced messages are few, and always accepted."""


class Mailbox:
    """A pykka ActorInbox with three lanes behind one condition variable.

    Attributes:
        now: The clock of `put_later`, in seconds.
    """

    def __init__(self, limit: int = MAILBOX_MAX) -> None:
        self._limit = limit
        self._ready = threading.Condition(threading.Lock())
        self._control: deque[Envelope[Any]] = deque()
        self._hints: deque[Envelope[Any]] = deque()
        self._work: deque[Envelope[Any]] = deque()
        self._waiting: set[Message] = set()
        self._hints_turn = True
        self.now: Callable[[], float] = time.monotonic
        self._times: list[tuple[float, int, type[Message]]] = []
        self._later: dict[type[Message], tuple[int, Envelope[Any]]] = {}
        self._numbers = itertools.count()

    def put_later(self, delay_s: float, envelope: Envelope[Any]) -> None:
        """Queue an envelope after `delay_s`, replacing any scheduled one of the same class.

        The bound does not apply, as there is at most one per class.
        """
        kind = type(envelope.message)
        with self._ready:
            number = next(self._numbers)
            self._later[kind] = (number, envelope)
            heapq.heappush(self._times, (self.now() + delay_s, number, kind))
            if self._times[0][1] == number:
                self._ready.notify()  # matters only when another thread calls

    def put(self, envelope: Envelope[Any], /) -> None:
        """Queue an envelope.

        Raises:
            QueueFull: It is a work message and the bound is reached. Nothing was queued.
        """
        with self._ready:
            self._sort(envelope, self._limit)
            self._ready.notify()

    def _sort(self, envelope: Envelope[Any], limit: float) -> None:
        message = envelope.message
        ours = isinstance(message, Message)
        hint = ours and message.coalesced and envelope.reply_to is None
        if hint:
            if message in self._waiting:
                return
            self._waiting.add(message)
        if not ours or message.control:  # pykka's own stop message is control, too
            self._control.append(envelope)
        elif hint:
            self._hints.append(envelope)
        elif len(self._work) < limit:
            self._work.append(envelope)
        else:
            raise QueueFull(f"the mailbox is full ({limit:,} messages wait); try again later")

    def get(self) -> Envelope[Any]:
        """Wait for the next envelope and return it, control messages first."""
        with self._ready:
            wait_s = self._fall_due() if self._times else None
            while not (self._control or self._hints or self._work):
                self._ready.wait(wait_s)
                wait_s = self._fall_due() if self._times else None
            envelope = self._next_lane().popleft()
            message = envelope.message
            if isinstance(message, Message) and message.coalesced:
                self._waiting.discard(message)
            return envelope

    def _fall_due(self) -> float | None:
        """Queue the scheduled messages that are due, and return the seconds until the next one."""
        times, now_s = self._times, self.now()
        while times:
            at_s, number, kind = times[0]
            waiting = self._later.get(kind)
            if waiting is None or waiting[0] != number:
                heapq.heappop(times)  # replaced
                continue
            if at_s > now_s:
                return at_s - now_s
            heapq.heappop(times)
            del self._later[kind]
            self._sort(waiting[1], math.inf)
        return None

    def _next_lane(self) -> deque[Envelope[Any]]:
        if self._control:
            return self._control
        if self._hints and (self._hints_turn or not self._work):
            self._hints_turn = False
            return self._hints
        self._hints_turn = True
        return self._work

    def peek_control(self) -> list[object]:
        """Return the queued control messages, oldest first, and leave them queued."""
        with self._ready:
            return [envelope.message for envelope in self._control]

    def empty(self) -> bool:
        """Return whether no message is queued."""
        with self._ready:
            return not (self._control or self._hints or self._work)

    def __len__(self) -> int:
        """Return the number of queued messages."""
        with self._ready:
            return len(self._control) + len(self._hints) + len(self._work)
