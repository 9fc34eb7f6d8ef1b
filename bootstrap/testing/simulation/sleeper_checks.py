"""Invariants of durable sleeps and events, for both jobs and senders."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from .world import World

NAP_S: Final = 2.5
"""The duration of each job's sleep."""


class SleeperChecks:
    """The checker of the answers that jobs and senders receive."""

    def __init__(self, world: World, need: Callable[..., None]) -> None:
        self._world, self._need = world, need
        self._answers: dict[tuple[str, str], object] = {}
        self._first_s: dict[str, float] = {}
        self._until_s: dict[tuple[str, str], float] = {}
        self.late_requests = bool(world.network.doubled or world.network.late)

    def answered(self, job_id: str, name: str, value: object, who: str) -> None:
        """Check that all runs and all successful senders agree on an event's value."""
        self._world.tell(who, "has an answer", f"{job_id} {name} {value}")
        first = self._answers.setdefault((job_id, name), value)
        self._need(first == value, "{} of {} is {} for {}, and was {}", name, job_id, value, who, first)

    def naps(self, job_id: str) -> None:
        """Record when a job first reaches its sleep."""
        self._first_s.setdefault(job_id, self._world.now)

    def rested(self, job_id: str) -> None:
        """Check that a job has slept long enough before it continues."""
        slept_s = self._world.now - self._first_s[job_id]
        self._need(slept_s >= NAP_S - 0.002, "{} has slept {:.3f} s of {}", job_id, slept_s, NAP_S)

    def asleep(self, job_id: str, why: str, after_s: float) -> None:
        """Check that a deadline does not move, unless a late duplicate write may have undone a newer one."""
        until_s = self._world.now + after_s
        first_s = self._until_s.setdefault((job_id, why), until_s)
        self._need(
            after_s > 1e6 or self.late_requests or until_s <= first_s + 1.0,
            "{}: {} until {:.3f}, and did until {:.3f}",
            job_id,
            why,
            until_s,
            first_s,
        )
