"""When a program's concurrent pushes share a write, and its waits for results a read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import NewJob, PushReceipt
from callboard.core.storage.ids import FLOW_NAME, MEMBER

if TYPE_CHECKING:
    from collections.abc import Sequence

DIRECT_MAX: Final = 8
"""So many concurrent pushes are faster each on its own connection. A server syncs their commits together."""
DIRECT_MAX_SQLITE: Final = 2
GROUP_MAX: Final = 250
SHARED_MAX_BYTES: Final = 32 << 10
OVERLAP_S: Final = 0.005
OVERLAP_MAX_S: Final = 0.5
BUSY_S: Final = 0.1
"""After calls have shared work, further ones are expected for this long."""
BUSY_WAITS: Final = 3
"""With so many other waits, a shared poll costs less than a notification for each."""
POLL_MIN_S: Final = 0.005
POLL_MAX_S: Final = 0.25
POLL_AGE_SHARE: Final = 1 / 8
QUIET_S: Final = 1.0
"""When no polled job has ended for this long, waits of this age subscribe instead."""
POLLED_MAX_S: Final = 10.0
"""The age at which a wait subscribes in any case."""


def direct_max(store_name: str) -> int:
    """Return the number of concurrent pushes beyond which they share writes."""
    return DIRECT_MAX_SQLITE if store_name == "sqlite" else DIRECT_MAX


def may_share(job: NewJob, *, exact: bool) -> bool:
    """Return whether a job may be written with those of other callers. With `exact`, a duplicate fails that write."""
    return (
        type(job) is NewJob
        and not job.replaces
        and job.on_duplicate != "raise"  # a shared write does not say whose id was taken
        and len(job.body) <= SHARED_MAX_BYTES
        and job.name != FLOW_NAME
        and MEMBER not in job.id
        and not (exact and job.unique is not None)
    )


def next_write_s(begun_s: Sequence[float]) -> float:
    """Return the time at which a write begins beside those that began at these times, and have not ended."""
    return max(begun_s) + min(OVERLAP_S * (1 << min(len(begun_s) - 1, 16)), OVERLAP_MAX_S)


def split_receipt(jobs: Sequence[NewJob], receipt: PushReceipt) -> list[PushReceipt]:
    """Return a receipt for each job. A store does not say which ids it knew, so then no job counts as new."""
    kept_ids = [job.id == stored_id for job, stored_id in zip(jobs, receipt.ids, strict=True)]
    are_new = sum(kept_ids) == receipt.new
    return [
        PushReceipt((stored_id,), int(are_new and kept_id), receipt.notified)
        for stored_id, kept_id in zip(receipt.ids, kept_ids, strict=True)
    ]


def poll_pause_s(age_s: float) -> float:
    """Return the longest time until the next poll for a wait of this age."""
    return min(max(POLL_MIN_S, age_s * POLL_AGE_SHARE), POLL_MAX_S)
