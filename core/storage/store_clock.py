"""The clock of a store on one machine. It counts CLOCK_BOOTTIME from an anchor, and ignores wall clock jumps.

Delayed jobs and retries use it, so a jump of an hour moves none of them. The anchor is stored, and shared by all of the
store's processes. Each boot needs a new anchor, since only the wall clock spans a reboot.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final, NamedTuple

SMALL_S: Final = 1.0
"""The largest wall clock offset that is adopted at once, as normal clock synchronisation."""
STEADY_S: Final = 600.0
"""The time for which a larger offset must persist before it is adopted."""
_YEAR_9999_MS: Final = 253_370_764_800_000


class Anchor(NamedTuple):
    """The clock's reference point.

    Attributes:
        boot_id: The machine's boot id, or an empty string if it has none.
        boot_s: Seconds since that boot.
        wall_s: Seconds since 1970 at the same instant.
        step_s: A wall clock offset that is under observation, or None.
        step_since_s: The time when that offset was first seen, in seconds since boot.
    """

    boot_id: str
    boot_s: float
    wall_s: float
    step_s: float | None = None
    step_since_s: float = 0.0


def holds(anchor: Anchor, boot_id: str, boot_s: float) -> bool:
    """Return True if the anchor is from this boot. Without a boot id, a decrease in uptime reveals a reboot."""
    return anchor.boot_id == boot_id and (boot_id != "" or boot_s >= anchor.boot_s - SMALL_S)


def now_s(anchor: Anchor, boot_id: str, boot_s: float, wall_s: float) -> float:
    """Return the store's time in seconds since 1970, or the wall clock's if the anchor is from another boot."""
    if not holds(anchor, boot_id, boot_s):
        return wall_s
    return anchor.wall_s + (boot_s - anchor.boot_s)


def follow(anchor: Anchor, boot_id: str, boot_s: float, wall_s: float) -> Anchor:
    """Compare with the wall clock, and return the updated anchor. Call this every few seconds.

    An offset of at most SMALL_S is adopted at once. A larger one is adopted after staying constant, within SMALL_S, for
    STEADY_S. If it changes meanwhile the wait restarts, and if it disappears the wait ends.
    """
    if not holds(anchor, boot_id, boot_s):
        return Anchor(boot_id, boot_s, wall_s)
    offset_s = wall_s - now_s(anchor, boot_id, boot_s, wall_s)
    if abs(offset_s) <= SMALL_S:
        return Anchor(boot_id, boot_s, wall_s)
    if anchor.step_s is None or abs(offset_s - anchor.step_s) > SMALL_S:
        return anchor._replace(step_s=offset_s, step_since_s=boot_s)
    if boot_s - anchor.step_since_s >= STEADY_S:
        return Anchor(boot_id, boot_s, wall_s)
    return anchor


def instant(ms: int) -> datetime:
    """Convert a stored time to a datetime, clamped to the years 1970 to 9999."""
    return datetime.fromtimestamp(min(max(ms, 0), _YEAR_9999_MS) / 1000, UTC)
