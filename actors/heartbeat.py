"""The Heartbeat actor: keeps the node's membership and session alive, and extends the Workers' lease."""

from __future__ import annotations

from concurrent.futures import Future
from typing import TYPE_CHECKING

from callboard.actors.admin.node_status import StatusWriter
from callboard.actors.framework.base import CLUSTER, DISPATCHER, SUPERVISOR, WORKER, Actor, Parts, handles
from callboard.core.cluster.election import margin_s
from callboard.core.errors import Conflict, QueueError, SessionEnded, StoreError, WritesLost
from callboard.core.leader.failure_detector import MEMBER_SHARE
from callboard.core.leader.sessions import SameNameSession, wait_for
from callboard.core.leader.stored_holds import holds_in, read_holds
from callboard.core.messages import (
    Abandoned,
    AskStatus,
    BeatAnswered,
    BeatDue,
    Begin,
    CancelJobs,
    CloseSession,
    DesiredChanged,
    Done,
    Drained,
    Hello,
    JoinCluster,
    LeaseExtended,
    LeaveCluster,
    Message,
    Notified,
    OpenAnswered,
    PoolChanged,
    Refused,
    SessionOpened,
    SessionOver,
)
from callboard.core.records import Desired, PoolReport, SessionId
from callboard.core.storage.end_errors import PROCESS_ENDED

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.actors.framework.io_thread import IoThread
    from callboard.core.ports import Subscription


class Heartbeat(Actor):
    """The actor that sends heartbeats from its own thread, retries failed ones, and replaces an ended session."""

    def __init__(self, name: str, parts: Parts) -> None:
        super().__init__(name, parts)
        self._io: IoThread | None = None
        self._status: StatusWriter | None = None
        self._subscription: Subscription | None = None
        self._session: SessionId | None = None
        self._opened: SessionId | None = None  # opened in the store, even if the reply is not processed yet
        self._known_jobs: tuple[str, ...] = ()  # as the store has them
        self._deadline_s = 0.0
        self._reports = {pool.name: PoolReport(pool.name, pool.queues, pool.slots, 0) for pool in parts.config.pools}
        self._desired: tuple[Desired, ...] = ()
        self._unreadable = ""
        self._draining = False
        self._reporting = False
        self._waiting_for: set[str] = set()
        self._namesake: SameNameSession | None = None
        self._broken_since_s: float | None = None
        self._failing = False
        self._closing = False

    @handles(Begin)
    def begin(self, _message: Begin) -> None:
        """Open the session and join the cluster."""
        self._io = self.io_thread("heartbeat")
        if self.parts.config.on_server:
            self._status = StatusWriter(self)
        self._subscription = self.parts.store.listen("nodes", self.callback_for(self.name, BeatDue()))
        self._open()

    # The session

    def _open(self) -> None:
        reports, info, ttl_s = tuple(self._reports.values()), self.parts.info, self.parts.config.session_ttl_s

        known = tuple(self.parts.known_jobs)

        def call() -> None:
            started_s = self.now()
            try:
                self._end_dead_sessions()
                session = self.parts.store.open_session(info, ttl_s, reports, known)
                self.parts.holds[0] = read_holds(self.parts.store)  # jobs may arrive before the first heartbeat
            except Conflict as error:
                self.tell_self(self._read_name_holder(started_s, str(error)))
            except QueueError as error:
                self._exit_if_writes_lost(error)
                self.tell_self(OpenAnswered(started_s, error=str(error), broken=isinstance(error, StoreError)))
            else:
                self._opened = session
                self._known_jobs = known
                self.tell_self(OpenAnswered(started_s, session))

        self._run(call)

    def _end_dead_sessions(self) -> None:
        """End the sessions of provably dead nodes on this machine. This node may be replacing one of them."""
        store = self.parts.store
        for view in store.sessions():
            if self.parts.has_ended(view.info.boot_id):
                released = store.close_session(view.session, PROCESS_ENDED)
                self.emit(
                    "heartbeat.dead_node",
                    session=view.session,
                    of_node=view.info.node,
                    handed_back=released.handed_back,
                    lost=released.lost,
                    quarantined=list(released.quarantined[:20]),
                )

    def _read_name_holder(self, started_s: float, error: str) -> OpenAnswered:
        """Read the session that has this node's name."""
        name = self.parts.info.node
        try:
            other = next((view for view in self.parts.store.sessions() if view.info.node == name), None)
        except QueueError as again:
            return OpenAnswered(started_s, error=str(again), broken=isinstance(again, StoreError))
        if other is None:  # it has just ended
            return OpenAnswered(started_s, taken=True, error=error)
        return OpenAnswered(started_s, taken=True, error=error, namesake=other.session, counter=other.counter)

    @handles(BeatDue)
    def beat(self, _message: BeatDue) -> None:
        """Send a heartbeat, or open a session if there is none."""
        if self._waiting_for or self._closing:
            return
        if self._session is None:
            self._open()
            return
        session = self._session
        self._run(lambda: self.tell_self(self._send_beat(session)))

    @handles(AskStatus)
    def beat_for(self, _message: AskStatus) -> Future[Message]:
        """Send a heartbeat for a client that checks whether it shares this node's store."""
        answer: Future[Message] = Future()
        session = self._session
        if session is None or self._closing:
            answer.set_result(Refused("Unavailable", "the node has no session now"))
            return answer

        def call() -> None:
            result = self._send_beat(session)
            self.tell_self(result)
            why = "its session has ended" if result.ended else result.error
            answer.set_result(Refused("Unavailable", f"the node could not send a heartbeat: {why}") if why else Done())

        self._run(call)
        return answer

    def _send_beat(self, session: SessionId) -> BeatAnswered:
        """Advance the session's heartbeat counter, on the I/O thread."""
        started_s, reports = self.now(), tuple(self._reports.values())
        status = None if self._status is None else self._status.for_heartbeat(session)
        store = self.parts.store
        try:
            reply = store.beat(session, reports) if status is None else store.beat(session, reports, status)
            self.parts.holds[0] = holds_in(reply.holds)  # on this thread, so that the next heartbeat confirms it
            self._store_known_jobs(reports)
        except SessionEnded:
            return BeatAnswered(started_s, ended=True)
        except QueueError as error:
            self._exit_if_writes_lost(error)
            return BeatAnswered(started_s, error=str(error), broken=isinstance(error, StoreError))
        return BeatAnswered(
            started_s,
            reply.desired,
            reply.draining,
            reply.cancels,
            reply.waiting,
            reply.running,
            unreadable=reply.unreadable,
            with_status=status is not None,
        )

    def _store_known_jobs(self, reports: tuple[PoolReport, ...]) -> None:
        """Update the session if the app's jobs have changed, as when Celery's worker reloads its tasks."""
        if (known := tuple(self.parts.known_jobs)) != self._known_jobs:
            self._opened = self.parts.store.open_session(
                self.parts.info, self.parts.config.session_ttl_s, reports, known
            )
            self._known_jobs = known

    @handles(BeatAnswered)
    def answered(self, message: BeatAnswered) -> None:
        """Process the result of a heartbeat."""
        if self._closing:
            return
        self.later(self.parts.config.heartbeat_s, BeatDue())
        if message.ended:
            self._session_ended()
        elif message.error:
            self._failed(message)
        else:
            self._beat_succeeded(message)

    @handles(OpenAnswered)
    def opened(self, message: OpenAnswered) -> None:
        """Process the result of opening a session."""
        if self._closing or self._session is not None:
            return
        self.later(self.parts.config.heartbeat_s, BeatDue())
        if message.taken:
            self._name_taken(message)
        elif message.session is None:
            self._failed(message)
        else:
            self._begin_session(message.session, message.started_boot_s)
        self.parts.session_attempted.set()

    def _begin_session(self, session: SessionId, started_s: float) -> None:
        self._session = session
        self._namesake = self._broken_since_s = None
        self.parts.serving[0] = True
        self.emit("heartbeat.session_opened", session=self._session)
        self._extend(started_s)
        self.tell(DISPATCHER, SessionOpened(self._session))
        self.parts.store.notify("leader")  # an idle leader without other nodes polls rarely
        self.parts.directory.tell_all(WORKER, SessionOpened(self._session))
        self._join()
        self.later(0.0, BeatDue())

    def _beat_succeeded(self, message: BeatAnswered) -> None:
        self.parts.serving[0] = True
        self._broken_since_s = None
        if self._failing:
            self._failing = False
            self.emit("heartbeat.store_back")
        self._extend(message.started_boot_s, message.waiting + message.running)
        self._join(with_status_at_s=message.started_boot_s if message.with_status else None)
        if message.desired != self._desired:
            self._desired = message.desired
            self.parts.directory.tell_all(WORKER, DesiredChanged(message.desired))
        if message.unreadable and message.unreadable != self._unreadable:
            self.emit("heartbeat.order_unreadable", error=message.unreadable)
        self._unreadable = message.unreadable
        if message.draining and not self._draining:
            self.emit("heartbeat.drained", node=self.parts.info.node)
        self._draining = message.draining
        if message.cancels:
            self.parts.directory.tell_all(WORKER, CancelJobs(message.cancels))
        if message.waiting:
            self.parts.directory.tell_all(WORKER, Notified())

    def _join(self, *, with_status_at_s: float | None = None) -> None:
        if self._status is None or not self._status.renews_membership:
            self.tell(CLUSTER, JoinCluster(self.parts.info, MEMBER_SHARE * self.parts.config.session_ttl_s))
        if self._status is not None and self._session is not None:
            self._status.heartbeat_sent(self._session, with_status_at_s=with_status_at_s)

    def _extend(self, started_s: float, held: int = 0) -> None:
        ttl_s = self.parts.config.session_ttl_s
        self._deadline_s = max(self._deadline_s, started_s + ttl_s - margin_s(ttl_s))
        self.parts.directory.tell_all(WORKER, LeaseExtended(self._deadline_s, held))

    def _exit_if_writes_lost(self, error: QueueError) -> None:
        """Exit at once, from any thread: no wait brings lost writes back."""
        if isinstance(error, WritesLost):
            self.parts.lost_writes[0] = True
            self.parts.exit_node(1, error.message)

    def _failed(self, message: BeatAnswered | OpenAnswered) -> None:
        """Wait out an outage. Exit if the store stays replaced, corrupt or too new for a session TTL."""
        self.parts.serving[0] = False
        if not self._failing:
            self._failing = True
            self.emit("heartbeat.store_away", error=message.error)
        if not message.broken:
            self._broken_since_s = None
        elif self._broken_since_s is None:
            self._broken_since_s = message.started_boot_s
        elif message.started_boot_s - self._broken_since_s > self.parts.config.session_ttl_s:
            self.parts.exit_node(1, message.error)

    def _session_ended(self) -> None:
        """Abandon all work of a session that the leader has ended, then open a new one."""
        session = self._session
        if session is None:
            return
        self.parts.serving[0] = False
        self.emit("heartbeat.session_ended", session=session)
        self._session = self._opened = None
        self._deadline_s = 0.0
        self._waiting_for = {
            name for name in self.parts.directory.names(WORKER) if self.tell(name, SessionOver(session))
        }
        self.tell(DISPATCHER, SessionOver(session))
        if not self._waiting_for:
            self._open()

    @handles(Abandoned)
    def abandoned(self, message: Abandoned) -> None:
        """Record that a pool has no worker process of the old session left."""
        self._waiting_for.discard(f"{WORKER}{message.pool}")
        if not self._waiting_for and self._session is None and not self._closing:
            self._open()

    def _name_taken(self, message: OpenAnswered) -> None:
        """Wait for a dead same-name session to end. Exit if it is alive, as this node is then a duplicate."""
        if self._namesake is None:
            self.emit("heartbeat.name_taken", error=message.error)
        patience_s = 2 * self.parts.config.session_ttl_s + 2 * self.parts.config.lease_ttl_s
        if message.namesake is not None:
            self._namesake, is_alive = wait_for(
                self._namesake, message.namesake, message.counter, message.started_boot_s, patience_s
            )
            if is_alive:
                self.parts.exit_node(1, message.error)
        self.later(0.5, BeatDue())

    # Messages from other actors

    @handles(Hello)
    def hello(self, message: Hello) -> None:
        """Send the current session to an actor that has just started."""
        worker = message.actor.startswith(WORKER)
        if worker:
            self.tell(message.actor, DesiredChanged(self._desired))
        if self._session is not None:
            if worker:
                self.tell(message.actor, LeaseExtended(self._deadline_s))
            self.tell(message.actor, SessionOpened(self._session))
        elif worker:  # one that died between SessionOver and Abandoned holds nothing either
            self.abandoned(Abandoned(message.actor.removeprefix(WORKER)))

    @handles(PoolChanged)
    def pool_changed(self, message: PoolChanged) -> None:
        """Report a pool's slots and capacity to the leader."""
        before = self._reports.get(message.report.name, message.report)
        self._reports[message.report.name] = message.report
        self._send_reports()
        if before.queues != message.report.queues:  # the store notifies only of more capacity
            self._run(lambda: self.parts.store.notify("leader"))

    def _send_reports(self) -> None:
        session = self._session
        if session is None or self._reporting:  # a queued report will send the latest values
            return
        self._reporting = True

        def call() -> None:
            self._reporting = False
            try:
                self.parts.store.report(session, tuple(self._reports.values()))
            except QueueError as error:  # the next heartbeat resends it, and detects an ended session
                self.emit("heartbeat.report_failed", error=str(error))

        self._run(call)

    @handles(CloseSession)
    def close_session(self, _message: CloseSession) -> None:
        """End the session and leave the cluster, once the worker processes have exited."""
        self._closing = True
        self.parts.serving[0] = False
        self.tell(CLUSTER, LeaveCluster(self.parts.info.boot_id))

        def call() -> None:
            session = self._opened  # read here, after any queued call that opens it
            if session is not None:
                try:
                    released = self.parts.store.close_session(session)
                    self.emit(
                        "heartbeat.session_closed",
                        session=session,
                        handed_back=released.handed_back,
                        lost=released.lost,
                    )
                except QueueError as error:  # the leader will expire it
                    self.emit("heartbeat.close_failed", error=str(error))
            self.tell(SUPERVISOR, Drained(self.name))

        self._run(call)

    def _run(self, call: Callable[[], None]) -> None:
        if self._io is not None:
            self._io.run(call)

    def release(self) -> None:
        """Close the thread and the subscription. The session lasts until its TTL, and a restart resumes it."""
        if self._subscription is not None:
            self._subscription.close()
        if self._io is not None:
            self._io.close()
        if self._status is not None:
            self._status.close(leaves=self._closing)
