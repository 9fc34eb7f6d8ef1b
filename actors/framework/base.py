"""The actor base class: mailbox, handlers by message class, events and crash reports."""

from __future__ import annotations

import math
import random
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar, cast

import pykka
from pykka._envelope import Envelope  # pykka's tell() builds the same, but does not export the class

from callboard.actors.framework.io_thread import IoThread
from callboard.actors.framework.mailbox import Mailbox
from callboard.core.cluster.envelope import ClusterKeys, Replays
from callboard.core.errors import QueueError, in_words
from callboard.core.leader.holds import Holds
from callboard.core.messages import ActorFailed, Begin, Crash, Message

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from types import TracebackType

    from callboard.actors.framework.directory import Directory
    from callboard.actors.pool.completions import Left, PoolState
    from callboard.core.cluster.node_usage import NodeUsage
    from callboard.core.config import NodeConfig, PoolConfig
    from callboard.core.execution.meter import Meter
    from callboard.core.ports import Clock, ClusterBackend, ExecutorHost, JobStore
    from callboard.core.records import NodeInfo, QueueCounts


SUPERVISOR = "supervisor"
CLUSTER = "cluster"
ELECTOR = "elector"
HEARTBEAT = "heartbeat"
DISPATCHER = "dispatcher"
SCHEDULER = "scheduler"
WORKER = "worker:"
"""Prefix of the Workers' names; the pool's name follows."""


class PlantedError(Exception):
    """Raised by a Crash message: only tests send it."""


class ActorCrashError(QueueError):
    """Raised in place of a BaseException inside an actor: pykka would stop every actor of the process for it."""


@dataclass(frozen=True)
class Parts:
    """An actor's dependencies: the node's shared state and its ports.

    Attributes:
        emit: Logs an event: `emit(actor, event, **fields)`. It adds the fields node and epoch.
        wants_jobs: Returns whether per-job events have a consumer (callbacks, or the debug level).
        exit_node: Stops the node with an exit code.
        cluster_reset: Stops the node gracefully, since its cluster backend has lost its data. It may block.
        keys: The keys that sign and verify broadcasts.
        replays: The broadcasts already received; survives actor restarts.
        answer: Answers requests that need no actor (the node's jobs and events); returns None for others.
        has_ended: Returns whether a boot id's node is provably dead (`callboard.core.cluster.process_identity`).
        cluster_changed: Called when the leader or the members change, on nodes that may lead. Must not block.
        counted: Receives the store's counts each minute while this node leads. Must not block.
        leads: Receives the epoch of each term that this node begins. Must not block.
        shares_commits: Returns whether steps have recently queued for this node's commits.
        usage: Returns the node's recent CPU and memory, if known. Must not block.
        draw: Returns a random number in [0, 1) for jitter; seeded in simulations.
        epoch: A one-item list with the epoch in which this node leads, for events.
        deposed: A one-item list with the previous leader's boot id; "" if that was this node.
        led: The epochs in which this node has led. Its Dispatcher delivers only jobs of these.
        pools: Each Worker's view of its pool, for status.
        restarts: Each actor's restart count.
        left: The state that a crashed Worker saved during cleanup. If it is present, any other job that the store shows
            as running in that pool never started.
        adjusted: Pool settings changed at runtime by the node's owner, which a restarted Worker uses.
        metered: Metrics are collected.
        meters: Each Worker's metrics; they survive its restarts.
        scraped_s: A one-item list with the time of the last metrics scrape, by CLOCK_BOOTTIME.
        registered_s: A one-item list with the start of the last successful registration, by CLOCK_BOOTTIME.
        lost_writes: A one-item list, true if the node exits because its store has lost writes.
        serving: A one-item list, true while the node has a session and the store is available.
        session_attempted: Set once the first attempt to open a session has succeeded or failed.
        known_jobs: The app's job names and the node's payload key fingerprints (`core/storage/payload_keys.py`).
            Filled before any actor starts.
        breaker_names: Those of the job names that have a circuit breaker.
        holds: A one-item list with the held names, as of the last heartbeat.
    """

    config: NodeConfig
    info: NodeInfo
    store: JobStore
    cluster: ClusterBackend
    host: ExecutorHost
    clock: Clock
    directory: Directory
    emit: Callable[..., None]
    wants_jobs: Callable[[], bool]
    exit_node: Callable[[int, str], None]
    cluster_reset: Callable[[str], None] = lambda _error: None
    keys: ClusterKeys = field(default_factory=ClusterKeys)
    replays: Replays = field(default_factory=Replays)
    answer: Callable[[Message], Message | None] = lambda _message: None
    has_ended: Callable[[str], bool] = lambda _boot_id: False
    leads: Callable[[int], None] = lambda _epoch: None
    cluster_changed: Callable[[], None] = lambda: None
    counted: Callable[[Sequence[QueueCounts]], None] = lambda _counts: None
    shares_commits: Callable[[], bool] = bool
    usage: Callable[[], NodeUsage | None] = lambda: None
    draw: Callable[[], float] = random.random
    epoch: list[int] = field(default_factory=lambda: [0])
    deposed: list[str] = field(default_factory=lambda: [""])
    led: set[int] = field(default_factory=set[int])
    pools: dict[str, PoolState] = field(default_factory=dict[str, "PoolState"])
    restarts: dict[str, int] = field(default_factory=dict[str, int])
    left: dict[str, Left] = field(default_factory=dict[str, "Left"])
    adjusted: dict[str, PoolConfig] = field(default_factory=dict[str, "PoolConfig"])
    meters: dict[str, Meter] = field(default_factory=dict[str, "Meter"])
    metered: bool = False
    scraped_s: list[float] = field(default_factory=lambda: [-math.inf])
    registered_s: list[float] = field(default_factory=lambda: [-math.inf])
    lost_writes: list[bool] = field(default_factory=lambda: [False])
    serving: list[bool] = field(default_factory=lambda: [False])
    known_jobs: list[str] = field(default_factory=list[str])
    breaker_names: set[str] = field(default_factory=set[str])
    holds: list[Holds] = field(default_factory=lambda: [Holds()])
    session_attempted: threading.Event = field(default_factory=threading.Event)


def handles(*kinds: type[Message]) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Mark a method as the handler of these message classes."""

    def mark(method: Callable[..., Any]) -> Callable[..., Any]:
        method._handles = kinds  # type: ignore[attr-defined]  # noqa: SLF001 - our own mark, read in __init_subclass__
        return method

    return mark


class Receiver:
    """An object with methods that are marked by `handles`."""

    _handlers: ClassVar[Mapping[type[Message], str]] = {}

    def __init_subclass__(cls, **kwargs: Any) -> None:
        """Collect the handlers by message class."""
        super().__init_subclass__(**kwargs)
        cls._handlers = {
            kind: name
            for base in reversed(cls.__mro__)
            for name, value in base.__dict__.items()
            for kind in getattr(value, "_handles", ())
        }

    def handlers(self) -> dict[type[Message], Callable[[Any], Any]]:
        """Return the bound handlers by message class."""
        return {kind: getattr(self, method) for kind, method in self._handlers.items()}


class Actor(Receiver, pykka.ThreadingActor):
    """The base class of a node's actors."""

    def __init__(self, name: str, parts: Parts) -> None:
        """Store the name and the node's components. This must not fail."""
        super().__init__()
        self.name = name
        self.parts = parts
        self._mailbox = cast("Mailbox", self.actor_inbox)
        self._mailbox.now = parts.clock.boot_s
        self._released = parts.directory.begin(name)
        self._bound = self.handlers()

    use_daemon_thread = True  # a failing node must be able to exit even if an actor is blocked

    @staticmethod
    def _create_actor_inbox() -> Mailbox:
        return Mailbox()

    def route_to(self, *components: Component) -> None:
        """Deliver to these components the messages that they handle."""
        for component in components:
            self._bound |= component.handlers()

    def io_thread(self, name: str) -> IoThread:
        """Start a thread for blocking I/O. If it dies, the whole actor crashes and is restarted."""
        return IoThread(name, lambda error: self.tell_self(ActorFailed(self.name, in_words(error))))

    @handles(ActorFailed)
    def io_thread_died(self, message: ActorFailed) -> None:
        """Crash the actor, because one of its threads died."""
        raise QueueError(f"a thread of {self.name} died: {message.error}")

    def tell_self(self, message: Message) -> None:
        """Send this actor a message from one of its threads, if it is still alive."""
        with suppress(pykka.ActorDeadError):
            self.actor_ref.tell(message)

    def on_receive(self, message: Any) -> Any:
        """Call the handler of the message's class."""
        if type(message) is Crash:
            raise PlantedError(message.text)
        kind = cast("type[Message]", type(message))  # others find no handler below
        handler = self._bound.get(kind)
        if handler is None:
            self.emit("actor.unexpected_message", message=kind.__name__)
            return None
        try:
            return handler(message)
        except Exception:
            raise
        except BaseException as error:
            raise ActorCrashError(f"{type(error).__name__}: {error}", cause=error) from error

    def on_failure(
        self,
        exception_type: type[BaseException] | None,
        exception_value: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Release the actor's resources, and report the crash to the Supervisor."""
        del exception_type, traceback
        text = in_words(exception_value or RuntimeError())[:500]
        try:
            self.release()
        finally:
            self._released.set()
            self.parts.directory.tell(SUPERVISOR, ActorFailed(self.name, text))

    def on_stop(self) -> None:
        """Release the actor's resources."""
        try:
            self.release()
        finally:
            self._released.set()

    def release(self) -> None:
        """Close the actor's threads, subscriptions and worker processes. Called once, when it stops or crashes."""

    def emit(self, event: str, **fields: Any) -> None:
        """Log an event."""
        self.parts.emit(self.name, event, **fields)

    def tell(self, name: str, message: Message) -> bool:
        """Send a message to another actor by name."""
        return self.parts.directory.tell(name, message)

    def callback_for(self, name: str, message: Message) -> Callable[[], None]:
        """Return a callback for subscriptions that sends the message to `name`, from any thread."""
        directory = self.parts.directory

        def call() -> None:
            directory.tell(name, message)

        return call

    def later(self, delay_s: float, message: Message) -> None:
        """Send this actor a message after `delay_s`, replacing any scheduled one of the same class."""
        self._mailbox.put_later(delay_s, Envelope(message))

    def now(self) -> float:
        """Return CLOCK_BOOTTIME in seconds."""
        return self.parts.clock.boot_s()


class Component(Receiver):
    """One subject of an actor, with its own state. It runs on the actor's thread, and uses its name and timers."""

    def __init__(self, actor: Actor) -> None:
        """Act on behalf of `actor`."""
        self.name, self.parts = actor.name, actor.parts
        self.emit, self.now, self.later = actor.emit, actor.now, actor.later
        self.tell, self.tell_self = actor.tell, actor.tell_self


def start_actor[A: "Actor"](
    kind: type[A], name: str, parts: Parts, *args: Any, restarted: bool = False
) -> pykka.ActorRef[A]:
    """Start an actor, register its name and send it `Begin`."""
    try:
        ref = kind.start(name, parts, *args)
    except RuntimeError:  # without a thread, it would never signal its end
        parts.directory.begin(name).set()
        raise
    parts.directory.add(name, ref)
    ref.tell(Begin(restarted=restarted))
    return ref
