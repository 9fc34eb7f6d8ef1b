"""kombu's transport for `callboard://`. Tasks become jobs, which the leader assigns; see `consumer.py`."""

from __future__ import annotations

import json
import logging
import math
import os
import re
import threading
import time
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, ClassVar, Final

import kombu
import msgpack
from celery import current_app, signals
from celery.utils.imports import symbol_by_name
from kombu.serialization import dumps, registry
from kombu.transport import virtual
from kombu.utils import json as kombu_json
from kombu.utils.encoding import str_to_bytes

from callboard.celery_broker import broadcasts, subscriptions
from callboard.celery_broker.apps import URL, bindings_of, check_url, local_app
from callboard.celery_broker.django_store import project_queue
from callboard.celery_broker.internals import known_apps
from callboard.celery_broker.publisher import CATALOG_TTL_S, Publisher, new_delivery_tag, wait_in_task
from callboard.celery_broker.queue_lists import QueueLists
from callboard.config.version import VERSION
from callboard.connections import default_queue
from callboard.core.celery_broker.broadcasts import Broadcast, sweep, topic_of
from callboard.core.celery_broker.catalog import Binding, read_bindings, remove_bindings
from callboard.core.celery_broker.messages import Message
from callboard.core.codec import SMALL
from callboard.core.errors import InvalidArgument, StoreUnavailable
from callboard.pushes.replayed import record_repeatable
from callboard.queue.unnamed_store import check_push, is_missing

if TYPE_CHECKING:
    from collections.abc import Callable

_LOG: Final = logging.getLogger("callboard.celery_broker")
_CONTROL: Final = ".pidbox"
_BROADCAST_QUEUE: Final = re.compile(r".*\.[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
"""The name that kombu gives a Broadcast queue, which differs in each process."""


def _prepare_worker(sender: Any, **_: Any) -> None:
    """Make a worker of Celery consume from callboard, if that is its broker."""
    if isinstance(sender.app.connection_for_read().transport, Transport):
        symbol_by_name("callboard.celery_broker.consumer:install")(sender)  # senders never load the worker


def _prepare_process(sender: str | None, **_: Any) -> None:
    """Do for a process of the pool what it has not inherited, since it was spawned."""
    if os.environ.get("FORKED_BY_MULTIPROCESSING") and str(current_app.conf.broker_read_url).startswith("callboard:"):
        symbol_by_name("callboard.celery_broker.consumer:install_in_spawned")(current_app, sender or "")


def _take_over_entries(function: str, sender: Any) -> None:
    """Call a function of `native_cron.py` for the app of a worker or a beat, if callboard is its broker."""
    if str(sender.app.conf.broker_write_url).startswith("callboard:"):
        symbol_by_name(f"callboard.celery_broker.native_cron:{function}")(sender.app, default_queue().store)


def _worker_ready(sender: Any, **_: Any) -> None:
    _take_over_entries("move_admin_entries", sender)


def _beat_started(sender: Any, **_: Any) -> None:
    _take_over_entries("remove_beat_entries", sender)


def _flush_events(**_: Any) -> None:
    subscriptions.events.flush()


signals.worker_init.connect(_prepare_worker)  # a worker loads its transport just before it sends this
signals.worker_process_init.connect(_prepare_process)
signals.worker_ready.connect(_worker_ready)
signals.beat_init.connect(_beat_started)
signals.worker_process_shutdown.connect(_flush_events)


def _is_event_exchange(name: str) -> bool:
    return name == "celeryev" or any(name == app.conf.event_exchange for app in known_apps())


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


class Channel(virtual.Channel):
    """A channel that turns tasks into jobs, and carries events and remote control."""

    do_restore = False
    on_consumers_changed: Callable[[], None] | None = None
    """Set on a worker's channel for tasks, which come from its sidecar."""

    def __init__(self, connection: Any, **options: Any) -> None:
        """Take the default queue."""
        super().__init__(connection, **options)
        self.queue = wait_in_task(project_queue)
        self._bindings: list[Binding] = []
        self._bindings_until_s = 0.0
        self.subscriptions: dict[str, subscriptions.Subscription] = {}

    @cached_property
    def client(self) -> QueueLists:
        """The queues' lengths, under the name that kombu's Redis transport has for its client."""
        return QueueLists(self.queue.store)

    @cached_property
    def _publisher(self) -> Publisher:
        return Publisher(self.queue.store)

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        """Send a task, event, command or reply. Raises InvalidArgument for others, and as `Queue.push`."""
        headers, properties = message["headers"], message["properties"]
        if "task" in headers and "id" in headers:
            check_push(self.queue)
            record_repeatable(str(headers["task"]))
            if "delivery_tag" not in properties:  # kombu retries with the same dict
                properties["delivery_tag"] = new_delivery_tag(str(headers["id"]))
            properties["delivery_info"] = {"exchange": exchange, "routing_key": routing_key}
            task = from_kombu(
                message["body"], message["content-type"], message["content-encoding"], headers, properties
            )
            for queue in self._route(exchange, routing_key) if exchange else (routing_key,):
                self._publisher.publish(queue, task)
        elif exchange.endswith(_CONTROL) and "ticket" in headers:
            subscriptions.send_reply(headers["ticket"], subscriptions.broadcast_of(message, routing_key))
        elif exchange.endswith(_CONTROL):
            self._command(message, exchange)
        elif _is_event_exchange(exchange):
            subscriptions.send_event(exchange, subscriptions.broadcast_of(message, routing_key))
        else:
            raise InvalidArgument(
                f"{URL} carries only Celery's tasks of task_protocol 2, and the message to "
                f"{exchange or routing_key!r} is none: give other messages a broker of their own"
            )

    def _route(self, exchange: str, routing_key: str) -> list[str]:
        """Return the queues that this connection, the app or a node has bound."""
        if self._bindings_until_s <= time.monotonic():
            app = local_app()
            stored = wait_in_task(lambda: read_bindings(self.queue.store))
            self._bindings = stored + ([] if app is None else bindings_of(app))
            self._bindings_until_s = time.monotonic() + CATALOG_TTL_S
        queues = set(self._lookup(exchange, routing_key))
        for one in self._bindings:
            if one.exchange == exchange and (kind := self.exchange_types.get(one.exchange_type)):
                table = [kind.prepare_bind(one.queue, exchange, one.routing_key, None)]
                queues |= kind.lookup(table, exchange, routing_key, None)
        is_fanout = any(one.exchange == exchange and one.exchange_type == "fanout" for one in self._bindings)
        own = {queue for queue in queues if is_fanout and _BROADCAST_QUEUE.fullmatch(queue)}
        if own or not queues:
            from callboard.celery_broker.control import broadcast_queues  # noqa: PLC0415 - keeps the import fast

            queues = (queues - own) | broadcast_queues(self.queue, exchange)
            if own and not queues:
                _LOG.warning("No worker consumes the Broadcast queue %r, so its task is dropped", exchange)
                return []
        if not queues:
            raise InvalidArgument(
                f"no queue is bound to the exchange {exchange!r} with the routing key "
                f"{routing_key!r}, so the task would be lost: add one to task_queues"
            )
        return sorted(queues)

    def _command(self, message: dict[str, Any], exchange: str) -> None:
        from callboard.celery_broker.control import answer, is_for_workers  # noqa: PLC0415 - keeps the import fast

        kind = message["content-type"]  # this process has just encoded it
        command = kombu.Message(message["body"], None, kind, message["content-encoding"], accept=[kind]).decode()
        answers, workers = answer(self.queue, command, exchange)
        store, sent_ms = self.queue.store, 0
        if is_for_workers(command):  # even if none is known: a worker has no node while it replaces its sidecar
            sent_ms = store.store_now_ms()
            sweep(store, sent_ms)
            broadcasts.send(store, topic_of(exchange), [subscriptions.broadcast_of(message, "")])
        if reply_to := command.get("reply_to"):
            encoded = (dumps(one, registry.type_to_name[kind]) for one in answers)
            replies = [Broadcast("", str_to_bytes(body), kind, encoding) for _, encoding, body in encoded]
            sent = subscriptions.SentCommand(command["ticket"], replies, workers, sent_ms)
            subscriptions.sent_commands["{routing_key}.{exchange}".format(**reply_to)] = sent

    def basic_consume(self, queue: str, no_ack: object, callback: Any, consumer_tag: str, **_: Any) -> None:
        """Receive events, commands or replies. Raises InvalidArgument for other queues, except in a worker."""
        del no_ack
        wake = self.connection.notified.set
        if queue.endswith(_CONTROL) and ".reply." in queue:
            self.subscriptions[consumer_tag] = subscriptions.Replies(self, queue, callback, wake)
        elif queue.endswith(_CONTROL):
            mailbox = subscriptions.Subscription(self, queue, callback)
            self.subscriptions[consumer_tag] = subscriptions.mailboxes[queue] = mailbox
        elif not self._has_tasks(queue):
            self.subscriptions[consumer_tag] = subscriptions.Events(self, queue, callback, wake)
        elif self.on_consumers_changed is not None:
            self.on_consumers_changed()
        else:
            self._get(queue)

    def basic_cancel(self, consumer_tag: str) -> None:
        """Stop receiving, and drop what is left."""
        if (subscription := self.subscriptions.pop(consumer_tag, None)) is not None:
            subscription.close()
        elif self.on_consumers_changed is not None:
            self.on_consumers_changed()

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", *args: Any, **options: Any) -> None:
        """Also delete the binding that a worker has stored."""
        self._remove_bindings(queue, (exchange, routing_key))
        super().queue_unbind(queue, exchange, routing_key, *args, **options)

    def queue_delete(self, queue: str, if_unused: object = None, if_empty: object = None, **options: Any) -> None:
        """Also delete the bindings that a worker has stored."""
        if not (if_empty and self._size(queue)):
            self._remove_bindings(queue, None)
        super().queue_delete(queue, if_unused, if_empty, **options)

    def _remove_bindings(self, queue: str, route: tuple[str, str] | None) -> None:
        if self._has_tasks(queue):
            remove_bindings(self.queue.store, queue, route)
            self._bindings_until_s = 0.0

    def close(self) -> None:
        """Also end the subscriptions."""
        for consumer_tag in list(self.subscriptions):
            self.basic_cancel(consumer_tag)
        super().close()

    def _has_tasks(self, queue: str) -> bool:
        if queue.endswith(_CONTROL):
            return False
        return not any(_is_event_exchange(binding.exchange) for binding in self.state.queue_bindings(queue))

    def _get(self, queue: str, timeout: object = None) -> None:
        del timeout
        raise InvalidArgument(
            f"{queue!r} can't be consumed from {URL}, which gives tasks only to `celery worker` and "
            "`callboard node --celery APP`: give other consumers, such as a ConsumerStep, a broker of their own"
        )

    def _size(self, queue: str) -> int:
        return self.client.llen(queue) if self._has_tasks(queue) and not is_missing(self.queue) else 0

    def _purge(self, queue: str) -> int:
        from callboard.celery_broker.control import purge  # noqa: PLC0415 - as above

        return purge(self.queue, queue) if self._has_tasks(queue) else 0


class Transport(virtual.Transport):
    """The transport. Its store is that of `callboard.connect()`."""

    Channel = Channel
    driver_type = driver_name = "callboard"
    can_parse_url = True
    connection_errors: ClassVar[tuple[type[Exception], ...]] = (*virtual.Transport.connection_errors, StoreUnavailable)
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(("direct", "topic", "fanout"))
    )

    def __init__(self, *args: Any, **options: Any) -> None:
        """Connect to nothing yet."""
        super().__init__(*args, **options)
        self.notified = threading.Event()
        self.wait_for_sidecar: Callable[[float | None], None] | None = None

    def establish_connection(self) -> Any:
        """Check that the store answers, since health checks do no more than connect."""
        check_url(self.client.hostname)
        queue = wait_in_task(project_queue)
        if not is_missing(queue):
            wait_in_task(queue.store.store_now_ms)
        return super().establish_connection()

    def drain_events(self, connection: object, timeout: float | None = None) -> None:
        """Deliver a message. Raises TimeoutError, at once if all replies to a command are delivered."""
        del connection
        deadline_s = math.inf if timeout is None else time.monotonic() + timeout
        while True:
            self.notified.clear()
            active = [one for channel in self.channels for one in channel.subscriptions.values()]
            if any(one.deliver_next() for one in active):
                return
            has_replies = any(isinstance(one, subscriptions.Replies) for one in active)
            if self.wait_for_sidecar is not None and not has_replies:
                self.wait_for_sidecar(timeout)
                return
            due_s, now_s = min((one.due_s for one in active), default=math.inf), time.monotonic()
            if now_s >= deadline_s or (has_replies and due_s == math.inf):
                raise TimeoutError
            self.notified.wait(max(0.0, min(due_s, deadline_s, now_s + 1) - now_s))

    def driver_version(self) -> str:
        """Return callboard's version."""
        return VERSION

    def as_uri(self, *_: object, **__: object) -> str:
        """Return the address to show."""
        return URL
