"""The writes after a heartbeat in a server's store: the node's status, its membership, and replies to clients."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import pykka

from callboard.actors.framework.base import CLUSTER, DISPATCHER, Actor, Component
from callboard.core.cluster import node_requests
from callboard.core.cluster.leases import put_member_expiry
from callboard.core.cluster.node_status import put_status
from callboard.core.cluster.refusals import Refusals
from callboard.core.errors import CodecError, QueueError, QueueFull
from callboard.core.kv.kinds import REQUEST, STATUS
from callboard.core.kv.values import Change, Drop
from callboard.core.leader.failure_detector import MEMBER_SHARE
from callboard.core.messages import AskStatus, NodeStatus, Refused

if TYPE_CHECKING:
    from callboard.core.kv.values import KvEntry, Put
    from callboard.core.ports import Subscription
    from callboard.core.records import SessionId

REGISTER_EVERY: Final = 12
"""The interval between full registrations, in session TTLs. They also remove expired members."""
_CLOSE_S: Final = 1.0


class StatusWriter(Component):
    """The Heartbeat's writer of the status. It has its own thread, so that it never delays a heartbeat."""

    def __init__(self, actor: Actor) -> None:
        """Start the thread."""
        super().__init__(actor)
        self._io = actor.io_thread("status")
        self._ttl_s = self.parts.config.session_ttl_s
        self._session: SessionId | None = None
        self._subscription: Subscription | None = None
        self._refusals = Refusals(
            lambda reason, times: self.parts.emit(CLUSTER, "cluster.message_refused", reason=reason, times=times)
        )
        self._written_s = -math.inf
        self._is_write_queued = self._is_read_queued = self._is_failing = self._is_closed = False

    @property
    def renews_membership(self) -> bool:
        """True if the node need not register: its membership is in force, and the next write renews it."""
        now_s, registered_s = self.now(), self.parts.registered_s[0]
        if now_s >= max(self._written_s, registered_s) + MEMBER_SHARE * self._ttl_s:
            self.parts.registered_s[0] = registered_s = -math.inf  # it has expired, and may have been removed
        return self.parts.config.cluster_in_store and now_s < registered_s + REGISTER_EVERY * self._ttl_s

    def heartbeat_sent(self, session: SessionId) -> None:
        """Write the status, unless that has just been done."""
        if not self._is_write_queued and (session != self._session or self.now() > self._written_s + self._ttl_s / 16):
            self._is_write_queued = True
            self._io.run(lambda: self._write(session))

    def close(self, *, leaves: bool) -> None:
        """End the thread. A node that leaves deletes its status."""
        self._is_closed = True
        self._io.run(lambda: self._end(leaves=leaves))
        self._io.close(_CLOSE_S)

    def _requested(self) -> None:
        if not self._is_read_queued:
            self._is_read_queued = True
            self._io.run(self._answer_requests)

    # On the thread

    def _write(self, session: SessionId) -> None:
        parts, started_s = self.parts, self.now()
        self._is_write_queued = False
        self._refusals.flush(started_s)
        try:
            if session != self._session:
                self._listen(session)
            puts: list[Put] = []
            last_epoch = max(parts.led.copy(), default=0)  # first, or a term that begins now would seem to have ended
            if (status := self._status()) is not None:
                puts.append(put_status(status, last_epoch, parts.keys))
            if parts.config.cluster_in_store:
                puts.append(put_member_expiry(parts.info.boot_id, MEMBER_SHARE * self._ttl_s))
            parts.store.apply_changes([Change(puts)])
        except QueueError as error:
            self._failed(error)
            return
        if self._is_failing or not parts.store.notifications_reliable():
            self._requested()
        self._written_s, self._is_failing = started_s, False

    def _listen(self, session: SessionId) -> None:
        if self._subscription is not None:
            self._subscription.close()
        self._subscription = self.parts.store.listen(node_requests.topic_of(session), self._requested)
        self._session = session
        self._requested()

    def _status(self) -> NodeStatus | None:
        """Ask the Dispatcher. While that is stuck the stored status ages, and the node is shown as not answering."""
        ref = self.parts.directory.ref(DISPATCHER)
        try:
            answer = None if ref is None else ref.ask(AskStatus(), timeout=self._ttl_s / 8)
        except (pykka.Timeout, pykka.ActorDeadError, QueueFull):
            return None
        return answer if isinstance(answer, NodeStatus) else None

    def _answer_requests(self) -> None:
        self._is_read_queued = False
        if self._session is None or self._is_closed:
            return
        try:
            (requests,) = self.parts.store.read_entries([node_requests.pending(self._session)]).entries
            for request in requests:
                self.parts.store.apply_changes([self._answer(request)])
        except QueueError as error:
            self._failed(error)
            return
        if len(requests) == node_requests.BATCH_MAX:
            self._requested()

    def _answer(self, request: KvEntry) -> Change:
        try:
            message = node_requests.request_in(request, self.parts.keys)
        except CodecError as error:
            self._refusals.add(error.message, self.now())
            return Change([Drop(REQUEST, request.id)])
        try:
            reply = self.parts.answer(message) or self._status() or Refused("Unavailable", "its dispatcher is busy")
        except QueueError as error:
            reply = Refused(type(error).__name__, error.message)
        return node_requests.answering(request, reply, self.parts.keys)

    def _failed(self, error: QueueError) -> None:
        if not (self._is_failing or self._is_closed):
            self.emit("heartbeat.status_failed", error=str(error))
        self._is_failing = True

    def _end(self, *, leaves: bool) -> None:
        if self._subscription is not None:
            self._subscription.close()
        if leaves:
            with suppress(QueueError):  # the leader prunes it
                self.parts.store.apply_changes([Change([Drop(STATUS, self.parts.info.boot_id)])])
