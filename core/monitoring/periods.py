"""An hour, day or week of history in equal steps, with an earlier period for comparison."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.minutes import DAY_MINUTES
from callboard.core.monitoring.rollups import Rollup, joined

if TYPE_CHECKING:
    from collections.abc import Iterable


class Scale(NamedTuple):
    """A time scale: the length of a period and its resolution.

    Attributes:
        back_minutes: The offset of the comparison period.
        before: That offset in words.
        kept_minutes: The retention of its rollups.
    """

    name: str
    step_minutes: int
    steps: int
    back_minutes: int
    before: str
    kept_minutes: int

    def first_of(self, last: int) -> int:
        """Return the first minute of the period whose last step contains `last`."""
        return (last // self.step_minutes - self.steps + 1) * self.step_minutes


HOUR: Final = Scale("hour", 1, 60, DAY_MINUTES, "yesterday", 2 * DAY_MINUTES + 120)
DAY: Final = Scale("day", 15, 96, DAY_MINUTES, "yesterday", 9 * DAY_MINUTES)
WEEK: Final = Scale("week", 120, 84, 7 * DAY_MINUTES, "the week before", 14 * DAY_MINUTES + 120)
SCALES: Final = {scale.name: scale for scale in (HOUR, DAY, WEEK)}
"""The scales, finest first. Each scale's step is a multiple of the previous scale's."""


def finest_at(last: int, now_minute: int) -> Scale:
    """Return the finest scale at which a period that ends with minute `last` is still retained."""
    return next((one for one in SCALES.values() if one.first_of(last) > now_minute - one.kept_minutes), WEEK)


@dataclass(frozen=True)
class Period:
    """A period of history with its comparison period. Minutes count from 1970, by the store's clock.

    Attributes:
        last: The period's last minute. Its step may be incomplete.
        steps: The period's steps, oldest first.
        before: For each step, the step `scale.back_minutes` earlier.
        left_out: Sentences that explain which data is missing and why.
    """

    scale: Scale
    last: int
    steps: tuple[Rollup, ...]
    before: tuple[Rollup, ...]
    left_out: tuple[str, ...] = ()

    @property
    def first(self) -> int:
        """Its first minute."""
        return self.scale.first_of(self.last)

    def step_of(self, minute: int) -> int | None:
        """Return the index of the step that contains a minute, or None."""
        at = (minute - self.first) // self.scale.step_minutes
        return at if 0 <= at < self.scale.steps else None

    def minute_of(self, step: int) -> int:
        """Return a step's first minute."""
        return self.first + step * self.scale.step_minutes

    @cached_property
    def total(self) -> Rollup:
        """The sum of its steps."""
        return joined(self.steps)

    @cached_property
    def total_before(self) -> Rollup:
        """The sum of the comparison period's steps."""
        return joined(self.before)


def in_steps(scale: Scale, last: int, stretches: Iterable[tuple[int, Rollup]]) -> tuple[Rollup, ...]:
    """Group (first minute, rollup) pairs into the steps of the period ending at `last`. None may exceed a step."""
    first = scale.first_of(last)
    parts: list[list[Rollup]] = [[] for _ in range(scale.steps)]
    for minute, one in stretches:
        if 0 <= (at := (minute - first) // scale.step_minutes) < scale.steps:
            parts[at].append(one)
    return tuple(some[0] if len(some) == 1 else joined(some) for some in parts)
