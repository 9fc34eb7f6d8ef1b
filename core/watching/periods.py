"""An hour, a day or a week of the history in even steps, and the same time before it to compare with."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.watching.minutes import DAY_MINUTES
from callboard.core.watching.stretches import Stretch, joined

if TYPE_CHECKING:
    from collections.abc import Iterable


class Scale(NamedTuple):
    """How much is looked at, and how closely.

    Attributes:
        back_minutes: what it is compared with lies so far before it.
        before: that, in words.
        kept_minutes: how long notes of its steps are kept.
    """

    name: str
    step_minutes: int
    steps: int
    back_minutes: int
    before: str
    kept_minutes: int

    def first_of(self, last: int) -> int:
        """The minute that a period begins with whose last step holds this one."""
        return (last // self.step_minutes - self.steps + 1) * self.step_minutes


HOUR: Final = Scale("hour", 1, 60, DAY_MINUTES, "yesterday", 2 * DAY_MINUTES + 120)
DAY: Final = Scale("day", 15, 96, DAY_MINUTES, "yesterday", 9 * DAY_MINUTES)
WEEK: Final = Scale("week", 120, 84, 7 * DAY_MINUTES, "the week before", 14 * DAY_MINUTES + 120)
SCALES: Final = {scale.name: scale for scale in (HOUR, DAY, WEEK)}
"""The finest first; each one's step is made of whole steps of the one before."""


def finest_at(last: int, now_minute: int) -> Scale:
    """The finest scale of which a period that ends with this minute is still kept."""
    return next((one for one in SCALES.values() if one.first_of(last) > now_minute - one.kept_minutes), WEEK)


@dataclass(frozen=True)
class Period:
    """Minutes are those since 1970, by the store's clock.

    Attributes:
        last: the last minute in it; its step may not be over.
        steps: oldest first.
        before: for each of them, the step that lies `scale.back_minutes` before it.
        left_out: what is missing, and why, in sentences.
    """

    scale: Scale
    last: int
    steps: tuple[Stretch, ...]
    before: tuple[Stretch, ...]
    left_out: tuple[str, ...] = ()

    @property
    def first(self) -> int:
        """The minute that it begins with."""
        return self.scale.first_of(self.last)

    def step_of(self, minute: int) -> int | None:
        """Which step holds a minute; None: none."""
        at = (minute - self.first) // self.scale.step_minutes
        return at if 0 <= at < self.scale.steps else None

    def minute_of(self, step: int) -> int:
        """The minute that a step begins with."""
        return self.first + step * self.scale.step_minutes

    @cached_property
    def total(self) -> Stretch:
        """All its steps as one."""
        return joined(self.steps)

    @cached_property
    def total_before(self) -> Stretch:
        """The same of what it is compared with."""
        return joined(self.before)


def in_steps(scale: Scale, last: int, stretches: Iterable[tuple[int, Stretch]]) -> tuple[Stretch, ...]:
    """The steps of the period that ends with this minute, of stretches by their first minutes; none is longer."""
    first = scale.first_of(last)
    parts: list[list[Stretch]] = [[] for _ in range(scale.steps)]
    for minute, one in stretches:
        if 0 <= (at := (minute - first) // scale.step_minutes) < scale.steps:
            parts[at].append(one)
    return tuple(some[0] if len(some) == 1 else joined(some) for some in parts)
