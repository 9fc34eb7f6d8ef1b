"""The transport's side of events, commands and replies: where this process sends them, and who receives them."""

from __future__ import annotations

import atexit
import logging
import math
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kombu.utils import json
from kombu.utils.encoding import str_to_bytes

from callboard.backends.forks import call_in_children
from callboard.celery_broker import broadcasts
from callboard.connections import default_queue
from callboard.core.celery_broker.broadcasts import Broadcast, topic_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.celery_broker.sidecar import Sidecar

_LOG: Final = logging.getLogger("callboard.celery_broker")
_REPLY_POLL_S: Final = 0.2


class SentCommand(NamedTuple):
    """A command that waits for replies.

    Attributes:
        replies: Those that the sender has made from the store.
        workers: The number of workers that reply themselves.
    """

    ticket: str
    replies: list[Broadcast]
    workers: int
    sent_ms: int


sent_commands: Final[dict[str, SentCommand]] = {}
"""By reply queue. Celery sends on one connection and receives on another."""
mailboxes: Final[dict[str, Subscription]] = {}
"""The receivers of commands of this process's workers, by queue."""
sidecars: Final[dict[object, Sidecar]] = {}
"""That of each of this process's workers; only tests have several. It writes, so that a fork finds no thread."""
events: Final = broadcasts.EventWriter(lambda: default_queue().store)
atexit.register(events.flush)
call_in_children(sidecars.clear)


def broadcast_of(message: dict[str, Any], routing_key: str) -> Broadcast:
    """Return kombu's message as it is stored."""
    body, headers = str_to_bytes(message["body"]), json.dumps(message["headers"])
    return Broadcast(routing_key, body, message["content-type"], message["content-encoding"], headers)


def _sidecar() -> Sidecar | None:
    return next(iter(sidecars.copy().values()), None)


def send_event(exchange: str, event: Broadcast) -> None:
    """Have an event written soon, together with others."""
    if sidecar := _sidecar():
        sidecar.send("event", topic_of(exchange), event)
    else:
        events.add(topic_of(exchange), event)


def send_reply(ticket: str, reply: Broadcast) -> None:
    """Send a worker's reply to a command."""
    if sidecar := _sidecar():
        sidecar.send("reply", topic_of(ticket), reply)
    else:
        broadcasts.send(default_queue().store, topic_of(ticket), [reply])


def deliver_command(queue: str, command: Broadcast) -> None:
    """Give a command to a worker of this process, unless its remote control is off."""
    if (mailbox := mailboxes.get(queue)) is not None:
        mailbox.deliver(command)


class Subscription:
    """A consumer of a queue that has no tasks. This class serves a worker's commands, which its sidecar reads."""

    def __init__(self, channel: Any, queue: str, callback: Callable[[Any], None]) -> None:
        """Deliver to a callback of kombu."""
        self._channel, self._queue, self._callback = channel, queue, callback
        self._reader: broadcasts.Reader | None = None
        self._unread: deque[Broadcast] = deque()

    @property
    def due_s(self) -> float:
        """The monotonic time at which to look again; infinite if nothing more will come."""
        return math.inf if self._reader is None else self._reader.due_s

    def deliver_next(self) -> bool:
        """Deliver one message. Return False if there is none."""
        if not self._unread and self._reader is not None:
            self._unread.extend(self._read(self._reader))
        if not self._unread:
            return False
        self.deliver(self._unread.popleft())
        return True

    def _read(self, reader: broadcasts.Reader) -> list[Broadcast]:
        return reader.read()

    def deliver(self, message: Broadcast) -> None:
        """Call the consumer, which decodes the body if it accepts its type."""
        headers = None
        with suppress(ValueError, TypeError, RecursionError):
            headers = json.loads(message.headers)
        if not isinstance(headers, dict):
            _LOG.warning("skipped a message for %s, whose headers can't be read", self._queue)
            return
        properties = {"delivery_tag": "", "delivery_info": {"routing_key": message.routing_key}}
        payload = self._channel.prepare_message(
            message.body, 0, message.content_type, message.content_encoding, headers, properties
        )
        self._callback(self._channel.Message(payload, channel=self._channel))

    def close(self) -> None:
        """Read no more."""
        if mailboxes.get(self._queue) is self:
            del mailboxes[self._queue]
        if self._reader is not None:
            self._reader.close()
            self._reader = None


class Replies(Subscription):
    """A consumer of the replies to this thread's last command. It ends when all workers have replied."""

    def __init__(self, channel: Any, queue: str, callback: Callable[[Any], None], wake: Callable[[], None]) -> None:
        """Listen only if a worker will reply."""
        super().__init__(channel, queue, callback)
        command = sent_commands.pop(queue, SentCommand("", [], 0, 0))
        self._unread.extend(command.replies)
        self._missing = command.workers
        if command.workers:
            self._reader = broadcasts.Reader(channel.queue.store, topic_of(command.ticket), command.sent_ms, wake)

    def _read(self, reader: broadcasts.Reader) -> list[Broadcast]:
        replies = reader.read(_REPLY_POLL_S)
        self._missing -= len(replies)
        if self._missing <= 0:
            self.close()
        return replies


class Events(Subscription):
    """A consumer of the events whose routing keys match its queue's binding."""

    def __init__(self, channel: Any, queue: str, callback: Callable[[Any], None], wake: Callable[[], None]) -> None:
        """Ask the workers for their events."""
        super().__init__(channel, queue, callback)
        self._exchange = next(channel.state.queue_bindings(queue)).exchange
        self._reader = broadcasts.EventReader(channel.queue.store, topic_of(self._exchange), wake)

    def _read(self, reader: broadcasts.Reader) -> list[Broadcast]:
        exchange, table = self._channel.typeof(self._exchange), self._channel.get_table(self._exchange)
        return [
            event
            for event in reader.read()
            if self._queue in exchange.lookup(table, self._exchange, event.routing_key, None)
        ]
