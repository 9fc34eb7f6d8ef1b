"""Hosting of real actors in the simulation, which replaces only their own thread and their I/O threads."""

# pyright: reportPrivateUsage=false
# This module replaces an actor's mailbox.
from __future__ import annotations

import math
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any

from callboard.actors.framework.mailbox import Mailbox
from callboard.actors.leader.leadership import Leadership

if TYPE_CHECKING:
    from collections.abc import Callable

    from pykka._envelope import Envelope

    from callboard.actors.framework.base import Actor

    from .world import Process, World

_LATER_S = 1e-6
"""The delay added to alarms. A node's clock is a sum of floats, and might otherwise fall short of the due time."""


class SimulatedIoThread:
    """A replacement for `IoThread` that runs calls in order. Each call may block."""

    def __init__(self, world: World, process: Process, _name: str) -> None:
        self._world, self._process = world, process
        self._calls: deque[Callable[[], None]] = deque()

    def run(self, call: Callable[[], None]) -> None:
        self._calls.append(call)
        if len(self._calls) == 1:
            self._world.begin(self._process, self._work)

    def close(self, timeout_s: float | None = 0.0) -> None:
        """Do nothing. There is no thread to stop, and pending calls still run."""

    def _work(self) -> None:
        while self._calls:
            self._calls[0]()
            self._calls.popleft()


class ActorHost(Mailbox):
    """A mailbox that delivers its actor's messages itself while the process is alive.

    Attributes:
        fresh: True if the actor has made no call since its last message.
    """

    def __init__(self, world: World, process: Process, actor: Actor) -> None:
        """Install this mailbox in an actor that has not been started, and register the actor by name."""
        super().__init__()
        self.actor, self.fresh = actor, False
        self._world, self._process = world, process
        self._waits = isinstance(actor, Leadership)  # only these call the store on their own thread
        self._busy = False
        self._alarm_s = math.inf
        self.now = actor.parts.clock.boot_s
        actor.actor_inbox = actor.actor_ref.actor_inbox = actor._mailbox = self
        vars(actor)["io_thread"] = partial(SimulatedIoThread, world, process)
        actor.parts.directory.add(actor.name, actor.actor_ref)

    def put(self, envelope: Envelope[Any], /) -> None:
        super().put(envelope)
        self._schedule()

    def put_later(self, delay_s: float, envelope: Envelope[Any]) -> None:
        super().put_later(delay_s, envelope)
        self._schedule()

    def _schedule(self) -> None:
        if self._busy:
            return
        self._busy = True
        if self._waits:
            self._world.begin(self._process, self._receive)
        else:
            self._world.timer(self._process, self._world.lag(), self._receive)

    def _receive(self) -> None:
        wait_s = self._fall_due()
        while self._process.alive and not self.empty():
            self.fresh = True
            self.actor.on_receive(self.get().message)
            wait_s = self._fall_due()
        self._busy = False
        if wait_s is not None and (at_s := self._world.now + wait_s) < self._alarm_s - _LATER_S:
            self._alarm_s = at_s
            self._world.timer(self._process, wait_s + _LATER_S, partial(self._alarm, at_s))

    def _alarm(self, at_s: float) -> None:
        if at_s == self._alarm_s:
            self._alarm_s = math.inf
            self._schedule()
