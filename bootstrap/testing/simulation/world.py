"""A deterministic world with virtual time, where calls are lost, late or duplicated, and processes pause and die.

An activity is a generator that yields what it waits for: `Sleep`, `Wait` (for a signal) or `ServerCall`. The actors'
code is not a generator: it is started with `World.begin`, and blocks in `World.wait`.
"""

from __future__ import annotations

import heapq
import random
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from callboard.core.errors import QueueError, StoreUnavailable

from .threads import Died, Threads

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    Activity = Generator["Sleep | Wait | ServerCall", Any]


WALL_AT_START_S = 1_750_000_000.0


class Sleep(NamedTuple):
    """A wait for a fixed time."""

    seconds: float


class Wait(NamedTuple):
    """A wait for a signal, with a timeout."""

    signal: Signal
    seconds: float


class ServerCall(NamedTuple):
    """A request to a server, which ends in a reply or StoreUnavailable.

    Attributes:
        name: The operation's name, for the checks and the trace.
        operation: The function that the server runs for each copy of the request that arrives.
        details: What the checks need to know of the request.
    """

    server: Server
    name: str
    operation: Callable[[], Any]
    details: Any = None
    timeout_s: float = 1.0


class Signal:
    """A signal that wakes its waiter, or stays set for the next one."""

    def __init__(self) -> None:
        self.is_set = False
        self.waiting: Callable[[], None] | None = None

    def notify(self) -> None:
        waiting, self.waiting = self.waiting, None
        if waiting is None:
            self.is_set = True
        else:
            waiting()


class Process:
    """A group of activities that pause and die together."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.alive = True
        self.paused = False
        self.deferred: list[Callable[[], None]] = []
        self.waiting: list[Callable[[], None]] = []  # callbacks that resume blocked work

    def do(self, action: Callable[[], None]) -> None:
        """Run an action now, or after the pause. Drop it if the process is dead."""
        if self.paused and self.alive:
            self.deferred.append(action)
        elif self.alive:
            action()

    def resume(self) -> None:
        self.paused = False
        deferred, self.deferred = self.deferred, []
        for action in deferred:
            self.do(action)

    def kill(self) -> None:
        self.alive = False
        self.deferred.clear()
        for go_on in tuple(self.waiting):
            go_on()


@dataclass
class Server:
    """A simulated server: the store or the cluster backend."""

    name: str
    down: bool = False
    cut: set[str] = field(default_factory=set)  # nodes whose requests don't reach it
    loses_replies: set[str] = field(default_factory=set)  # nodes that its replies don't reach


class Network(NamedTuple):
    """The probabilities of network faults, per message."""

    lost: float = 0.0
    doubled: float = 0.0
    slow: float = 0.0  # tens to hundreds of milliseconds
    late: float = 0.0  # up to four seconds


CALM = Network()


class World:
    """The simulation's time, network, random source and trace (`story`)."""

    def __init__(self, seed: int, network: Network) -> None:
        self.seed = seed
        self.random = random.Random(seed)
        self.network = network
        self.now = 0.0
        self.steps = 0
        self.story: list[tuple[float, str, str, Any]] = []
        self.ambush: dict[Process, tuple[str, Callable[[], None]]] = {}  # a fault to follow the named call
        self.execute: Callable[[str, ServerCall], Any] = lambda _caller, call: call.operation()
        self._agenda: list[tuple[float, int, Callable[[], None]]] = []
        self._count = 0
        self.threads = Threads()

    # Clock, as `callboard.core.ports.Clock`

    def boot_s(self) -> float:
        return 1000.0 + self.now

    def wall_s(self) -> float:
        return WALL_AT_START_S + self.now

    # The agenda

    def after(self, seconds: float, action: Callable[[], None]) -> None:
        self._count += 1
        heapq.heappush(self._agenda, (self.now + seconds, self._count, action))

    def timer(self, process: Process, seconds: float, action: Callable[[], None]) -> None:
        """Run an action after a delay. A paused process defers it, and a dead one drops it."""
        self.after(seconds, lambda: process.do(action))

    def run_until(self, done: Callable[[], bool], limit_s: float) -> bool:
        """Run until `done()` or for `limit_s`, and return `done()`. It is checked after each server operation."""
        end, asked = self.now + limit_s, -1

        def step() -> bool:
            nonlocal asked
            if (asked != self.steps and done()) or not self._agenda or self._agenda[0][0] > end:
                return False
            asked = self.steps
            self.now, _, action = heapq.heappop(self._agenda)
            action()
            return True

        self.threads.run(step)
        return done()

    def tell(self, who: str, what: str, detail: Any = "") -> None:
        """Add an event to the trace."""
        self.story.append((self.now, who, what, detail))

    def chance(self, probability: float) -> bool:
        return probability > 0 and self.random.random() < probability

    def lag(self) -> float:
        """Draw a thread's wake-up delay, so that messages between actors arrive in varying order."""
        if self.chance(self.network.slow / 10):
            return self.random.uniform(0.001, 0.05)
        return self.random.random() * 0.0002

    # Work that waits

    def begin(self, process: Process, work: Callable[[], None]) -> None:
        """Schedule code of the process that may call `wait`."""

        def start() -> None:
            if process.paused:  # by other work at the same instant
                self.begin(process, work)
            elif process.alive:
                work()

        self.timer(process, self.lag(), lambda: self.threads.begin(start))

    def wait(self, process: Process, awaited: Sleep | Wait | ServerCall) -> Any:
        """Block work started by `begin`, as `yield` blocks an activity. Return the reply, or raise it.

        Raises:
            Died: The process died meanwhile.
        """
        seat, replies = self.threads.working, list[Any]()
        if seat is None:
            raise RuntimeError(f"{process.name} waits where it must not, as in a handler of a Worker: {awaited}")

        def go_on(reply: Any = None) -> None:
            replies.append(reply)
            process.waiting.remove(go_on)
            self.threads.go_on(seat)

        def answered(reply: Any) -> None:
            if self.chance(self.network.late):  # this one thread stands still, and the others of its process go on
                self.timer(process, self.random.uniform(0.5, 4.0), lambda: go_on(reply))
            else:
                go_on(reply)

        if process.alive:
            process.waiting.append(go_on)
            self._await(process, awaited, answered)
            self.threads.wait(seat)
        if not process.alive:
            raise Died
        if isinstance(replies[0], Exception):
            raise replies[0]
        return replies[0]

    # Activities

    def spawn(self, process: Process, activity: Activity) -> None:
        self._go_on(process, activity, None)

    def _go_on(self, process: Process, activity: Activity, value: Any) -> None:
        if not process.alive:
            return
        try:
            awaited = activity.throw(value) if isinstance(value, Exception) else activity.send(value)
        except StopIteration:
            return
        self._await(process, awaited, lambda result: self._go_on(process, activity, result))

    def _await(self, process: Process, awaited: Sleep | Wait | ServerCall, go_on: Callable[[Any], None]) -> None:
        def wake(result: Any = None) -> None:
            process.do(lambda: go_on(result))

        match awaited:
            case Sleep(seconds):
                self.after(seconds, wake)
            case Wait(signal, seconds):
                self._wait(signal, seconds, wake)
            case ServerCall():
                self._call(process.name, awaited, wake)
                if process in self.ambush and self.ambush[process][0] == awaited.name:
                    self.ambush.pop(process)[1]()

    def _wait(self, signal: Signal, seconds: float, wake: Callable[[], None]) -> None:
        if signal.is_set:
            signal.is_set = False
            self.after(0.0, wake)
            return
        fresh = [True]

        def once() -> None:
            if fresh:
                fresh.clear()
                signal.waiting = None
                self.after(0.0, wake)

        signal.waiting = once
        self.after(seconds, once)

    # Calls

    def _latency(self) -> float:
        if self.chance(self.network.late):
            return self.random.uniform(0.5, 4.0)
        if self.chance(self.network.slow):
            return self.random.uniform(0.02, 0.4)
        return self.random.uniform(0.0005, 0.005)

    def _call(self, caller: str, call: ServerCall, wake: Callable[[Any], None]) -> None:
        open_ = [True]

        def answer(result: Any) -> None:
            if open_:
                open_.clear()
                wake(result)

        def give_up() -> None:
            if open_:
                answer(StoreUnavailable(f"{call.server.name} did not answer"))

        self.after(call.timeout_s, give_up)
        self.after(self._latency(), lambda: self._arrive(caller, call, answer))
        if self.chance(self.network.doubled):
            self.after(self._latency() + self.random.uniform(0.0, 6.0), lambda: self._arrive(caller, call, answer))

    def _arrive(self, caller: str, call: ServerCall, answer: Callable[[Any], None]) -> None:
        server = call.server
        if self.chance(self.network.lost) or caller in server.cut:
            return
        if server.down:
            if self.random.random() < 0.5:
                self.after(self._latency(), lambda: answer(StoreUnavailable(f"{server.name} is down")))
            return
        self.steps += 1
        try:
            result = self.execute(caller, call)
        except QueueError as error:
            result = error
            self.tell(caller, f"{call.name}: {type(error).__name__}", error)
        if not self.chance(self.network.lost) and caller not in server.loses_replies:
            self.after(self._latency(), lambda: answer(result))


def readable(world: World, message: str = "", last: int = 120) -> str:
    """Format the history of the jobs that `message` names, followed by the end of the trace."""
    lines = [f"{at:9.3f}  {who:<6} {what} {detail}".rstrip() for at, who, what, detail in world.story]
    parts = [f"seed {world.seed}, {world.steps} steps, {world.now:.1f} s: {message}"]
    for job_id in dict.fromkeys(
        re.findall(r"\b(?:j|w|k|siege|big|small)\d+|\b[be]\d-\d+|cron:\S+Z|\b0{12}f\w{19}", message)
    ):
        history = [_only(line, job_id) for line in lines if re.search(rf"{re.escape(job_id)}\b", line)]
        parts += [f"the story of {job_id}:", *history[-40:]]
    return "\n".join([*parts, f"the last of {len(lines)} events:", *(line[:240] for line in lines[-last:])])


def _only(line: str, job_id: str) -> str:
    """Reduce a trace line on many jobs to the parts on this job and its workflow's members."""
    head, *others = line.split("; ")
    mine = [part for part in others if part.startswith((f"{job_id} ", f"{job_id}~"))]
    return f"{head.rsplit(' ', 2)[0]} {'; '.join(mine)}" if mine else head[:240]
