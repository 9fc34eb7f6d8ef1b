"""In place of the bells of store and lease: hints that may be lost or late."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from .world import Process

if TYPE_CHECKING:
    from collections.abc import Callable

    from .world import World


class Listener:
    """One who listens to a topic; a `Subscription`."""

    def __init__(self, process: Process, callback: Callable[[], None]) -> None:
        self.process, self._callback = process, callback
        self._closed = False

    @property
    def open(self) -> bool:
        """The line to a dead node is cut at once, and one that stands still keeps it."""
        return self.process.alive and not self._closed

    def hear(self) -> None:
        if not self._closed:
            self._callback()

    def close(self) -> None:
        self._closed = True


class SimulatedNotifier:
    """All that the memory store uses of its bells.

    Attributes:
        listener: whose process the next `listen` is for.
    """

    def __init__(self, world: World) -> None:
        self.listener = Process("nobody")
        self._world = world
        self._ears: dict[str, list[Listener]] = defaultdict(list)

    def listen(self, topic: str, callback: Callable[[], None]) -> Listener:
        ear = Listener(self.listener, callback)
        self._ears[topic] = [*(one for one in self._ears[topic] if one.open), ear]
        return ear

    def topics(self) -> set[str]:
        """What anybody listens to."""
        return {topic for topic, ears in self._ears.items() if any(ear.open for ear in ears)}

    def ring(self, topic: str) -> None:
        world = self._world
        for ear in self._ears.get(topic, ()):
            if ear.open and not world.chance(world.network.lost):
                late = world.chance(world.network.slow)
                world.timer(ear.process, world.random.uniform(0, 3.0) if late else 0.001, ear.hear)

    def close(self) -> None:
        """Nothing to end."""
