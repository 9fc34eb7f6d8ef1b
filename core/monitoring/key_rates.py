"""The admission and arrival rates of a limit key's jobs, from recent minutes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.monitoring.forecast import pace
from callboard.core.monitoring.rollups import KeyUse

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.monitoring.forecast import Pace
    from callboard.core.monitoring.rollups import Rollup


def key_pace(name: str, minutes: Sequence[Rollup]) -> Pace | None:
    """Return the rates of a key or prefix, or None if unknown. After a standstill, only the time since counts."""
    if not any(name in one.keys for one in minutes):
        return None
    uses = [one.keys.get(name, KeyUse()) if one.keys else None for one in minutes]
    still = [use is not None and use.waiting > 0 and not use.began for use in uses]
    ended = [at for at in range(1, len(uses) - 1) if still[at - 1] and still[at] and not any(still[at + 1 :])]
    uses = uses[ended[0] :] if ended else uses
    return pace([use.began if use else 0 for use in uses], [None if use is None else use.waiting for use in uses])
