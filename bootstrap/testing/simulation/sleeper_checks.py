"""What is promised to jobs that sleep and wait, and to those who send them events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from .world import World

NAP_S: Final = 2.5
"""For so long each of them sleeps."""


class SleeperChecks:
    """What jobs and senders were told."""

    def __init__(self, world: World, need: Callable[..., None]) -> None:
        self._world, self._need = world, need
        self._answers: dict[tuple[str, str], object] = {}
        self._first_s: dict[str, float] = {}
        self._until_s: dict[tuple[str, str], float] = {}
        self.late_requests = bool(world.network.doubled or world.network.late)

    def answered(self, job_id: str, name: str, value: object, who: str) -> None:
        """A job goes on with this value, or a sender has heard that it counts."""
        self._world.tell(who, "has an answer", f"{job_id} {name} {value}")
        first = self._answers.setdefault((job_id, name), value)
        self._need(first == value, "{} of {} is {} for {}, and was {}", name, job_id, value, who, first)

    def naps(self, job_id: str) -> None:
        """A run comes to its sleep."""
        self._first_s.setdefault(job_id, self._world.now)

    def rested(self, job_id: str) -> None:
        """It goes on behind it."""
        slept_s = self._world.now - self._first_s[job_id]
        self._need(slept_s >= NAP_S - 0.002, "{} has slept {:.3f} s of {}", job_id, slept_s, NAP_S)

    def asleep(self, job_id: str, why: str, after_s: float) -> None:
        """A run ends so. A late copy of a write may take back what the same run wrote after it."""
        until_s = self._world.now + after_s
        first_s = self._until_s.setdefault((job_id, why), until_s)
        self._need(after_s > 1e6 or self.late_requests or until_s <= first_s + 1.0,
                   "{}: {} until {:.3f}, and did until {:.3f}", job_id, why, until_s, first_s)
