"""Wait lists. Each waiting job has a position in exactly one list, whose name says what it waits for.

| list | state | waits for | position |
|---|---|---|---|
| `QUEUE` | ready | a slot | its rank |
| `/alone QUEUE` | ready | a node that holds nothing else | its rank |
| `/later` | delayed | its time | when it is due |
| `/shelf QUEUE NAME MARK` | delayed | a node that knows it, or the end of a hold | its push |
| `/wait gate …` | waiting | its keys, or its tenant's turn: `core/storage/key_lists.py` | priority, then time |
| `/wait job flow QUEUE` | waiting | its steps: it is a workflow's own job | its push |
| `/wait job step QUEUE` | waiting | the steps before it; a fork, its history | its push |

Queue names have no spaces and never start with `/`. The kind comes first in a name, so all lists of one kind or state
form one index range. Jobs with equal positions keep their push order.
"""

from __future__ import annotations

from typing import Final

from callboard.core.records import JobRecord, JobState
from callboard.core.storage.ids import is_member

ALONE: Final = "/alone "
LATER: Final = "/later"
UNROUTABLE: Final = "/shelf "
WAITING: Final = "/wait "
FOR_ADMISSION: Final = "/wait gate "
FOR_JOBS: Final = "/wait job "
FLOW: Final = "/wait job flow "
STEP: Final = "/wait job step "
ADMIT_LATER: Final = "/wait gate later"
"""The list of jobs that will request admission later. The position is the time from which they may.

Stores keep them as waiting, and users see them as delayed.
"""


def span_of(prefix: str) -> tuple[str, str]:
    """Return the half-open range of list names with this prefix, which must end with a space."""
    return prefix, prefix[:-1] + "!"


SPANS: Final = {JobState.DELAYED: (LATER, WAITING), JobState.WAITING: span_of(WAITING)}
"""The name ranges of the two states whose lists mix jobs of all queues."""


def is_unfinished_fork(job: JobRecord) -> bool:
    """Return True for a fork that waits for its history. No other job outside a workflow is in such a list."""
    return job.list_name.startswith(STEP) and not is_member(job.id)


def shown_state(job: JobRecord) -> JobState:
    """Return a job's state as users see it. One that waits for a time is delayed, also with keys or a tenant."""
    return JobState.DELAYED if job.list_name == ADMIT_LATER else job.state


def state_in(wait_list: str) -> JobState:
    """Return the state of the jobs in a list."""
    if not wait_list.startswith("/") or wait_list.startswith(ALONE):
        return JobState.READY
    return JobState.WAITING if wait_list.startswith(WAITING) else JobState.DELAYED
