"""Bells through LISTEN and NOTIFY, on the line that all bells of a process have to one database."""

from __future__ import annotations

import secrets
import threading
from collections import deque
from typing import TYPE_CHECKING, Final

from callboard.backends.forks import renew_in_children
from callboard.backends.notifier import Notifier, SubscriptionHandle
from callboard.core.leader.direct_dispatch import GIVEN

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from .connection import PostgresqlConnection
    from .notify_connection import NotifyConnection

    Watch = Callable[[PostgresqlConnection, Collection[str]], Mapping[str, str]]
    """To topics, what is another thing whenever one would be rung."""

SAYS: Final = "\n"
"""Between the topic of a given job and what is said of it."""


class PostgresqlNotifier:
    """Who listens here is rung by every client of the same store; nobody but a slow poll makes up for a lost ring.

    Behind a pooler that gives our sessions to others nobody can listen. There we look, every few milliseconds, at what
    the bells tell of.
    """

    def __init__(self, line: NotifyConnection, channel: str, wait_s: float, watch: Watch) -> None:
        """Connect nothing yet: that is done with the first listener or ring.

        Args:
            line: to the server.
            channel: of this installation.
            wait_s: how long the first `listen` waits for the server; without an answer it listens as soon as there is.
            watch: looks at what the bells tell of.
        """
        self._line = line
        self.channel = channel
        self._wait_s = wait_s
        self.watch = watch
        self._here = Notifier("callboard-bells")
        self.closed = False
        self._begin()
        renew_in_children(self)

    def after_fork(self) -> None:
        """In a child: the parent's thread is not here, and hears the child as somebody else."""
        self._begin()

    def _begin(self) -> None:
        self._sender = secrets.token_hex(4)
        self._lock = threading.Lock()
        self._to_ring: set[str] = set()
        self._listens = threading.Event()
        self._left: threading.Event | None = None
        self._deaf = self._hearing = self._polls = False
        self._seen: Mapping[str, str] = {}
        self._said: dict[str, deque[str]] = {}

    def listen(self, topic: str, callback: Callable[[], None]) -> SubscriptionHandle:
        """Call back at each ring of topic, until the handle is closed."""
        handle = self._here.listen(topic, callback)
        self._join()
        if self._polls:
            self._line.nudge()
        self._listens.wait(self._wait_s)
        return handle

    def ring(self, topic: str) -> None:
        """Wake who listens, here at once and elsewhere soon. Never blocks, never raises."""
        self.ring_here(topic)
        with self._lock:
            if self.closed:
                return
            self._to_ring.add(topic)
        self._join()
        self._line.nudge()

    def ring_here(self, topic: str) -> None:
        """Wake who listens in this process."""
        self._here.ring(topic)

    def listen_for(self, topic: str, callback: Callable[[str], None]) -> SubscriptionHandle:
        """The same for a topic that begins with `GIVEN`; with what each ring says."""
        said = self._said.setdefault(topic, deque())

        def tell() -> None:
            while said:
                callback(said.popleft())

        return self.listen(topic, tell)

    def say_here(self, topic: str, text: str) -> None:
        """Wake who listens in this process, and say this."""
        if (said := self._said.get(topic)) is not None:
            said.append(text)
            self.ring_here(topic)

    def payload(self, topic: str) -> str:
        """What a notification says; our own are not heard twice."""
        return f"{self._sender}:{topic}"

    def hears(self) -> bool:
        """Whether the server tells of rings now. Where we look for them, none tells of a job that is soon due."""
        return self._hearing

    def close(self) -> None:
        """Ring and listen no more."""
        with self._lock:
            self.closed = True
            left = self._left
        if left is not None:
            self._line.nudge()
            left.wait(5.0)
        self._here.close()

    def _join(self) -> None:
        with self._lock:
            if self.closed or self._left is not None:
                return
            self._left = threading.Event()
        self._line.join(self)

    # For the line

    def take_rings(self) -> list[str]:
        """See `Subscriber`."""
        with self._lock:
            topics, self._to_ring = sorted(self._to_ring), set()
        return [self.payload(topic) for topic in topics]

    def hear(self, payload: str) -> None:
        """See `Subscriber`."""
        sender, _, topic = payload.partition(":")
        if sender == self._sender:
            return
        if topic.startswith(GIVEN):
            topic, _, text = topic.rpartition(SAYS)
            self.say_here(topic, text)
        else:
            self.ring_here(topic)

    def connected(self, *, polls: bool) -> None:
        """See `Subscriber`."""
        self._polls = polls
        if not polls:
            missed, self._deaf = sorted(self._here.topics()) if self._deaf else [], True
            for topic in missed:  # it may have been rung while nobody listened
                self.ring_here(topic)
            self._hearing = True
        self._listens.set()

    def look(self, connection: PostgresqlConnection) -> bool | None:
        """See `Subscriber`."""
        topics = self._here.topics()
        before, self._seen = self._seen, self.watch(connection, topics) if topics else {}
        rung = [topic for topic in topics if topic in self._seen and self._seen[topic] != before.get(topic)]
        for topic in rung:
            self.ring_here(topic)
        return bool(rung) if topics else None

    def silent(self) -> None:
        """See `Subscriber`."""
        self._hearing = False
        self._listens.set()  # whoever waits for it polls

    def left(self) -> None:
        """See `Subscriber`."""
        self._hearing = False
        if self._left is not None:
            self._left.set()
