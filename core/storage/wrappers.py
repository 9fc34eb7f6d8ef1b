"""Wrappers: the workflow's own job that each child of `job.run` has beside its real ones. People never pushed it.

Lists and counts for people leave wrappers out. The store's own decisions, such as retention and bounds, count them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.storage.ids import CHILD, FLOW_NAME

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.records import QueueCounts

SCAN_MAX: Final = 10_000
"""Wrappers are looked for among this many waiting workflows, and this many of the newest failed jobs."""


def is_wrapper(job_id: str, name: str) -> bool:
    """Return True for the own job of a child's workflow."""
    return name == FLOW_NAME and job_id.startswith(CHILD)


def without_wrappers(
    counts: Iterable[QueueCounts],
    waiting: Mapping[str, int],
    failed: Mapping[str, int],
) -> tuple[QueueCounts, ...]:
    """Move each queue's waiting and failed wrappers out of its `delayed` and `failed`, into fields of their own."""
    found = (
        one._replace(waiting_wrappers=waiting.get(one.queue, 0), failed_wrappers=failed.get(one.queue, 0))
        for one in counts
    )
    return tuple(
        one._replace(delayed=one.delayed - one.waiting_wrappers, failed=one.failed - one.failed_wrappers)
        for one in found
    )
