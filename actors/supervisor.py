"""The Supervisor actor: starts the other actors, restarts crashed ones, and shuts the node down gracefully."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.actors.cluster_actor import ClusterActor
from callboard.actors.dispatcher import Dispatcher
from callboard.actors.elector import Elector
from callboard.actors.framework.base import (
    CLUSTER,
    DISPATCHER,
    ELECTOR,
    HEARTBEAT,
    SCHEDULER,
    WORKER,
    Actor,
    Parts,
    handles,
    start_actor,
)
from callboard.actors.heartbeat import Heartbeat
from callboard.actors.scheduler import Scheduler
from callboard.actors.worker import Worker
from callboard.core.errors import in_words
from callboard.core.execution.restart import Intensity, Restarts, restart
from callboard.core.messages import (
    ActorFailed,
    Begin,
    CloseSession,
    Drained,
    Hello,
    Hold,
    Resigned,
    StopDue,
    StopNode,
)

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType


STOP_MARGIN_S = 5.0
"""Time allowed beyond the grace period for killing worker processes, the last acks and closing the session."""
HURRY_MARGIN_S = 2.0
"""The shorter margin after a second stop request, so that an unavailable store does not delay it."""
GAVE_UP_EXIT_CODE = 1
"""The process's exit code when an actor died too often."""
_ACTORS: dict[str, type[Actor]] = {
    CLUSTER: ClusterActor,
    ELECTOR: Elector,
    HEARTBEAT: Heartbeat,
    DISPATCHER: Dispatcher,
    SCHEDULER: Scheduler,
}


class Supervisor(Actor):
    """A one-for-one supervisor. It restarts a crashed actor, and stops the node if one crashes too often."""

    def __init__(self, name: str, parts: Parts) -> None:
        """List the actors; `Begin` starts them."""
        super().__init__(name, parts)
        config = parts.config
        self._intensity = Intensity(config.restart_max, config.restart_within_s)
        self._restarts: dict[str, Restarts] = {}
        self._pools = {WORKER + pool.name: pool for pool in config.pools}
        self._names = (*_ACTORS, *self._pools)
        self._stopping = False
        self._margin_s = STOP_MARGIN_S
        self._waiting_for: set[str] = set()
        self._then: Callable[[], None] | None = self._close_session

    @handles(Begin)
    def begin(self, _message: Begin) -> None:
        """Start all actors."""
        for name in self._names:
            self.parts.restarts[name] = 0
            self._start(name, restarted=False)
        self.emit("supervisor.started", actors=sorted(self._names))

    def on_failure(
        self,
        exception_type: type[BaseException] | None,
        exception_value: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Stop the node, because nothing restarts the Supervisor."""
        del exception_type, traceback
        self._released.set()
        self._end(GAVE_UP_EXIT_CODE, f"the supervisor died: {in_words(exception_value or RuntimeError())}")

    @handles(Hello)
    def hello(self, _message: Hello) -> None:
        """Confirm that all actors have started, by replying after `Begin` was handled."""

    @handles(ActorFailed)
    def actor_failed(self, message: ActorFailed) -> None:
        """Restart a crashed actor, or stop the node."""
        name = message.actor
        if name not in self._names:
            return
        self.emit("supervisor.actor_died", died=name, error=message.error)
        if self._stopping:  # its resources are released, so the shutdown need not wait for it
            self._arrived(name)
            return
        self._restarts[name], again = restart(self._restarts.get(name, Restarts()), self._intensity, self.now())
        if not again:
            self.emit(
                "supervisor.gave_up",
                died=name,
                restarts=self._intensity.max_restarts,
                within_s=self._intensity.window_s,
            )
            self._end(
                GAVE_UP_EXIT_CODE,
                f"{name} died more than {self._intensity.max_restarts} times "
                f"within {self._intensity.window_s:g} s: {message.error}",
            )
            return
        self.parts.restarts[name] += 1
        self._start(name, restarted=True)
        self.emit("supervisor.restarted", restarted=name, times=self.parts.restarts[name])

    def _start(self, name: str, *, restarted: bool) -> None:
        if name in self._pools:
            start_actor(Worker, name, self.parts, self.parts.adjusted.get(name, self._pools[name]), restarted=restarted)
        else:
            start_actor(_ACTORS[name], name, self.parts, restarted=restarted)

    # Stopping: resign and hold, then wait for the Workers, then close the session, then end

    @handles(StopNode)
    def stop_node(self, message: StopNode) -> None:
        """Stop gracefully. A second request without grace kills the running jobs at once."""
        deadline_s = self.now() + message.grace_s
        if self._stopping:
            if message.grace_s == 0.0:
                self.emit("supervisor.stop_hurried")
                self.parts.directory.tell_all(WORKER, Hold(deadline_s))
                self._margin_s = HURRY_MARGIN_S
                self.later(self._margin_s, StopDue())
            return
        self._stopping = True
        self.emit("supervisor.stopping", reason=message.reason, grace_s=message.grace_s)
        self._waiting_for = {ELECTOR, *self.parts.directory.names(WORKER)}
        for name in (ELECTOR, SCHEDULER, DISPATCHER, *self.parts.directory.names(WORKER)):
            if not self.tell(name, Hold(deadline_s)):
                self._waiting_for.discard(name)
        self.later(message.grace_s + self._margin_s, StopDue())
        self._arrived("")

    @handles(Resigned)
    def resigned(self, _message: Resigned) -> None:
        """Record that the Elector has resigned."""
        self._arrived(ELECTOR)

    @handles(Drained)
    def drained(self, message: Drained) -> None:
        """Record that a Worker is drained, or that the session is closed."""
        self._arrived(message.actor)

    @handles(StopDue)
    def stop_due(self, _message: StopDue) -> None:
        """Continue the shutdown without the actors that did not reply in time."""
        self.emit("supervisor.stop_late", missing=sorted(self._waiting_for))
        self._waiting_for.clear()
        self._arrived("")

    def _arrived(self, name: str) -> None:
        if not self._stopping:
            return
        self._waiting_for.discard(name)
        if not self._waiting_for and self._then is not None:
            self._then()

    def _close_session(self) -> None:
        self._then = self._stopped
        self._waiting_for = {HEARTBEAT}
        self.later(self._margin_s, StopDue())
        if not self.tell(HEARTBEAT, CloseSession()):
            self._arrived(HEARTBEAT)

    def _stopped(self) -> None:
        self.emit("supervisor.stopped")
        self._end(0, "stopped")

    def _end(self, code: int, reason: str) -> None:
        """Ask the node's owner to stop the actors and the rest of the node."""
        self._stopping = True
        self._then = None
        self.parts.exit_node(code, reason)
