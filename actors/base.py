"""What all our actors share: a mailbox of ours, handlers by message class, events, and a death that is reported."""

from __future__ import annotations

import math
import random
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar, cast

import pykka
from pykka._envelope import Envelope  # pykka's own tell() makes the same; it has no name for it outside

from callboard.actors.io_thread import IoThread
from callboard.actors.mailbox import Mailbox
from callboard.core.cluster.broadcast_filter import Replays
from callboard.core.cluster.envelope import ClusterKeys
from callboard.core.errors import QueueError, in_words
from callboard.core.messages import ActorFailed, Begin, Crash, Message

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from types import TracebackType

    from callboard.actors.completions import Left, PoolState
    from callboard.actors.directory import Directory
    from callboard.core.config import NodeConfig, PoolConfig
    from callboard.core.execution.meter import Meter
    from callboard.core.ports import Clock, ClusterBackend, ExecutorHost, JobStore
    from callboard.core.records import NodeInfo, QueueCounts

A = TypeVar("A", bound="Actor")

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


def _no_answer(_message: Message) -> Message | None:
    return None


def _no_proof(_boot_id: str) -> bool:
    return False


def _untold(_what: object) -> None:
    pass


@dataclass(frozen=True)
class Parts:
    """What an actor is given: the node's values and its ports to the outside.

    Attributes:
        emit: writes an event: `emit(actor, event, **fields)`; the fields node and epoch are added below it.
        wants_jobs: someone follows single jobs' ends (callbacks, events at debug).
        exit_node: ends the process's node with an exit code.
        keys: what broadcasts are signed and verified with.
        replays: which broadcasts came: outlives the actor that hears them.
        answer: the answer to what the node knows without an actor (its jobs, its events); None to anything else.
        has_ended: whether the node of a boot id is proven to be dead (`callboard.core.cluster.process_identity`).
        counted: hears the store's counts each minute while this node leads, and does not wait.
        leads: hears the epoch of each term that this node begins, and does not wait.
        draw: a random number in [0, 1), for jitter; a simulation has seeded ones.
        epoch: one cell: the epoch this node leads in, for events.
        deposed: one cell: the boot id of the node that led before this one; "" if that was this one itself.
        led: the epochs that this node has led in: its Dispatcher speaks of jobs of these only.
        pools: each Worker's view of its pool, for status.
        restarts: each actor's restarts so far.
        left: what a Worker that died in good order left to its successor: what else that finds running and unknown has
            never started.
        adjusted: the pools that the node's owner changed while they ran: what their next Worker begins with.
        metered: numbers for monitoring are kept.
        meters: each Worker's; they outlive it.
        ahead_ms: one cell: how far the store's clock is ahead of CLOCK_BOOTTIME, for those.
        scraped_s: one cell: when monitoring read the node's numbers last, by CLOCK_BOOTTIME.
        serving: one cell: the node has a session, and the store answers.
        known_jobs: names of the jobs that the node's app defines, and marks of the payload keys that it has
            (`core/storage/key_fingerprints.py`); there before any actor starts.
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
    keys: ClusterKeys = field(default_factory=ClusterKeys)
    replays: Replays = field(default_factory=Replays)
    answer: Callable[[Message], Message | None] = _no_answer
    has_ended: Callable[[str], bool] = _no_proof
    leads: Callable[[int], None] = _untold
    counted: Callable[[Sequence[QueueCounts]], None] = _untold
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
    ahead_ms: list[float] = field(default_factory=lambda: [0.0])
    scraped_s: list[float] = field(default_factory=lambda: [-math.inf])
    serving: list[bool] = field(default_factory=lambda: [False])
    known_jobs: list[str] = field(default_factory=list[str])


def handles(*kinds: type[Message]) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Mark a method as the handler of these message classes."""

    def mark(method: Callable[..., Any]) -> Callable[..., Any]:
        method._handles = kinds  # type: ignore[attr-defined]  # noqa: SLF001 - our own mark, read in __init_subclass__
        return method

    return mark


class Actor(pykka.ThreadingActor):
    """Base of our actors."""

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

    def __init__(self, name: str, parts: Parts) -> None:
        """Keep the name and the parts; nothing here may fail."""
        super().__init__()
        self.name = name
        self.parts = parts
        self._mailbox = cast("Mailbox", self.actor_inbox)
        self._mailbox.now = parts.clock.boot_s
        self._released = parts.directory.begin(name)
        self._bound = {kind: getattr(self, method) for kind, method in self._handlers.items()}

    use_daemon_thread = True  # a node that gives up must be able to end, whatever an actor waits for

    @staticmethod
    def _create_actor_inbox() -> Mailbox:
        return Mailbox()

    def io_thread(self, name: str) -> IoThread:
        """A thread of this actor's own for blocking I/O; if it dies, the actor dies with it and is restarted whole."""
        return IoThread(name, lambda error: self.tell_self(ActorFailed(self.name, in_words(error))))

    @handles(ActorFailed)
    def io_thread_died(self, message: ActorFailed) -> None:
        """A thread of this actor died."""
        raise QueueError(f"a thread of {self.name} died: {message.error}")

    def tell_self(self, message: Message) -> None:
        """From a thread of this actor: answer it, if it still lives."""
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

    def on_failure(self, exception_type: type[BaseException] | None, exception_value: BaseException | None,
                   traceback: TracebackType | None) -> None:
        """Close what the actor held and report the death to the Supervisor."""
        del exception_type, traceback
        text = in_words(exception_value or RuntimeError())[:500]
        try:
            self.release()
        finally:
            self._released.set()
            self.parts.directory.tell(SUPERVISOR, ActorFailed(self.name, text))

    def on_stop(self) -> None:
        """Close what the actor held."""
        try:
            self.release()
        finally:
            self._released.set()

    def release(self) -> None:
        """Close what the actor holds: threads, bells, children. Called once, at its stop or death."""

    def emit(self, event: str, **fields: Any) -> None:
        """Write an event."""
        self.parts.emit(self.name, event, **fields)

    def tell(self, name: str, message: Message) -> bool:
        """Hand a message to another actor by name."""
        return self.parts.directory.tell(name, message)

    def teller(self, name: str, message: Message) -> Callable[[], None]:
        """A function for bells and watches: tells `name` the message, from whatever thread calls it."""
        directory = self.parts.directory

        def call() -> None:
            directory.tell(name, message)

        return call

    def later(self, delay_s: float, message: Message) -> None:
        """Tell oneself a message after delay_s; an earlier one of the same class that still waits is replaced."""
        self._mailbox.put_later(delay_s, Envelope(message))

    def now(self) -> float:
        """Seconds of CLOCK_BOOTTIME."""
        return self.parts.clock.boot_s()


def start_actor(kind: type[A], name: str, parts: Parts, *args: Any, restarted: bool = False) -> pykka.ActorRef[A]:
    """Start an actor, make its name known and tell it to begin."""
    try:
        ref = kind.start(name, parts, *args)
    except RuntimeError:  # it has no thread, so it will never say that it has ended
        parts.directory.begin(name).set()
        raise
    parts.directory.add(name, ref)
    ref.tell(Begin(restarted=restarted))
    return ref


def name_thread(name: str) -> None:
    """Name the calling thread, for py-spy and logs."""
    threading.current_thread().name = name
