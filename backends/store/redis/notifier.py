"""Bells through the server's publish and subscribe: a hint, which may be late, doubled or lost.

One connection hears; its thread alone uses it. Who listens to a new topic wakes that thread by publishing to it. One
thread sends: a ring never waits for the server, and rings of one topic that gather meanwhile are one.
"""

from __future__ import annotations

import logging
import random
import secrets
import threading
from typing import TYPE_CHECKING, Any, Final

import redis

from callboard.backends.forks import renew_in_children
from callboard.backends.notifier import Listeners
from callboard.backends.system import readable
from callboard.backends.threads import started
from callboard.core.errors import QueueError

from .client import Refused, pack
from .wire import plain_socket, quick_message

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from callboard.backends.notifier import SubscriptionHandle

    from .client import RedisClient, Wire

_LOG: Final = logging.getLogger(__name__)
_SUBSCRIBED_S: Final = 2.0
"""How long listen() waits until the server knows of it; then it goes on without."""
_QUIET_S: Final = 15.0
"""After so long without a word the connection is asked whether it lives."""
_PAUSE_MIN_S: Final = 0.05
_PAUSE_MAX_S: Final = 2.0


class RedisNotifier:
    """Topics of one store; threads start with the first listener and the first ring."""

    def __init__(self, client: RedisClient, prefix: bytes) -> None:
        """Start nothing yet.

        Args:
            client: the server.
            prefix: of the channels: a topic's name follows.
        """
        self._client = client
        self._prefix = prefix
        self._closed = False
        self._hearing: threading.Thread | None = None
        self._ringing: threading.Thread | None = None
        self._listeners = Listeners()
        self.said = b""
        """What came with the ring that listeners are called back for; empty for most. For their callbacks alone."""
        self._begin()
        renew_in_children(self)

    def listen(self, topic: str, callback: Callable[[], None]) -> SubscriptionHandle:
        """Call back, from the bells' thread, when topic is rung; the callback must not block."""
        handle = self._listeners.listen(topic, callback)
        with self._wake:
            known = topic in self._heard
            if self._hearing is None and not self._closed:
                self._hearing = started(self._hear, "callboard-redis-ears")
        if not known:
            self.ring(self._own)
        with self._wake:
            self._wake.wait_for(lambda: topic in self._heard or self._closed, _SUBSCRIBED_S)
        return handle

    def ring(self, topic: str) -> None:
        """Wake who listens. Never blocks, never raises."""
        with self._wake:
            if self._closed or topic in self._to_ring:
                return
            self._to_ring[topic] = None
            if self._ringing is None:
                self._ringing = started(self._ring, "callboard-redis-bells")
            self._wake.notify_all()

    def hears(self) -> bool:
        """Whether the server tells of rings now."""
        return self._own in self._heard

    def close(self) -> None:
        """End the threads; harmless when repeated."""
        with self._wake:
            self._closed = True
            connection = self._connection
            self._wake.notify_all()
        if connection is not None:
            connection.disconnect()  # ends the read that the hearing thread waits in
        for thread in (self._hearing, self._ringing):
            if thread is not None and thread is not threading.current_thread():
                thread.join(timeout=5.0)
        self._listeners.clear()

    def after_fork(self) -> None:
        """In a child: the parent's threads are not here."""
        self._begin()

    def _begin(self) -> None:
        self._own = f"own-{secrets.token_hex(8)}"
        self._wake = threading.Condition()
        self._heard: set[str] = set()  # what the server has said that it tells
        self._before: set[str] = set()  # topics of a connection that has ended
        self._to_ring: dict[str, None] = {}
        self._hearing = self._ringing = None
        self._connection: Wire | None = None

    # The thread that rings --------------------------------------------------------------------------------------------

    def _ring(self) -> None:
        while True:
            with self._wake:
                while not self._to_ring and not self._closed:
                    self._wake.wait()
                if self._closed:
                    return
                topics = list(self._to_ring)
                self._to_ring.clear()
            for topic in topics:
                try:
                    self._client.call(pack(b"PUBLISH", self._prefix + topic.encode(), b""))
                except Exception as error:  # noqa: BLE001 - a hint: who does not hear it polls
                    _LOG.debug("the bell %s was not rung: %s", topic, error)

    # The thread that hears --------------------------------------------------------------------------------------------

    def _hear(self) -> None:
        pause_s = _PAUSE_MIN_S
        while not self._closed:
            try:
                self._connect_and_attend()
            except (QueueError, Refused, redis.RedisError, OSError, ValueError) as error:
                if not self._closed:
                    _LOG.debug("bells of %s are not heard: %s", self._client.address.shown, error)
            except Exception:  # noqa: BLE001 - the thread lives as long as the store; a bug is logged
                _LOG.exception("the thread that hears bells had a bug; it begins anew")
            with self._wake:
                heard, self._heard = self._heard, set()
                self._before |= heard - {self._own}
                if heard:  # it went well for a time: again at once
                    pause_s = _PAUSE_MIN_S
                    continue
                self._wake.wait_for(lambda: self._closed, pause_s * random.uniform(0.5, 1.0))  # noqa: S311 - jitter
            pause_s = min(2 * pause_s, _PAUSE_MAX_S)

    def _connect_and_attend(self) -> None:
        connection = self._client.connect()
        try:
            with self._wake:
                self._connection = connection
                again = set(self._before)
            self._attend(connection, again)
        finally:
            with self._wake:
                self._connection = None
            connection.disconnect()

    def _attend(self, connection: Wire, missed: set[str]) -> None:
        """Hear until the connection ends. What was rung since the one before it ended was missed: it counts as rung."""
        asked = False
        told: set[str] = set()
        sock = plain_socket(connection)
        while not self._closed:
            self._subscribe(connection, told)
            wait_s = _QUIET_S
            if sock is not None and not (asked or missed or connection.can_read(timeout=0)):  # redis-py has nothing
                if self._hear_quickly(sock):
                    continue
                wait_s = 0.0
            if not connection.can_read(timeout=wait_s):
                if asked:
                    raise OSError("the server is silent")
                connection.send_packed_command([pack(b"PING")], check_health=False)
                asked = True
                continue
            asked = False
            self._note(connection.read_response())
            if missed and missed & self._listeners.topics() <= self._heard:
                self._listeners.call(*missed)
                missed = set()
                self._before.clear()

    def _hear_quickly(self, sock: socket.socket) -> bool:
        """Hear rings on the socket itself: a job that comes with one has the core sooner.

        Returns True behind a ring without words, which may mean a new topic, and at the end. Else it is redis-py's
        turn: something else has come, or nothing for long.
        """
        while readable(_QUIET_S, sock.fileno()) and (message := quick_message(sock)) is not None:
            self._rung(*message)
            if not message[1] or self._closed:
                return True
        return self._closed  # redis-py would connect anew

    def _subscribe(self, connection: Wire, told: set[str]) -> None:
        """Hear what is listened to now, and nothing else; `told` is what the server was told to tell."""
        with self._wake:
            topics = self._listeners.topics() | {self._own}
            new = topics - told
            gone = self._heard - topics  # not those told and not yet heard: their answer could be taken for a later one
            self._heard -= gone
        told |= new
        told -= gone
        for word, changed in ((b"SUBSCRIBE", new), (b"UNSUBSCRIBE", gone)):
            if changed:
                channels = [self._prefix + topic.encode() for topic in sorted(changed)]
                connection.send_packed_command([pack(word, *channels)], check_health=False)

    def _note(self, said: Any) -> None:
        if not isinstance(said, list) or len(said) != 3 or not isinstance(said[1], bytes):  # noqa: PLR2004 - as Redis says
            return
        kind, channel, _ = said
        if kind == b"message":
            self._rung(channel, said[2])
        elif kind == b"subscribe":
            with self._wake:
                self._heard.add(self._topic_of(channel))
                self._wake.notify_all()

    def _rung(self, channel: bytes, said: bytes) -> None:
        self.said = said
        self._listeners.call(self._topic_of(channel))
        self.said = b""

    def _topic_of(self, channel: bytes) -> str:
        return channel.removeprefix(self._prefix).decode("utf-8", "replace")
