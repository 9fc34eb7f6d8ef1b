"""Simulated notifications of the store and the lease, which may be lost or late."""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from typing import TYPE_CHECKING

from callboard.core.records import Arrival

from .world import Process

if TYPE_CHECKING:
    from collections.abc import Callable

    from .world import World


class Listener:
    """A `Subscription` to one topic."""

    def __init__(self, process: Process, callback: Callable[[], None]) -> None:
        self.process, self._callback = process, callback
        self._closed = False
        self._arrivals: dict[str, Arrival] | None = None  # None after a notification that did not name its jobs

    @property
    def open(self) -> bool:
        """True while connected. A dead node is disconnected at once, and a paused one is not."""
        return self.process.alive and not self._closed

    def on_notification(self, arrival: Arrival | None) -> None:
        if arrival is None or self._arrivals is None:
            self._arrivals = None
        else:
            earlier = self._arrivals.get(arrival.queue, arrival)
            ranks = earlier.first_rank, earlier.last_rank, arrival.first_rank, arrival.last_rank
            self._arrivals[arrival.queue] = Arrival(arrival.queue, min(ranks), max(ranks))
        if not self._closed:
            self._callback()

    def take_arrivals(self) -> tuple[Arrival, ...] | None:
        """See `LeaderStore.arrivals`."""
        arrivals = self._arrivals
        self._arrivals = {}
        return None if arrivals is None else tuple(arrivals.values())

    def close(self) -> None:
        self._closed = True


class SimulatedNotifier:
    """The part of a notifier that the memory store uses.

    Attributes:
        listener: The process to which the next `listen` call belongs.
    """

    def __init__(self, world: World) -> None:
        self.listener = Process("nobody")
        self._world = world
        self._listeners: dict[str, list[Listener]] = defaultdict(list)

    def listen(self, topic: str, callback: Callable[[], None]) -> Listener:
        listener = Listener(self.listener, callback)
        self._listeners[topic] = [*(one for one in self._listeners[topic] if one.open), listener]
        return listener

    def topics(self) -> set[str]:
        """Return the topics that have listeners."""
        return {topic for topic, listeners in self._listeners.items() if any(listener.open for listener in listeners)}

    def notify(self, topic: str, arrival: Arrival | None = None) -> None:
        world = self._world
        for listener in self._listeners.get(topic, ()):
            if listener.open and not world.chance(world.network.lost):
                late = world.chance(world.network.slow)
                delay_s = world.random.uniform(0, 3.0) if late else 0.001
                world.timer(listener.process, delay_s, partial(listener.on_notification, arrival))

    def close(self) -> None:
        """Do nothing, as there is nothing to release."""
