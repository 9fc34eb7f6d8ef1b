"""kombu's transport for `callboard://`. It only sends: nodes get their jobs from the leader."""

from __future__ import annotations

import json
import time
from collections import deque
from contextlib import suppress
from typing import Any, ClassVar, Final

import kombu
import msgpack
from kombu.serialization import dumps, registry
from kombu.transport import virtual
from kombu.utils import json as kombu_json
from kombu.utils.encoding import str_to_bytes

from callboard.celery_broker.apps import URL, bindings_of, local_app
from callboard.celery_broker.publisher import CATALOG_TTL_S, Publisher, new_delivery_tag
from callboard.celery_broker.queue_lists import QueueLists
from callboard.connections import default_queue
from callboard.core.celery_broker.catalog import Binding, read_bindings
from callboard.core.celery_broker.messages import Message
from callboard.core.codec import SMALL
from callboard.core.errors import InvalidArgument, StoreUnavailable
from callboard.version import VERSION

_CONTROL: Final = ".pidbox"
_replies: Final[dict[str, deque[dict[str, Any]]]] = {}
"""Replies to this process's commands, by queue. Celery sends on one connection and receives on another."""


def from_kombu(
    body: str | bytes, content_type: str, content_encoding: str, headers: dict[str, Any], properties: dict[str, Any]
) -> Message:
    """Return a message to store. Headers and properties may have the types that kombu's Redis transport takes."""
    with suppress(TypeError, ValueError, OverflowError):  # a quicker copy, if all is plain data
        return Message(
            str_to_bytes(body),
            content_type,
            content_encoding,
            *msgpack.unpackb(msgpack.Packer(**SMALL).pack([headers, properties]), max_bin_len=0),
        )
    text = kombu_json.dumps([headers, properties])
    headers, properties = json.loads(text)
    for name in headers.keys() & {"argsrepr", "kwargsrepr"} if "\\ud" in text else ():  # msgpack refuses surrogates
        headers[name] = str(headers[name]).encode(errors="backslashreplace").decode()
    return Message(str_to_bytes(body), content_type, content_encoding, headers, properties, '"__type__"' in text)


def to_kombu(message: Message, accept: set[str] | None) -> Any:
    """Return a stored message as a consumer gets it. Its body is decoded on first use, if `accept` has its type."""
    headers, properties = message.headers, message.properties
    if message.has_types:
        headers, properties = kombu_json.loads(json.dumps([headers, properties]))
    return kombu.Message(
        message.body,
        message.delivery_tag,
        message.content_type,
        message.content_encoding,
        properties.get("delivery_info"),
        properties,
        headers,
        accept=accept,
    )


def check_url(url: str | None) -> None:
    """Raise InvalidArgument if an address has more than the scheme, since that would be ignored."""
    if url and url.rstrip("/") not in ("callboard:", "localhost"):
        raise InvalidArgument(f"write {URL} with nothing after it: the store's address goes into CALLBOARD_STORE")


class Channel(virtual.Channel):
    """A channel that turns tasks into jobs, and answers remote control commands from the store."""

    do_restore = False

    def __init__(self, connection: Any, **options: Any) -> None:
        """Open the default store."""
        super().__init__(connection, **options)
        self.queue = default_queue()
        self.client = QueueLists(self.queue.store)
        self._publisher = Publisher(self.queue.store)
        self._bindings: list[Binding] = []
        self._bindings_until_s = 0.0
        self._reply_consumers: dict[str, tuple[str, Any]] = {}

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        """Send a task or a command. Raises InvalidArgument for other messages, and as `Publisher.publish`."""
        headers, properties = message["headers"], message["properties"]
        if "task" in headers and "id" in headers:
            if "delivery_tag" not in properties:  # kombu retries with the same dict
                properties["delivery_tag"] = new_delivery_tag(str(headers["id"]))
            properties["delivery_info"] = {"exchange": exchange, "routing_key": routing_key}
            task = from_kombu(
                message["body"], message["content-type"], message["content-encoding"], headers, properties
            )
            for queue in self._route(exchange, routing_key) if exchange else (routing_key,):
                self._publisher.publish(queue, task)
        elif exchange.endswith(_CONTROL):
            self._command(message)
        elif routing_key != "task.sent":  # nodes warn of task_send_sent_event
            raise InvalidArgument(
                f"{URL} carries only Celery's tasks of task_protocol 2, and the message to "
                f"{exchange or routing_key!r} is none: give other messages a broker of their own"
            )

    def _route(self, exchange: str, routing_key: str) -> list[str]:
        """Return the queues that this connection, the app or a node has bound."""
        if self._bindings_until_s <= time.monotonic():
            app = local_app()
            self._bindings = read_bindings(self.queue.store) + ([] if app is None else bindings_of(app))
            self._bindings_until_s = time.monotonic() + CATALOG_TTL_S
        queues = set(self._lookup(exchange, routing_key))
        for one in self._bindings:
            if one.exchange == exchange and (kind := self.exchange_types.get(one.exchange_type)):
                table = [kind.prepare_bind(one.queue, exchange, one.routing_key, None)]
                queues |= kind.lookup(table, exchange, routing_key, None)
        if not queues:
            raise InvalidArgument(
                f"no queue is bound to the exchange {exchange!r} with the routing key "
                f"{routing_key!r}, so the task would be lost: add one to task_queues"
            )
        return sorted(queues)

    def _command(self, message: dict[str, Any]) -> None:
        from callboard.celery_broker.control import answer  # noqa: PLC0415 - keeps a producer's import fast

        kind = message["content-type"]  # this process has just encoded it
        command = kombu.Message(message["body"], None, kind, message["content-encoding"], accept=[kind]).decode()
        for reply in answer(self.queue, command):
            content_type, encoding, body = dumps(reply, registry.type_to_name[kind])
            _replies.setdefault("{routing_key}.{exchange}".format(**command["reply_to"]), deque()).append(
                self.prepare_message(
                    body, 0, content_type, encoding, {"ticket": command["ticket"]}, {"delivery_tag": command["ticket"]}
                )
            )

    def basic_consume(self, queue: str, no_ack: object, callback: Any, consumer_tag: str, **_: Any) -> None:
        """Receive the replies to a command. Raises InvalidArgument for any other queue."""
        del no_ack
        if not (".reply." in queue and queue.endswith(_CONTROL)):
            self._get(queue)
        self._reply_consumers[consumer_tag] = queue, callback

    def basic_cancel(self, consumer_tag: str) -> None:
        """Stop receiving replies, and drop the rest."""
        if (consumer := self._reply_consumers.pop(consumer_tag, None)) is not None:
            _replies.pop(consumer[0], None)

    def deliver_reply(self) -> bool:
        """Deliver one reply. Return False if there is none."""
        for queue, callback in self._reply_consumers.values():
            if replies := _replies.get(queue):
                callback(self.Message(replies.popleft(), channel=self))
                return True
        return False

    def _get(self, queue: str, timeout: object = None) -> None:
        del timeout
        raise InvalidArgument(
            f"{queue!r} can't be consumed from {URL}: run `callboard node --celery APP` in place of "
            "`celery worker`, and the dashboard in place of Flower"
        )

    def _size(self, queue: str) -> int:
        return 0 if queue.endswith(_CONTROL) else self.client.llen(queue)

    def _purge(self, queue: str) -> int:
        from callboard.celery_broker.control import purge  # noqa: PLC0415 - as above

        return 0 if queue.endswith(_CONTROL) else purge(self.queue, queue)


class Transport(virtual.Transport):
    """The transport. Its store is that of `callboard.connect()`."""

    Channel = Channel
    driver_type = driver_name = "callboard"
    can_parse_url = True
    connection_errors: ClassVar[tuple[type[Exception], ...]] = (*virtual.Transport.connection_errors, StoreUnavailable)
    implements = virtual.Transport.implements.extend(exchange_type=frozenset(("direct", "topic", "fanout")))

    def establish_connection(self) -> Any:
        """Check that the store answers, since health checks do no more than connect."""
        check_url(self.client.hostname)
        default_queue().store.store_now_ms()
        return super().establish_connection()

    def drain_events(self, connection: object, timeout: object = None) -> None:
        """Deliver a reply. All are there once a command is sent, so this never waits."""
        del connection, timeout
        if not any(channel.deliver_reply() for channel in self.channels):
            raise TimeoutError

    def driver_version(self) -> str:
        """Return callboard's version."""
        return VERSION

    def as_uri(self, *_: object, **__: object) -> str:
        """Return the address to show."""
        return URL
