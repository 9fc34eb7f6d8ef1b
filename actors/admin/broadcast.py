"""The Cluster actor's broadcasts: verification of incoming messages, and replies within a deadline."""

from __future__ import annotations

import threading
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import pykka

from callboard.actors.framework.base import DISPATCHER, HEARTBEAT, Actor, Component
from callboard.actors.framework.directory import ask_later, message_of
from callboard.core.cluster.command_check import event_fields, order_event, order_of
from callboard.core.cluster.envelope import (
    CLIENT,
    PROGRAM_MARK,
    BroadcastFilter,
    Kind,
    Sender,
    SignedEnvelope,
    parts_of,
    unseal,
)
from callboard.core.cluster.refusals import EVERY_S, Refusals
from callboard.core.cluster.socket_messages import AskJobs
from callboard.core.errors import CodecError, PayloadTooLarge, QueueError, QueueFull, Unserialisable
from callboard.core.messages import (
    ADMIN_COMMANDS,
    CLIENT_MESSAGES,
    AskEvents,
    AskStatus,
    BeatDue,
    BroadcastDue,
    Done,
    Message,
    Nudge,
    Refused,
    decode_message,
    encode_message,
)

if TYPE_CHECKING:
    from callboard.actors.framework.io_thread import IoThread
    from callboard.core.cluster.envelope import Envelope
    from callboard.core.ports import Subscription

WAITING_MAX: Final = 256
"""Maximum broadcasts awaiting verification (at most 16 MiB). Further ones are refused."""
ASKED_MAX: Final = 64
"""Maximum requests awaiting an actor's reply."""
MEMBERS_EVERY_S: Final = 1.0
"""Minimum interval between member lookups caused by unknown senders."""
SUBSCRIBE_AGAIN_S: Final = 1.0
REQUESTS: Final[tuple[type[Message], ...]] = (*CLIENT_MESSAGES, AskJobs, AskEvents)
"""Requests that may be broadcast to one node, addressed by its boot id."""
FOR_ALL: Final = (Nudge, AskStatus, AskJobs)
"""Messages that may go to all nodes. They change nothing, so a replay to a restarted node is harmless."""


class Broadcasts(Component):
    """The broadcast handler. It has its own thread; only the first filtering runs on the backend's thread."""

    def __init__(self, actor: Actor, io: IoThread) -> None:
        super().__init__(actor)
        parts = actor.parts
        self._io = io
        self._boot_id = parts.info.boot_id
        self._filter = BroadcastFilter(parts.cluster.cluster_id, parts.keys, parts.replays)
        self._sender = Sender(parts.cluster.cluster_id, self._boot_id, parts.keys)
        self._subscription: Subscription | None = None
        self._failing = self._closed = False
        self._lock = threading.Lock()
        self._waiting = 0
        self._refusals = Refusals(
            lambda reason, times: self.emit("cluster.message_refused", reason=reason, times=times)
        )
        self._asked: dict[tuple[str, str], float] = {}
        self._members: frozenset[str] = frozenset()
        self._members_s = -MEMBERS_EVERY_S

    # Called by the actor

    def due(self) -> None:
        """Subscribe if necessary, and log pending refusals."""
        with self._lock:
            self._refusals.flush(self.now())
            if self._refusals.due_s is not None:
                self.later(EVERY_S, BroadcastDue())
        self._io.run(self._subscribe)

    def nudge(self) -> None:
        """Prompt the other nodes to read the store."""
        self._io.run(lambda: self._send(Kind.TELL, encode_message(Nudge())))

    def close(self) -> None:
        """Unsubscribe."""
        self._closed = True
        if self._subscription is not None:
            self._subscription.close()

    # Called on the I/O thread or the backend's thread

    def _subscribe(self) -> None:
        if self._subscription is not None or self._closed:
            return
        try:
            subscription = self.parts.cluster.subscribe(self._on_broadcast)
        except QueueError as error:
            if not self._failing:
                self.emit("cluster.subscribe_failed", error=str(error))
            self._failing = True
            self.later(SUBSCRIBE_AGAIN_S, BroadcastDue())
            return
        self._subscription, self._failing = subscription, False
        self.emit("cluster.listening")
        self._close_late()

    def _close_late(self) -> None:
        """Close the subscription if the actor stopped while it was being opened."""
        if self._closed and self._subscription is not None:
            self._subscription.close()

    def _on_broadcast(self, data: bytes) -> None:
        """Queue a broadcast for this node, unless the buffer is full. Runs on the backend's thread; never blocks."""
        if data.startswith(PROGRAM_MARK):
            return
        try:
            signed = unseal(data)
        except CodecError:
            self._refuse("not readable")
            return
        if signed.envelope.target not in ("", self._boot_id) or signed.envelope.sender == self._boot_id:
            return
        with self._lock:
            full = self._waiting >= WAITING_MAX
            if not full:
                self._waiting += 1
        if full:
            self._refuse("too many at once")
        else:
            self._io.run(partial(self._verify, signed))

    def _refuse(self, reason: str) -> None:
        with self._lock:
            self._refusals.add(reason, self.now())
            if self._refusals.due_s is not None:
                self.later(EVERY_S, BroadcastDue())

    def _verify(self, signed: SignedEnvelope) -> None:
        with self._lock:
            self._waiting -= 1
        if self._closed:
            return
        envelope = signed.envelope
        reason = self._filter.refusal(signed, self._known, self.parts.clock.wall_s())
        if reason:
            self._refuse(reason)
            return
        try:
            message = decode_message(envelope.body)
        except CodecError:
            self._refuse("not a callboard message")
            return
        self._serve(envelope, message)

    def _known(self, sender: str) -> bool:
        """Return whether the sender is a client or a member. Query the backend at most once a second."""
        if sender.startswith(CLIENT):
            return True
        age_s = self.now() - self._members_s
        if age_s < MEMBERS_EVERY_S or (sender in self._members and age_s < self.parts.config.session_ttl_s):
            return sender in self._members
        self._members_s = self.now()
        try:
            self._members = frozenset(info.boot_id for info in self.parts.cluster.nodes())
        except QueueError as error:  # keep the old list; registration and election log the outage
            self._refuse(f"members unknown: {type(error).__name__}")
        return sender in self._members

    def _serve(self, envelope: Envelope, message: Message) -> None:
        for_all = not envelope.target
        if envelope.parts != 1 or (for_all and not isinstance(message, FOR_ALL)):
            self._refuse("not for all nodes")
        elif envelope.kind == Kind.TELL and isinstance(message, Nudge):
            self._nudged(message)
        elif envelope.kind == Kind.REQUEST and isinstance(message, REQUESTS):
            self._request(envelope, message)
        else:
            self._refuse("not allowed")

    def _nudged(self, nudge: Nudge) -> None:
        self.tell(HEARTBEAT, BeatDue())
        if nudge.given is None or nudge.witness != self._boot_id:
            return
        try:
            self.emit("order.given", **order_event(order_of(nudge.given), nudge.given.by, nudge.given.count))
        except QueueError:  # CodecError, InvalidArgument
            self._refuse("not a valid admin command")

    # Requests

    def _request(self, envelope: Envelope, message: Message) -> None:
        now_s = self.now()
        for key in [key for key, until_s in self._asked.items() if now_s >= until_s]:
            del self._asked[key]  # its sender has timed out
        if len(self._asked) >= ASKED_MAX:
            self._reply(envelope, Refused("QueueFull", f"{ASKED_MAX} requests are being answered; try again later"))
            return
        if (fields := event_fields(message)) is not None and isinstance(message, CLIENT_MESSAGES):
            self.emit("cluster.command", sender=envelope.sender, **fields)
        answer = self.parts.answer(message)
        if answer is not None:
            self._reply(envelope, answer)
            return
        key = (envelope.sender, envelope.correlation)
        self._asked[key] = now_s + envelope.timeout_s

        def answered(found: object) -> None:
            if isinstance(message, ADMIN_COMMANDS) and isinstance(found, Done):
                self.emit("order.given", **order_event(message, envelope.sender, found.count))
            self._io.run(lambda: self._answered(envelope, found))

        try:
            ask_later(self.parts.directory.ref(DISPATCHER), message, answered)
        except (QueueFull, pykka.ActorDeadError) as error:
            self._answered(envelope, error)

    def _answered(self, envelope: Envelope, found: object) -> None:
        """Forward an actor's reply, unless the deadline has passed."""
        if self.now() < self._asked.pop((envelope.sender, envelope.correlation), 0.0):
            self._reply(envelope, message_of(found))

    def _reply(self, envelope: Envelope, message: Message) -> None:
        try:
            parts = parts_of(encode_message(message))
        except (PayloadTooLarge, Unserialisable) as error:
            parts = (encode_message(Refused(type(error).__name__, error.message)),)
        for number, part in enumerate(parts):
            self._send(
                Kind.REPLY,
                part,
                target=envelope.sender,
                correlation=envelope.correlation,
                part=number,
                parts=len(parts),
            )

    def _send(self, kind: Kind, body: bytes, **fields: Any) -> None:
        try:
            self.parts.cluster.broadcast(self._sender.seal(kind, body, self.parts.clock.wall_s(), **fields))
        except QueueError as error:
            self.emit("cluster.send_failed", kind=kind.name.lower(), error=str(error))
