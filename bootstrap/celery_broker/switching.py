"""Moving waiting tasks between the store and a broker. Each is written to its new place before it leaves the old."""

from __future__ import annotations

import os
from collections import Counter
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final

import kombu
from kombu.utils.encoding import bytes_to_str

from callboard.celery_broker.publisher import Publisher
from callboard.celery_broker.transport import from_kombu, to_kombu
from callboard.control.discovery import living
from callboard.core.celery_broker import catalog, revoked
from callboard.core.celery_broker.large_messages import with_body
from callboard.core.celery_broker.messages import message_of
from callboard.core.celery_broker.names import escape, job_id_of, unescape
from callboard.core.codec import SEALED
from callboard.core.errors import Conflict, InvalidArgument, PayloadTooLarge
from callboard.core.kv.values import Change, Move
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import JobState
from callboard.reads.jobs import scan_newest

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

    from callboard.core.celery_broker.messages import Message
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

_PAGE: Final = 200
_PROPERTIES: Final = ("correlation_id", "reply_to", "delivery_mode", "priority", "app_id", "message_id", "type")
"""Those that mean the same on every broker. Expiry is also a header, which workers obey."""
_IN_ORDER: Final = (JobState.RUNNING, JobState.ASSIGNED, JobState.DELAYED, JobState.WAITING, JobState.READY)
"""The live states, so ordered that a scan finds a job which a leader makes ready meanwhile."""
_DELAY_LEVELS: Final = 28
"""The number of queues in which Celery keeps ETA tasks for RabbitMQ's quorum queues."""


class Transfer:
    """One move of tasks.

    Attributes:
        total: The number of messages that were waiting at the start.
        moved: The number of moved tasks, by queue.
        left: The number of messages that were not moved, by reason and remedy.
    """

    def __init__(self, app: Any, connection: Any, store: JobStore) -> None:
        """Use an app that is configured for the broker, and its open connection."""
        self._app, self._connection, self._store = app, connection, store
        self._channel = connection.default_channel
        self._nodes = catalog.read_nodes(store, [view.info.node for view in living(store)])
        self._revoked = revoked.Revoked()
        self.total = 0
        self.moved = Counter[str]()
        self.left = Counter[str]()

    def run(self) -> Generator[None]:
        """Move the tasks, and yield after each. Closing the generator there loses and doubles nothing."""
        raise NotImplementedError


class Import(Transfer):
    """A move from Redis or RabbitMQ to the store."""

    def __init__(self, app: Any, connection: Any, store: JobStore, queues: Sequence[str]) -> None:
        """Move these queues, or else those of the app and its nodes. Raises Conflict if no node runs."""
        super().__init__(app, connection, store)
        if not self._nodes:  # also keeps the tasks out of a store that was named by mistake
            raise Conflict(
                "no node runs a Celery app on this store: start `callboard node --celery APP` first, or "
                "`celery worker` on callboard://, which publishes the tasks' options"
            )
        served = {queue["name"] for facts in self._nodes.values() for queue in facts["active_queues"]}
        self._queues, self._are_named = sorted(set(queues) or {*app.amqp.queues, *served}), bool(queues)
        self._is_redis = connection.transport.driver_type == "redis"
        self._publisher = Publisher(store)
        self._redelivered: set[str] = set()
        self.workers: list[str] = []
        self.total = sum(map(self._length, self._queues))

    def ask_workers(self, timeout_s: float) -> None:
        """Find Celery's workers, and copy the revoked ids, which they keep only in memory."""
        replies = self._app.control.inspect(timeout=timeout_s).revoked() or {}
        self.workers = sorted(replies)
        revoked.revoke(self._store, {job_id_of(task_id) for ids in replies.values() for task_id in ids})

    def restore_unacked(self) -> None:
        """Return what killed workers held to Redis's queues; RabbitMQ does so itself. Raises Conflict."""
        if self.workers:
            raise Conflict(
                f"--unacked would take tasks that {', '.join(self.workers)} still holds, and they would run "
                "twice: stop all workers first"
            )
        if self._is_redis:
            for tag in self._unacked():
                self._channel.qos.restore_by_tag(tag)
                self.total += 1

    def run(self) -> Generator[None]:
        """Empty the queues, and count what the broker still has."""
        self._revoked.refresh(self._store)
        for queue in filter(self._length, self._queues):
            refused: list[Any] = []
            try:
                while (delivery := self._channel.basic_get(queue)) is not None:
                    refused.append(received := self._channel.message_to_python(delivery))
                    if self._import(queue, received):
                        refused.pop().ack()
                    yield
            finally:
                for received in refused:
                    received.requeue()
        self._count_the_rest()

    def _import(self, queue: str, received: Any) -> bool:
        if received.errors or "task" not in received.headers or "id" not in received.headers:
            self.left[f"in {queue}: not readable as a task of task_protocol 2; leave a consumer there"] += 1
            return False
        try:
            message = self._message(received)
            # A revocation is kept for hours, and an ETA may be later.
            self._publisher.publish(queue, message._replace(revoked="revoked") if message in self._revoked else message)
        except (ValueError, TypeError) as error:
            cause = "too large for a job" if isinstance(error, PayloadTooLarge) else str(error)
            self.left[f"in {queue}: {received.headers['task']}: {cause}; let a Celery worker run it"] += 1
            return False
        self.moved[queue] += 1
        return True

    def _message(self, received: Any) -> Message:
        """Return the message with a delivery tag that is the same if an interrupted move gets it again."""
        tag = received.delivery_tag
        if not self._is_redis:  # RabbitMQ numbers its deliveries anew, and counts them in an x- header
            headers = sorted(one for one in received.headers.items() if not one[0].startswith("x-"))
            tag = sha256(repr((headers, received.body)).encode()).hexdigest()
            if received.delivery_info["redelivered"] and tag not in self._redelivered:
                self._redelivered.add(tag)
            elif self._store.job(job_id_of(received.headers["id"])):
                tag = os.urandom(8).hex()  # the same call was sent twice
        route = {name: received.delivery_info.get(name) for name in ("exchange", "routing_key")}
        return from_kombu(
            received.body,
            received.content_type,
            received.content_encoding,
            _headers(received),
            {**_properties(received), "delivery_info": route, "delivery_tag": tag},
        )

    def _count_the_rest(self) -> None:
        if not self._is_redis:
            if delayed := sum(self._length(f"celery_delayed_{level}") for level in range(_DELAY_LEVELS)):
                self.left["in celery_delayed_*, until their ETA; run this again then"] = delayed
            return
        if not self.workers and (tags := self._unacked()):
            self.left["unacknowledged; if no worker of any app runs on this broker, add --unacked"] = len(tags)
        for queue in () if self._are_named else sorted(self._declared().difference(self._queues)):
            if length := self._length(queue):
                self.left[f"in {queue}, which no node serves; if it is this app's, name it with --queue"] = length

    def _length(self, queue: str) -> int:
        if self._is_redis:  # it creates nothing there, and a passive one overlooks `global_keyprefix`
            return int(self._channel.queue_declare(queue).message_count)
        try:
            with self._connection.channel() as channel:  # RabbitMQ closes one that asks for a missing queue
                return int(channel.queue_declare(queue, passive=True).message_count)
        except self._connection.channel_errors as error:
            if str(getattr(error, "reply_code", "")) != "404":
                raise
            return 0

    def _unacked(self) -> list[bytes]:
        """Return the tags of Redis's unacknowledged messages, newest first."""
        with self._unprefixed() as client:
            return list(client.zrevrange(self._channel.global_keyprefix + self._channel.unacked_index_key, 0, -1))

    def _declared(self) -> set[str]:
        """Return the names of Redis's queues, without those of events and remote control."""
        start = self._channel.global_keyprefix + self._channel.keyprefix_queue % ""
        with self._unprefixed() as client:
            keys = [bytes_to_str(key) for key in client.scan_iter(f"{start}*", count=1000, _type="set")]
        exchanges = {key.removeprefix(start) for key in keys if not key.endswith(".pidbox")}
        return {
            binding[-1]
            for exchange in exchanges - {self._app.conf.event_exchange}
            for binding in self._channel.get_table(exchange)
        }

    def _unprefixed(self) -> Any:
        """Return a plain client: which commands kombu's adds `global_keyprefix` to depends on its version."""
        import redis  # noqa: PLC0415 - only with a Redis broker

        return redis.Redis(connection_pool=self._channel.pool)


class Export(Transfer):
    """A move from the store to Redis or RabbitMQ."""

    def __init__(self, app: Any, connection: Any, store: JobStore, queues: Sequence[str]) -> None:
        """Move these queues, or else all. Raises Conflict if a node could start one of their tasks."""
        super().__init__(app, connection, store)
        if nodes := [
            node
            for node, facts in self._nodes.items()
            if not queues or any(queue["name"] in queues for queue in facts["active_queues"])
        ]:
            raise Conflict(f"a task could run twice while these nodes run: {', '.join(nodes)}. Stop them first")
        known = {one.queue for one in store.counts()}
        if unknown := [queue for queue in queues if escape(queue) not in known]:
            raise InvalidArgument(f"the store has no queue {unknown[0]!r}")
        found = {
            job.id: job.ref
            for queue in map(escape, queues or map(unescape, known))
            for state in _IN_ORDER
            for page, _ in scan_newest(store, state, queue, _PAGE, None)
            for job in page
        }
        self._job_ids = sorted(found, key=found.__getitem__)
        self._producer = kombu.Producer(self._channel)
        self.total = len(found)

    def run(self) -> Generator[None]:
        """Send the tasks, oldest first. Native jobs stay."""
        self._revoked.refresh(self._store)
        for job_id in self._job_ids:
            if (job := self._store.job(job_id)) is not None and job.state in LIVE:
                self._export(job)
            yield

    def _export(self, job: JobRecord) -> None:
        if job.body.startswith(SEALED):
            self.left["encrypted; set the nodes' CALLBOARD_PAYLOAD_KEY"] += 1
        elif (message := message_of(job)) is None:
            return
        elif job.state is JobState.RUNNING or job.error or message.revoked or message in self._revoked:
            self.left["interrupted or revoked; run a node until it has reported that, and then this again"] += 1
        else:
            queue, sent = unescape(job.queue), to_kombu(with_body(self._store, message), None)
            self._producer.publish(
                sent.body,
                routing_key=queue,
                declare=[self._app.amqp.queues[queue]],
                content_type=sent.content_type,
                content_encoding=sent.content_encoding,
                headers=_headers(sent),
                **_properties(sent),
            )
            self._store.apply_changes([Change(moves=[Move(job.id, Event.PURGE)])], durable=True)
            self.moved[queue] += 1


def _headers(message: Any) -> dict[str, Any]:
    """Return a kombu message's headers for its body, which kombu has decompressed."""
    return {name: value for name, value in message.headers.items() if name != "compression"}


def _properties(message: Any) -> dict[str, Any]:
    return {name: message.properties[name] for name in _PROPERTIES if name in message.properties}
