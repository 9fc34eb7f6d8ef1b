"""The backlogs under keys, serial keys and tenants with which a job shares its queue's free slots."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.limits.wait_reason import HoldReason
from callboard.core.monitoring.waits import key_waits
from callboard.core.ports.operators import WAITING_MAX
from callboard.core.storage.key_lists import SERIAL, TENANT
from callboard.core.storage.wait_lists import span_of

if TYPE_CHECKING:
    from callboard.core.ports import JobStore

_KEYS_MAX: Final = 3
_JOBS_MIN: Final = 2
"""A single waiting job is no backlog, and may be the one that is asked about."""


def competing_backlogs(store: JobStore, queue: str) -> tuple[str, ...]:
    """Describe a queue's largest backlogs, such as `990 jobs under key import:*`. Raises StoreUnavailable."""
    waits = key_waits(store)
    found = [
        f"{group.jobs:,}{' or more' if waits.at_least else ''} jobs under key {group.name}"
        for group in waits.crowds
        if group.jobs >= _JOBS_MIN
        and waits.keys.why(group.name) is HoldReason.LIMIT
        and any(job.queue == queue for wait_list, _ in group.wait_lists for job in waits.heads[wait_list])
    ][:_KEYS_MAX]
    for prefix, kind in (SERIAL, "with serial keys"), (f"{TENANT}{queue} ", "of tenants"):
        counts = store.count_span(*span_of(prefix), WAITING_MAX)
        is_cut = sum(one.jobs for one in counts) >= WAITING_MAX
        jobs = sum(one.jobs for one in counts if one.queue == queue)
        if jobs >= _JOBS_MIN:
            found.append(f"{jobs:,}{' or more' if is_cut else ''} jobs {kind}")
    return tuple(found)
