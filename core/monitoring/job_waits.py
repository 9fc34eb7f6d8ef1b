"""How long one job has waited: from the time at which a run was due to its start."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable.sleepers import due_ms_of
from callboard.core.leader.holds import was_held
from callboard.core.leader.unroutable import is_unroutable
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import JobState
from callboard.core.storage.history import INTERRUPTIONS, may_have_run
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_lists import asked_ms_of, key_of_list, serial_of_list, tenant_of_list
from callboard.core.storage.wait_lists import ADMIT_LATER, FOR_ADMISSION, FOR_JOBS
from callboard.core.text.printable import span

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import JobRecord, RunRecord, Token

_SHORT_MS: Final = 500


class RunWait(NamedTuple):
    """The wait before one run, on the store's clock.

    Attributes:
        due_ms: None if the stored run lacks it.
        started_ms: The run's end, if it was too short for its start to be stored.
    """

    token: Token
    due_ms: int | None
    started_ms: int

    @property
    def waited_ms(self) -> int | None:
        """The length of the wait, if it is known."""
        return None if self.due_ms is None else max(0, self.started_ms - self.due_ms)


def is_unstarted(job: JobRecord) -> bool:
    """Return whether a job waits on a node. The store counts it as running once the node has fetched it."""
    return job.state is JobState.ASSIGNED or (job.state is JobState.RUNNING and job.started_ms is None)


def attempts_begun(job: JobRecord) -> int:
    """Return a job's attempts, with the one that runs or sleeps. The store counts each at its end."""
    ends = [run.end for run in job.history if run.end not in INTERRUPTIONS]
    runs_hook = ends[-1:] == [Event.FAIL_TO_HOOK.value]
    is_running = job.state is JobState.RUNNING and job.started_ms is not None and not runs_hook
    return job.attempts + (is_running or (job.state in LIVE and ends[-1:] == [Event.SLEEP.value]))


def describe_duration(taken_ms: int | None, started_ms: int | None, until_ms: int) -> str:
    """Format a run's duration.

    A start is stored up to 100 ms late, or never if the run ends first. So a short run gets an upper bound: the time
    since its node fetched it, unless it has waited there.
    """
    if started_ms is None:
        return "brief"
    if until_ms - started_ms >= _SHORT_MS:
        return span(until_ms - started_ms)
    return f"≤ {until_ms - taken_ms} ms" if taken_ms and 0 < until_ms - taken_ms < 2 * _SHORT_MS else "brief"


def run_waits(job: JobRecord) -> list[RunWait]:
    """Return the wait of each retained run, oldest first. A job that a node hands back unstarted goes on waiting."""
    found = [
        RunWait(
            run.token, _after_runs(job.history[:at], run.due_ms) if run.due_ms else None, run.started_ms or run.ended_ms
        )
        for at, run in enumerate(job.history)
        if run.assigned_ms and may_have_run([run])
    ]
    started_ms = job.started_ms or (job.finished_ms if job.state is JobState.COMPLETED else None)
    if job.token is not None and started_ms and all(run.token != job.token for run in job.history):
        found.append(RunWait(job.token, _after_runs(job.history, job.due_ms or job.pushed_ms), started_ms))
    return found


def describe_waits(job: JobRecord) -> str:
    """List the wait before each run, or return "" if none is known."""
    waits_ms = [one.waited_ms for one in run_waits(job)]
    if all(one is None for one in waits_ms):
        return ""
    return ", then ".join("an unknown time" if one is None else span(one) for one in waits_ms)


def waiting_since_ms(job: JobRecord, now_ms: int) -> int | None:
    """Return since when a job waits to start; None if it runs, has ended, is not due or waits for other jobs."""
    if job.state is JobState.WAITING and job.list_name.startswith(FOR_ADMISSION):
        due_ms: int | None = job.position if job.list_name == ADMIT_LATER else asked_ms_of(job.position) or job.due_ms
    elif job.state is JobState.DELAYED and not is_unroutable(job.list_name):
        due_ms = due_ms_of(job)
    elif job.state in {JobState.DELAYED, JobState.READY} or is_unstarted(job):
        due_ms = job.due_ms
    else:
        return None
    return None if due_ms is None or due_ms > now_ms else _after_runs(job.history, max(due_ms, job.pushed_ms))


def describe_wait_list(job: JobRecord, now_ms: int) -> str:
    """Return what a delayed or waiting job that is not asleep waits for, as far as its own record tells."""
    wait_list = job.list_name
    causes = (
        (was_held(job), f"the release of the held {job.name} jobs"),
        (is_unroutable(wait_list), f"a node that knows {job.name}"),
        (wait_list.startswith(FOR_JOBS), "its steps" if job.name == FLOW_NAME else "other steps"),
        (key := key_of_list(wait_list), f"the limit of {key}"),
        (serial := serial_of_list(wait_list), f"earlier jobs of {serial}"),
        (tenant := tenant_of_list(wait_list), f"the turn of tenant {tenant}"),
        (job.state is JobState.DELAYED or (wait_list == ADMIT_LATER and job.position > now_ms), "its due time"),
    )
    return next((text for applies, text in causes if applies), "a limit, or its turn")


def _after_runs(earlier: Sequence[RunRecord], due_ms: int) -> int:
    """Exclude earlier runs from a wait: a job that was lost or interrupted keeps its due time."""
    return max([due_ms, *(run.ended_ms for run in earlier if may_have_run([run]))])
