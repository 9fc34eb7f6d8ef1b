"""Jobs that a running job adds to its workflow: their step names, and deduplication across attempts.

A step in a plan never grows, as the leader leaves existing steps unchanged. Jobs added to a step form a new step whose
name starts with the original's. Whatever depends on the adding job also depends on everything that it adds. So a job
may extend a step only if all of that step's dependents also depend on the job.
"""

from __future__ import annotations

from collections import Counter
from hashlib import blake2s
from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidArgument
from callboard.core.workflows.plan import JOBS_EVER_MAX, MORE, STEP_NAME_MAX, STEPS_MAX, Stage, ahead, stages

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.records import NewJob
    from callboard.core.workflows.plan import FlowPlan, StepPlan

DIGEST_BYTES: Final = 6
"""The size of the digest stored for each added job."""
_SPARE: Final = 100
"""Steps kept in reserve, because jobs add steps concurrently and a plan with too many can't be decoded."""


def extension_name(name: str, by: str, before: int, jobs: Sequence[NewJob]) -> str:
    """Return the deterministic name of a step that extends another.

    Args:
        name: The name of the step to extend.
        by: The id of the adding job.
        before: The number that this job has added to the step before. Results are sorted by it.
        jobs: The jobs to add.

    Raises:
        InvalidArgument: The name is too long for that.
    """
    digest = blake2s(b"".join([by.encode(), digests_of(jobs)]), digest_size=4).hexdigest()
    found = f"{name}{MORE}{before:05}{digest}"
    if len(found) > STEP_NAME_MAX:
        raise InvalidArgument(
            f"a running job can add jobs to steps whose names have up to "
            f"{STEP_NAME_MAX - len(found) + len(name)} characters, not to {name!r}"
        )
    return found


def more_of(plan: FlowPlan, name: str) -> list[StepPlan]:
    """Return the steps that extend this one, in the order of their results."""
    return sorted((step for step in plan.steps if step.name.startswith(name + MORE)), key=lambda step: step.name)


def all_results(plan: FlowPlan, name: str, results: Callable[[str], Mapping[int, bytes]]) -> dict[int, bytes]:
    """Return a step's results by position, followed by those of the jobs added to it.

    Args:
        plan: The workflow's plan.
        name: The step's name.
        results: Returns the results of a single step, given its name.
    """
    found, step = dict(results(name)), plan.step(name)
    position = 0 if step is None else len(step.jobs)
    for more in more_of(plan, name):
        returned = results(more.name)
        found.update((position + at, returned.get(at, b"")) for at in range(len(more.jobs)))
        position += len(more.jobs)
    if position and (step is None or step.many):
        found.setdefault(position - 1, b"")  # so that the list has its length, whichever jobs failed
    return found


def digest_of(job: NewJob) -> bytes:
    """Return a digest of a job's name and arguments, by which a later attempt recognises it."""
    return blake2s(job.name.encode() + b"\0" + job.body, digest_size=DIGEST_BYTES).digest()


def digests_of(jobs: Iterable[NewJob]) -> bytes:
    """Concatenate the jobs' digests."""
    return b"".join(map(digest_of, jobs))


def digests_in(data: bytes) -> Counter[bytes]:
    """Count the digests in the output of `digests_of`."""
    return Counter(data[at : at + DIGEST_BYTES] for at in range(0, len(data), DIGEST_BYTES))


def not_yet_added(jobs: Iterable[NewJob], added: Counter[bytes]) -> list[NewJob]:
    """Return the jobs that no earlier attempt added. Each match is deducted from `added`, so duplicates count."""
    new: list[NewJob] = []
    for job in jobs:
        if added[digest := digest_of(job)] > 0:
            added[digest] -= 1
        else:
            new.append(job)
    return new


def check_room(plan: FlowPlan, steps: int, jobs: int) -> None:
    """Refuse what would make a workflow too large. Raises InvalidArgument."""
    if len(plan.steps) + steps > STEPS_MAX - _SPARE:
        raise InvalidArgument(
            f"the workflow has {len(plan.steps):,} steps, and running jobs may add to it until it "
            f"has {STEPS_MAX - _SPARE:,}; each call of add() makes one: give it many jobs at once"
        )
    if (total := sum(len(step.jobs) for step in plan.steps)) + jobs > JOBS_EVER_MAX:
        raise InvalidArgument(
            f"the workflow has {total:,} jobs, and {jobs:,} more don't fit: it may have "
            f"{JOBS_EVER_MAX:,}; give jobs workflows of their own, by job.run(name, workflow)"
        )


def check_extension(plan: FlowPlan, first: FlowPlan, by: str, name: str) -> None:
    """Reject an addition to a step if the step's dependencies or dependents would ignore it.

    Args:
        plan: The current plan.
        first: The plan as it was pushed.
        by: The step of the adding job.
        name: The step to extend.

    Raises:
        InvalidArgument: It is too late, or too early; says what to do.
    """
    step = plan.step(name)
    if step is None or not step.many:
        raise InvalidArgument(
            f"the workflow has a step {name!r} already, and no list of jobs in it: give this one another name"
        )
    before = ahead(plan, [by])
    declared = first.step(name)
    for one in first.steps if declared is not None else ():
        if name in one.after and by not in ahead(plan, [one.name]) - {one.name}:
            raise InvalidArgument(
                f"step {one.name!r} waits for {name!r} and not for {by!r}, whose job adds to it: it "
                f"may begin, or have begun, without what is added; give it after={by!r}, too"
            )
    found = stages(plan)
    for other in () if declared is None else declared.after:
        if other not in before and found.get(other) is not Stage.DONE:
            raise InvalidArgument(
                f"step {name!r} waits for {other!r}, and what a running job adds begins at once: "
                f"give it a name of its own, or add it in a job of {other!r}"
            )
