"""The writes at a heartbeat in a server's store: the node's status, its membership, and replies to clients."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import pykka

from callboard.actors.framework.base import CLUSTER, DISPATCHER, Actor, Component
from callboard.core.cluster import node_requests
from callboard.core.cluster.leases import put_member_expiry
from callboard.core.cluster.node_status import encode_status, put_status
from callboard.core.cluster.refusals import Refusals
from callboard.core.cluster.status_write import StatusWrite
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
_PROMPT_S: Final = 0.02
"""The longest that a heartbeat waits for the status."""


class StatusWriter(Component):
    """The Heartbeat's writer of the status. What might delay a heartbeat runs on its own thread."""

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
        self._is_offered = False  # a heartbeat has taken a status along, and none has succeeded since
        self._is_write_queued = self._is_read_queued = self._is_failing = self._is_closed = False

    @property
    def renews_membership(self) -> bool:
        """True if the node need not register: its membership is in force, and the next write renews it."""
        now_s, registered_s = self.now(), self.parts.registered_s[0]
        if now_s >= max(self._written_s, registered_s) + MEMBER_SHARE * self._ttl_s:
            self.parts.registered_s[0] = registered_s = -math.inf  # it has expired, and may have been removed
        return self.parts.config.cluster_in_store and now_s < registered_s + REGISTER_EVERY * self._ttl_s

    def for_heartbeat(self, session: SessionId) -> StatusWrite | None:
        """Return the status for the heartbeat that is about to be sent, on that one's thread.

        The session must never depend on the status. So after any failure, or if the Dispatcher is busy, the heartbeat
        goes alone, and the status follows on this writer's thread.
        """
        has_failed = self._is_failing or self._is_offered
        # A store that a program has passed in may have a `beat` that takes no status.
        is_built_in = self.parts.config.cluster_in_store
        if has_failed or not is_built_in or session != self._session or not self._is_due():
            return None
        parts = self.parts
        last_epoch = self._last_epoch()
        if (status := self._status(min(_PROMPT_S, self._ttl_s / 100))) is None:
            return None
        try:
            data = encode_status(status, last_epoch, parts.keys)
        except QueueError:  # the separate write meets the same error, and reports it
            return None
        self._is_offered = True
        member_ttl_ms = math.ceil(MEMBER_SHARE * self._ttl_s * 1000)
        return StatusWrite(status.boot_id, data, member_ttl_ms)

    def heartbeat_sent(self, session: SessionId, *, with_status_at_s: float | None) -> None:
        """Write the status, unless that has just been done, perhaps by this heartbeat."""
        self._is_offered = False
        if with_status_at_s is not None:
            self._written_s = with_status_at_s
            self._io.run(self._after_write)
        elif not self._is_write_queued and (session != self._session or self._is_due()):
            self._is_write_queued = True
            self._io.run(lambda: self._write(session))

    def _is_due(self) -> bool:
        return self.now() > self._written_s + self._ttl_s / 16

    def _last_epoch(self) -> int:
        """Return the last epoch led. Read it before the status, or a term that begins now would seem to have ended."""
        return max(self.parts.led.copy(), default=0)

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
        try:
            if session != self._session:
                self._listen(session)
            puts: list[Put] = []
            last_epoch = self._last_epoch()
            if (status := self._status(self._ttl_s / 8)) is not None:
                puts.append(put_status(status, last_epoch, parts.keys))
            if parts.config.cluster_in_store:
                puts.append(put_member_expiry(parts.info.boot_id, MEMBER_SHARE * self._ttl_s))
            parts.store.apply_changes([Change(puts)])
        except QueueError as error:
            self._failed(error)
            return
        self._written_s = started_s
        self._after_write()

    def _after_write(self) -> None:
        self._refusals.flush(self.now())
        if self._is_failing or not self.parts.store.notifications_reliable():
            self._requested()
        self._is_failing = False

    def _listen(self, session: SessionId) -> None:
        if self._subscription is not None:
            self._subscription.close()
        self._subscription = self.parts.store.listen(node_requests.topic_of(session), self._requested)
        self._session = session
        self._requested()

    def _status(self, timeout_s: float) -> NodeStatus | None:
        """Ask the Dispatcher. While that is stuck the stored status ages, and the node is shown as not answering."""
        ref = self.parts.directory.ref(DISPATCHER)
        try:
            answer = None if ref is None else ref.ask(AskStatus(), timeout=timeout_s)
        except pykka.Timeout, pykka.ActorDeadError, QueueFull:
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
            reply = (
                self.parts.answer(message)
                or self._status(self._ttl_s / 8)
                or Refused("Unavailable", "its dispatcher is busy")
            )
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
