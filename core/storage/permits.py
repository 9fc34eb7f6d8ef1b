"""Start permits: flags in the position field of an admitted job's entry, written by the leader and by nodes.

Under a rate limit, admission permits one start. It counts against the rate for as long as the job waits for a slot, and
for one more period after its node has seen the start. So no period has more starts than the rate.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from callboard.core.storage.key_spec import KeySpec

FREE: Final = 0
"""None of the job's keys has a rate limit, so it may start whenever it reaches a node."""
PENDING: Final = 1
"""The job counts against its keys' rate limits, and its start is unconfirmed."""
USED: Final = 2
"""No further run may start: a node has taken the permit, or the job's keys are blocked."""
ASKS: Final = 4
"""The job reached a node again and did not start. It must be readmitted, ahead of others."""
UNTOUCHED: Final = 8
"""With USED: no node has taken the permit, because a stop revoked it first or the job is prefetched."""
_FOLLOWS: Final = 16
PREFETCHED: Final = USED | _FOLLOWS
"""The flags of a job that does not hold its key yet (`prefetch.py`), alone or with PENDING or UNTOUCHED."""
GAVE: Final = 32
"""With USED: a run of the job has ended, and passed its key to a prefetched job."""
KEYLESS: Final = 64
"""With USED and UNTOUCHED: the job waits for a node that defines it, and has given up its keys meanwhile."""
_PROMOTED: Final = 128
"""With PREFETCHED and PENDING: the leader has given the job its keys. That is no new permit, as a run may have one."""
AWAITS_RATE: Final = PREFETCHED | PENDING | UNTOUCHED | _PROMOTED
"""The flags of a job that holds its keys, and is sent to a node shortly before its rates allow its start."""
AGAIN_S: Final = 1.0
"""Delay of a job flagged ASKS. Unless the leader returns it to its wait list meanwhile, it is deferred again."""
PAUSE_MIN_S: Final = 0.05
"""Minimum delay of a job that asks to run again, so that the leader can give its keys to others."""


class Start(Enum):
    """A node's action for an admitted job."""

    NOW = "it starts"
    TAKE = "it starts if the node can take its permit"
    ASK = "it must be readmitted"
    FOLLOW = "it waits on the node for its key"


def start_of(flags: int, *, once: bool) -> Start:
    """Return a node's action for a job with these flags.

    An at_most_once job that arrives again has never started, so its permit is valid unless a stop revoked it. Any
    other job that was prefetched under a rate must also own its permit (`KeySpec.permit_owner`).
    """
    if is_prefetched(flags):
        return Start.FOLLOW
    if is_promoted(flags):
        return Start.NOW
    if flags & USED:
        return Start.NOW if once and not flags & UNTOUCHED else Start.ASK
    return Start.TAKE if flags & PENDING and not once else Start.NOW


def without_permit(flags: int) -> int:
    """Return the flags with the permit revoked: the job may neither start nor wait on its node."""
    return flags & ~_FOLLOWS | USED


def is_prefetched(flags: int) -> bool:
    """Return whether an admitted job still waits for a key."""
    return flags & ~(PENDING | UNTOUCHED) == PREFETCHED


def is_promoted(flags: int) -> bool:
    """Return whether a job that was prefetched under a rate has its keys from the leader. It may await a time."""
    return flags & ~UNTOUCHED == PREFETCHED | PENDING | _PROMOTED


def promoted(flags: int) -> int:
    """Return a prefetched job's flags once the leader has given it its keys."""
    return flags | _PROMOTED if flags & PENDING else FREE


def taken_over(flags: int) -> int:
    """Return a job's flags once it has taken over its keys. If one was stopped meanwhile, it can't start again."""
    if flags & PENDING:
        return without_permit(flags) & ~ASKS
    return FREE if is_prefetched(flags) else flags & ~ASKS


def is_permit_taken(flags: int, spec: KeySpec) -> bool:
    """Return whether a job that is not running may have started since its admission."""
    return bool(spec.permit_owner) or flags & (USED | UNTOUCHED) == USED


def without_late_promotion(flags: int, spec: KeySpec) -> int:
    """Return a delayed job's flags as its node left them, if the leader's promotion has overwritten those.

    Unless it is at_most_once, a promoted job whose permit has no owner has not started.
    """
    if is_promoted(flags) and spec.may_wait and not spec.permit_owner:
        return flags | ASKS | UNTOUCHED
    return flags


def keys_awaited(spec: KeySpec) -> tuple[str, ...]:
    """Return the keys that a prefetched job waits for."""
    return spec.awaited_keys or spec.keys


def keys_in_use(flags: int, spec: KeySpec) -> tuple[str, ...]:
    """Return the keys against whose concurrency limits an admitted job counts."""
    if is_prefetched(flags):
        return tuple(key for key in spec.keys if key not in keys_awaited(spec))
    return () if flags & (GAVE | KEYLESS) else spec.keys
