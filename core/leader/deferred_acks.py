"""Completions that start no job stay in the change feed for a moment, to share the leader's next write.

To the store that is only a slower leader, so no rule depends on it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import JobState
from callboard.core.storage.change_feed import LIMITED

if TYPE_CHECKING:
    from collections.abc import Container

    from callboard.core.records import FlowChanges

DEFER_MS: Final = 100
ITEMS_MAX: Final = 4
"""The most items that wait. Each round reads them again."""


def may_defer(found: FlowChanges, concluded: Container[str]) -> bool:
    """Return whether there is nothing to do but for completions of admitted jobs, and of `concluded` workflows."""
    due_ms = [*(call.position for call in found.calls), *([] if found.saga_ms is None else [found.saga_ms])]
    return (0 < len(found.feed) <= ITEMS_MAX and not found.more and not found.due_checks
            and all(at_ms >= found.now_ms + DEFER_MS for at_ms in due_ms)
            and all(one.state is JobState.COMPLETED and (one.job_id.startswith(LIMITED) or one.job_id in concluded)
                    for one in found.feed))
