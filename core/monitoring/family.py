"""Parent and child jobs as people see them: a child's progress, and the remedy for a failure among them."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.durable.child_failures import read_failure
from callboard.core.storage.ids import FLOW_NAME

if TYPE_CHECKING:
    from callboard.core.records import JobRecord


@dataclass(frozen=True, slots=True)
class ChildView:
    """A job or workflow that a job has started with `job.run` or `job.wait_first`.

    Attributes:
        id: The id for `queue.cancel`, `queue.result` and `queue.steps`. A single job runs as a workflow of one step.
        name: The name that the parent gave it; `NAME/KEY` for a choice of `wait_first`.
        state: As `JobView.state`, or `gone` if it was pruned, purged or forgotten before the parent took a result. A
            workflow is `waiting` while its steps run.
        jobs: The number of its jobs in all steps. Like `done` and `failed`, it is 0 once the child is pruned.
        done: The number of its jobs that completed.
        failed: The number of its jobs that failed or were cancelled.
        job_id: The id of its job if it has only one, else None.
        progress: That job's last progress report, as `JobView.progress`.
    """

    id: str
    name: str
    state: str
    jobs: int = 0
    done: int = 0
    failed: int = 0
    job_id: str | None = None
    progress: tuple[float | None, str] | None = None


class Remedy(NamedTuple):
    """The way to recover a failed job.

    Attributes:
        retry: The job to retry: the topmost parent that has failed with it, else the job itself.
        compensated: A job whose compensations have begun, so that no retry helps: itself, or a parent or child.
        undo: The workflow that runs those compensations; empty if its id is encrypted.
        cause: The child or step whose own failure has made this job fail.
        successor: The job that has replaced it.
        is_refused: Nothing is undone until it is cancelled.
        held_key: The serial key whose later jobs wait for it.
    """

    retry: JobRecord
    compensated: str = ""
    undo: str = ""
    cause: str = ""
    successor: str = ""
    is_refused: bool = False
    held_key: str = ""


def repeats_failure(job: JobRecord) -> bool:
    """Return True if a failed job has no error of its own, only that of a child or step."""
    return job.name == FLOW_NAME or read_failure(job).is_passed_on


def describe_progress(child: ChildView, *, with_message: bool = False) -> str:
    """Return how far a child is, such as `12 of 80 jobs done`; empty if that is not known."""
    if child.jobs > 1:
        failed = f", {child.failed:,} did not complete" if child.failed else ""
        return f"{child.done:,} of {child.jobs:,} jobs done{failed}"
    fraction, message = child.progress or (None, "")
    percent = "" if fraction is None else f"{fraction:.0%}"
    return f"{percent} {message if with_message else ''}".strip()


def describe_remedy(job_id: str, remedy: Remedy, *, hints: bool = True) -> str:
    """Return the advice for a failed job. Without `hints`, a command appears only if it is the whole advice."""
    if remedy.is_refused:
        retry = f"fix or roll back the code, and `callboard failed retry {shlex.quote(remedy.retry.id)}` goes on"
        if remedy.successor:
            retry = f"job {remedy.successor} has replaced it"
        return f"it was refused, so nothing is undone yet: {retry}; `callboard cancel {shlex.quote(job_id)}` undoes it"
    if remedy.successor:
        begun = ", and compensations have begun" if remedy.compensated else ""
        return f"job {remedy.successor} has replaced it{begun}"
    if remedy.compensated:
        whose = "its compensations" if remedy.compensated == job_id else f"compensations of job {remedy.compensated}"
        shows = f"; `callboard job {shlex.quote(remedy.undo)}` shows them" if hints and remedy.undo else ""
        return f"no retry helps, as {whose} have begun: push a new job{shows}"
    command = f"`callboard failed retry {remedy.retry.id}`"
    if remedy.retry.id != job_id:
        return f"job {remedy.retry.id} failed with it" + (f"; {command} retries both" if hints else "")
    cause = f", and job {remedy.cause}, which failed first" if remedy.cause else ""
    return f"{command} makes it ready again{cause}"
