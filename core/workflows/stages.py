"""How far the steps of a plan are: which may begin, and which never will."""

from __future__ import annotations

from collections import Counter
from enum import Enum
from typing import TYPE_CHECKING, Final

from callboard.core.workflows.flowplan import At

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from callboard.core.workflows.flowplan import FlowPlan, StepPlan

BEGUN: Final = (At.OPEN, At.DONE, At.FAILED, At.STOPS, At.AGAIN)


class Stage(Enum):
    """How far a step is."""

    WAITS = "waits"  # for steps before it
    BEGINS = "begins"
    OPEN = "open"
    DONE = "done"
    FAILED = "failed"
    BLOCKED = "blocked"  # a step before it failed


OVER: Final = frozenset({Stage.DONE, Stage.FAILED, Stage.BLOCKED})


def stages(plan: FlowPlan) -> dict[str, Stage]:
    """How far each step is, in their order."""
    found: dict[str, Stage] = {}
    lenient = tolerated(plan)
    for step in plan.steps:
        found[step.name] = stage_of(plan, step, found, lenient)
    return found


def stage_of(plan: FlowPlan, step: StepPlan, found: Mapping[str, Stage], lenient: Collection[str]) -> Stage:
    """How far one step is; found: those before it; lenient: what `tolerated` gave."""
    if step.count(At.OPEN, At.STOPS, At.AGAIN):
        return Stage.OPEN
    if step.anew:
        return Stage.WAITS
    free, over = is_free(step, found), OVER.issuperset(found[name] for name in step.after)
    if step.jobs and At.WAITS not in step.jobs:
        if step.count(At.DONE) == len(step.jobs) or (free and step.name in lenient):
            return Stage.DONE
        return Stage.FAILED if over else Stage.WAITS  # it was cancelled, and a step before it still runs
    if not free and next(turns(plan, step, found), None) is None:
        return Stage.BLOCKED if over else Stage.WAITS
    return Stage.DONE if not step.jobs else Stage.OPEN if step.count(*BEGUN) else Stage.BEGINS


def is_free(step: StepPlan, found: Mapping[str, Stage]) -> bool:
    """Whether the steps before it let all of it begin."""
    before = {found[name] for name in step.after}
    return before <= (OVER if step.always else {Stage.DONE})


def turns(plan: FlowPlan, step: StepPlan, found: Mapping[str, Stage]) -> Iterator[int]:
    """The jobs of a column that wait though the one before each is done, and all that this has added."""
    before = plan.step(step.after[0]) if step.each else None
    if before is not None and not before.anew and all(found[name] is Stage.DONE for name in step.after[1:]):
        yield from (place for place in step.places(At.WAITS) if before.jobs[place] == At.DONE)


def tolerated(plan: FlowPlan) -> set[str]:
    """The steps of which no more jobs failed than may. What was added to a step counts with it."""
    if not any(step.may_fail for step in plan.steps):
        return set()
    jobs, bad = Counter[str](), Counter[str]()
    for step in plan.steps:
        jobs[step.family] += len(step.jobs)
        bad[step.family] += step.count(At.FAILED, At.NEVER)
    found: set[str] = set()
    for step in plan.steps:
        may_fail = (plan.step(step.family) or step).may_fail or step.may_fail
        failed = bad[step.family] if isinstance(may_fail, int) else bad[step.family] / max(1, jobs[step.family])
        if may_fail and failed <= may_fail:
            found.add(step.name)
    return found


def behind(plan: FlowPlan, names: Iterable[str]) -> list[StepPlan]:
    """These steps, and all that wait for them, however far behind."""
    found = set(names)
    for step in plan.steps:  # none waits for a later one
        if not found.isdisjoint(step.after):
            found.add(step.name)
    return [step for step in plan.steps if step.name in found]


def ahead(plan: FlowPlan, names: Iterable[str]) -> set[str]:
    """These steps, and all that they wait for, however far before."""
    found = set(names)
    for step in reversed(plan.steps):
        if step.name in found:
            found.update(step.after)
    return found
