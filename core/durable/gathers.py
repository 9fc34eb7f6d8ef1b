"""Children that a job gathers: its code goes on only when all have completed, or one has ended otherwise."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final

from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

GATHERED_MIN: Final = 4
"""With fewer, each child wakes its parent: that costs little, and keeps the parent's history up to date."""
SLEEP_MAX_S: Final = 60.0
"""The longest sleep through completions, and so the longest time for which the parent's history lacks a result."""


def can_go_on(gathers: Sequence[Sequence[str]], states: Mapping[str, JobState]) -> bool:
    """Return True if one of these gathers may be over. A child that is gone has no state."""
    for gather in gathers:
        ends = [state for child in gather if (state := states.get(child)) not in LIVE]
        if len(ends) == len(gather) or any(state is not JobState.COMPLETED for state in ends):
            return True
    return False


def waking_child(names: Sequence[str], *, is_first_sleep: bool) -> str:
    """Return the one among a gather's live children whose completion wakes the parent.

    The child that began last usually ends last. If it did not, an arbitrary one outlasts half of the others on average,
    whatever their order. So the replays grow with the logarithm of their number.
    """
    return names[-1] if is_first_sleep else min(names, key=lambda name: sha256(ascii(name).encode()).digest())
