"""A node whose disk breaks, an API that is down for all nodes, and the checks of outlier detection."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.records import Backoff, NewJob

from .world import Sleep

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.records import TakenJob

    from .world import Activity, World

WRITES: Final = "writes"
"""The name of jobs that need their node's disk and the API."""
_FAILURES_MAX: Final = 25
"""Runs that the broken node may get without other faults: its streak, its prefetch, and the trials."""


def has_outlier(seed: int) -> bool:
    """Return True if a node's disk breaks in this seed. In the others, outlier detection is off."""
    return seed % 31 in {28, 29, 30}


class Outage:
    """The causes for which jobs fail now, and what the leaders have made of them."""

    def __init__(self, world: World, need: Callable[..., None]) -> None:
        self._world, self._need = world, need
        self._node = ""
        self._is_disk_broken = self._is_api_down = False
        self._failures = Counter[str]()
        self._ejected: set[str] = set()

    def fails(self, node: str, job: TakenJob) -> bool:
        """Return whether a run fails at once."""
        if job.name != WRITES:
            return False
        if self._is_disk_broken and node == self._node:
            self._failures[job.id] += 1
            return True
        return self._is_api_down

    def logged(self, event: str, fields: Mapping[str, object]) -> None:
        """Check that only the broken node is ejected."""
        if event == "dispatcher.node_ejected":
            self._need(fields["of_node"] == self._node, "a healthy node is ejected: {}", fields)
            self._ejected.add(self._node)
        elif event == "dispatcher.node_restored":
            self._ejected.discard(str(fields["of_node"]))

    def produce(self, push: Callable[[Sequence[NewJob]], Activity], nodes: Sequence[str], *, calm: bool) -> Activity:
        """Push jobs steadily, of which one type always fails. First the API is down, and later a disk breaks."""

        def stream(phase: str, bursts: int, size: int) -> Activity:
            for burst in range(bursts):
                names = [WRITES] * size + (["bad"] if burst % 3 == 0 else [])
                yield from push(
                    [
                        NewJob(f"{phase}{burst}-{n}", name, "a", b"", backoff=Backoff(1.0))
                        for n, name in enumerate(names)
                    ]
                )
                yield Sleep(self._world.random.uniform(0.5, 1.5))

        self._is_api_down = True
        yield from stream("down", 6, len(nodes))
        self._is_api_down = False
        yield from stream("up", 20, len(nodes))
        self._node, self._is_disk_broken = self._world.random.choice(nodes), True
        self._world.tell(self._node, "has a broken disk")
        yield from stream("broken", 40, len(nodes))
        self._is_disk_broken = False
        if calm:
            self._need(self._ejected == {self._node}, "{} is not ejected", self._node)
            self._need(
                self._failures.total() <= _FAILURES_MAX and max(self._failures.values()) < 3,
                "{} has failed too many runs: {}",
                self._node,
                self._failures,
            )
            yield from stream("mended", 45, 1)
            self._need(not self._ejected, "{} stays ejected", self._node)
