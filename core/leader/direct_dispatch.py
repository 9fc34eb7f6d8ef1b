"""Direct dispatch: the push of a single job applies the waiting leader's rules (`core/leader/dispatch_rules.py`).

The store writes that job as running, with a token of the rule's epoch, and notifies its node in the same operation.
That saves a disk sync and the leader's round. A rule holds only while its leader waits, so whatever ends the wait
ends it too. The store checks the other conditions at each push, as for any plan: `core/ports/store.py` lists them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.leader.failure_detector import SUSPECT_SHARE
from callboard.core.records import UniqueUntil
from callboard.core.storage.ids import FLOW_NAME, MEMBER, is_member, split_id
from callboard.core.storage.placement import ready_at_once

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import Change
    from callboard.core.records import NewJob, SessionId

GIVEN: Final = "given-"
"""Prefix of the notification topics for directly dispatched jobs."""
BODY_MAX_BYTES: Final = 4_096
"""Maximum body size, as the job travels in the notification. Larger ones take the usual path, which counts bytes."""
_WITH_ROOT: Final = 2


def may_dispatch(jobs: Sequence[NewJob]) -> bool:
    """Return whether the last job of a push may be dispatched directly.

    That is a single job, or a workflow's only job, which is ready and frees no unique key when it starts.
    """
    if len(jobs) == 1:
        alone = not is_member(jobs[0].id) and split_id(jobs[0].id) is None  # so it never shares an assigned range
    else:
        alone = len(jobs) == _WITH_ROOT and jobs[0].name == FLOW_NAME and jobs[1].id.startswith(jobs[0].id + MEMBER)
    if not alone:
        return False
    job = jobs[-1]
    frees = job.unique is not None and job.unique_until is UniqueUntil.STARTED
    return not frees and ready_at_once(job) and len(job.body) <= BODY_MAX_BYTES


def may_dispatch_child(changes: Sequence[Change]) -> bool:
    """Return whether a key-value write pushes just a running job's child, which may be dispatched directly."""
    pushes = [change for change in changes if change.jobs or change.feed_items]
    return len(pushes) == 1 and pushes[0].run is not None and not pushes[0].feed_items and may_dispatch(pushes[0].jobs)


def dispatch_topic(session: SessionId, pool: str) -> str:
    """Return the notification topic for jobs dispatched directly to a pool."""
    return f"{GIVEN}{session}-{pool}"


def beats(silent_ms: int, ttl_ms: float) -> bool:
    """Return whether a node's last heartbeat is recent enough for direct dispatch, which no leader monitors."""
    return 0 <= silent_ms < SUSPECT_SHARE * ttl_ms
