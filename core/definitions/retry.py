"""The delay before a retry: of a job or step by its policy, and of callboard's own operations."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.core.checks import DELAY_MAX_S
from callboard.core.records import Backoff

if TYPE_CHECKING:
    from collections.abc import Sequence

DEFAULT_MAX_ATTEMPTS: Final = 3
DEFAULT_BACKOFF: Final = Backoff(60.0, factor=1.0)
_GROWTH_MAX: Final = 700.0
"""About the logarithm of the largest float. Only a tiny base can grow this much without reaching the cap."""


def backoff(policy: Backoff, attempt: int, draw: float) -> float:
    """Return the delay in seconds after a failed attempt.

    `Backoff(60)` is always 60 s; `Backoff(1, factor=2)` is `2 ** (attempt - 1)` seconds.

    Args:
        policy: The base, factor, cap and jitter.
        attempt: The number of the failed attempt, starting at 1.
        draw: A random number in [0, 1). With jitter j, the delay is scaled by a factor between 1 - j and 1.

    Returns:
        0 to policy.cap_s, and never more than ten years.
    """
    cap_s = min(policy.cap_s, DELAY_MAX_S)
    if policy.base_s <= 0 or cap_s <= 0:
        return 0.0
    # Compare logarithms, since factor ** attempt overflows after a few hundred attempts.
    steps, factor = max(attempt - 1, 0), max(policy.factor, 1.0)
    growth = steps * math.log(factor)
    capped = growth > _GROWTH_MAX or math.log(policy.base_s) + growth >= math.log(cap_s)
    delay_s = cap_s if capped else min(policy.base_s * factor**steps, cap_s)
    return delay_s * (1.0 - policy.jitter * draw)


def listed_delay_s(delays_s: Sequence[float], attempt: int) -> float:
    """Return the delay after a failed attempt, from 1, by a list whose last pause repeats."""
    return delays_s[min(max(attempt, 1), len(delays_s)) - 1]


def next_pause_s(last_s: float, min_s: float, max_s: float, draw: float = 1.0) -> float:
    """Return twice the last pause (0 at first) within the limits. A random `draw` in [0, 1) takes off up to 30 %."""
    return min(max_s, max(min_s, 2 * last_s)) * (0.7 + 0.3 * draw)
