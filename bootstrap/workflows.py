"""Workflows as programs write them: steps, what each waits for, and what it takes of those before it."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from callboard.core.checks import did_you_mean, from_now, name_of, several
from callboard.core.defining.definition import BoundJob
from callboard.core.defining.snapshots import as_yielded
from callboard.core.errors import InvalidArgument
from callboard.core.job import Job
from callboard.core.running.steps import step_name
from callboard.core.storing.ids import EVENT_NAME
from callboard.core.workflows.eventjob import event_job
from callboard.core.workflows.flowplan import JOBS_MAX, STEP_NAME_MAX, STEPS_MAX
from callboard.core.workflows.inputs import StepResult
from callboard.flowpush import OF_FLOW, FlowPush
from callboard.flowsteps import AddedStep, columns_of, may_fail_of, renamed, taken_by
from callboard.queue import bound_job

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import timedelta

    from callboard.core.defining.definition import JobDefinition
    from callboard.core.records import NewJob
    from callboard.core.workflows.flowplan import StepPlan

ALL: Final = "*"
"""As `after`: all steps that were added before."""
_NOT_OF_STEPS: Final = ("unique", "id", "eta", "at")


class Workflow:
    """Jobs that belong together: each step begins when those that it waits for are done.

    Push it as a job: `queue.push(flow)` gives its id, which `queue.result`, `cancel`, `callboard job` and the failed
    list take. It is done when all its steps are.

    Args:
        name: what people see of it; up to 200 letters, digits and `_.:@/+-`.
    """

    def __init__(self, name: str = "workflow") -> None:
        """No steps yet."""
        self.name = name_of(name, "a workflow's name")
        self._steps: dict[str, AddedStep] = {}
        self._taken: set[str] = set()  # steps whose results others take: they are kept, whatever their jobs say
        self._groups: dict[str, tuple[str, ...]] = {}  # of workflows in this one, their steps; the last has the result
        self._hollow: set[str] = set()  # such workflows without steps: they stand for what they wait for
        self._earlier: dict[str, tuple[AddedStep, ...]] = {}  # see `following`

    def add(self, name: str, jobs: Job | BoundJob | Workflow | Iterable[Job | BoundJob | Workflow], *,
            after: str | Iterable[str] = (), always: bool = False, may_fail: float = 0, **options: Any) -> Workflow:
        """Add a step: one job, any number of them, or another workflow.

        Args:
            name: of the step, unique in the workflow; up to 100 letters, digits and `_.:@/+-`.
            jobs: `function.bind(...)` or a Job instance; a list of them, or of chains of one length; or a Workflow,
                whose steps are named `name/...`. An argument may be `callboard.result("other")`, or hold it in lists
                and dicts: what that step returned, a list if it has a list of jobs.
            after: the steps that it waits for, beside those whose results it takes; "*": all that were added before.
            always: it begins also when they failed or were cancelled. Their results are None then.
            may_fail: so many of its jobs or chains may fail, or this part of them (0.01), or with True all: the step
                is done all the same, and their results are None.
            options: of each of its jobs, those of `queue.push` but unique, id, eta and at. `delay` and `expires` count
                from when the step may begin.

        Returns:
            The workflow.

        Raises:
            InvalidArgument: Raised when the name is taken, a step that is named is none, or there are too many: 1,000
                steps, 10,000 jobs in lists.
        """
        self._check_name(name)
        for one in _NOT_OF_STEPS:
            if options.get(one) is not None:
                raise InvalidArgument(f"a step takes no {one}=; the workflow does: queue.push(flow, {one}=...)"
                                      if one in OF_FLOW else f"a step takes no {one}=; use delay=")
        many, given = _several(jobs)
        like = AddedStep(name, (), self._named(after), options, many, always, may_fail=may_fail_of(may_fail))
        if isinstance(jobs, Workflow):
            self._add_flow(like, jobs)
        elif any(isinstance(one, Workflow) for one in given):
            self._add_chains(like, given)
        else:
            bound = [renamed(bound_job(job), lambda name: name or self._last()) for job in given]
            taken = list(dict.fromkeys(one for job in bound for one in taken_by(job)))
            after_all = tuple(dict.fromkeys([*like.after, *self._named(taken)]))
            self.take(taken)
            self._add(replace(like, jobs=bound, after=after_all))
        return self

    def take(self, steps: Iterable[str]) -> None:
        """Keep what these steps return, also where a job says `result_ttl=0`: somebody reads it while this runs."""
        self._taken.update(self._source(name).name for name in steps)

    def _check_name(self, name: str) -> None:
        if len(name_of(name, "a step's name")) > STEP_NAME_MAX:
            raise InvalidArgument(f"a step's name has up to {STEP_NAME_MAX} characters, not {len(name)}")
        if self.has(name):
            raise InvalidArgument(f"the workflow has a step {name!r} already")

    def _add(self, step: AddedStep) -> None:
        self._check_name(step.name)
        if len(self._steps) >= STEPS_MAX:
            raise InvalidArgument(f"a workflow has up to {STEPS_MAX:,} steps")
        if step.many and sum(len(one.jobs) for one in (*self._steps.values(), step) if one.many) > JOBS_MAX:
            raise InvalidArgument(f"a workflow has up to {JOBS_MAX:,} jobs in its lists; for more, let each job run a "
                                  "workflow of its own: callboard.current_job().run(name, workflow)")
        self._steps[step.name] = step

    def _add_flow(self, like: AddedStep, other: Workflow) -> None:
        """The other one's steps, under names of their own."""
        if like.always or like.may_fail:
            raise InvalidArgument(f"{'always' if like.always else 'may_fail'}= is for single steps, not for a workflow "
                                  "in another one")
        names = {one: f"{like.name}/{one}" for one in (*other._steps, *other._groups)}
        for step in other._steps.values():
            self._add(replace(step, name=names[step.name], jobs=[renamed(job, names.__getitem__) for job in step.jobs],
                              after=tuple(names[one] for one in step.after) or like.after,
                              options={**like.options, **step.options}))
        self._taken.update(names[one] for one in other._taken)
        self._hollow.update((names[one] for one in other._hollow), () if other._steps else (like.name,))
        for group, steps in other._groups.items():
            self._groups[names[group]] = tuple(names[one] for one in steps) or like.after
        self._groups[like.name] = tuple(names[one] for one in other._steps) or like.after

    def _add_chains(self, like: AddedStep, given: Sequence[Any]) -> None:
        """Side by side: each goes on when its own job is done."""
        if like.always:
            raise InvalidArgument("always= is for single steps, not for a list of chains")
        chains = [one if isinstance(one, Workflow) else chain(bound_job(one)) for one in given]
        columns = columns_of(like.name, [list(one._steps.values()) for one in chains])  # noqa: SLF001 - of this class
        for column in columns:
            self._add(replace(column, after=column.after or like.after, options={**like.options, **column.options},
                              may_fail=like.may_fail))
        self._groups[like.name] = tuple(column.name for column in columns)
        self._taken.update(one for column in columns for job in column.jobs for one in taken_by(job))

    def has(self, name: str) -> bool:
        """Whether a step has this name."""
        return name in self._steps or name in self._groups

    def following(self, name: str) -> Workflow:
        """A workflow without steps for one of this name, which may wait for those of this one and take their results.

        For a running job, which adds one step at a time. How many jobs the earlier ones have is not settled yet.
        """
        flow = Workflow(self.name)
        own = {one: tuple(replace(step, jobs=()) for step in self._behind(one))
               for one in (*self._steps, *self._groups) if one not in self._hollow}
        flow._earlier = {one: steps for one, steps in {**self._earlier, **own}.items() if one != name}
        return flow

    def _last(self) -> str:
        """The step before: what `result()` without a name means."""
        found = next((name for name in reversed(self._steps) if not self._steps[name].always), None)
        if found is None:
            raise InvalidArgument("result() is what the step before returns, and there is none: name a step")
        return found

    def _behind(self, name: str) -> Sequence[AddedStep]:
        """The steps that a name stands for."""
        if self.has(name):
            return [step for one in self._groups.get(name, (name,))
                    for step in ([self._steps[one]] if one in self._steps else self._earlier[one])]
        if name not in self._earlier:
            raise InvalidArgument(f"the workflow has no step {name!r}{did_you_mean(name, self._steps)}; a step can "
                                  "only wait for those that were added before, and in a running job by that job")
        return self._earlier[name]

    def _named(self, names: str | Iterable[str]) -> tuple[str, ...]:
        """The steps that these names stand for."""
        if names == ALL:
            earlier = (step.name for some in self._earlier.values() for step in some)
            return tuple(dict.fromkeys([*earlier, *self._steps]))
        given = [names] if isinstance(names, str) else several(names, "after")
        return tuple(dict.fromkeys(step.name for name in given for step in self._behind(name)))

    def _source(self, name: str) -> AddedStep:
        """The step whose result a name stands for."""
        if name in self._hollow:
            raise InvalidArgument(f"{name!r} is a workflow without steps, and has no result; an empty list of jobs "
                                  "has one, the empty list")
        steps = self._behind(name or self._last())
        return next((step for step in reversed(steps) if not step.always), steps[-1])

    # For the push

    @property
    def definitions(self) -> list[JobDefinition]:
        """Of its jobs, one for each."""
        return [job.definition for step in self._steps.values() for job in step.jobs]

    def plan(self, *, waits: bool = False) -> list[StepPlan]:
        """The steps for the leader; waits: none begins before that has heard of them."""
        return FlowPush(self._steps.values(), "", {}).plan(waits=waits)

    def jobs(self, flow_id: str, queue: str, given: Mapping[str, Any]) -> list[NewJob]:
        """What a push writes: the workflow's own job, and behind it all others.

        Args:
            flow_id: the workflow's.
            queue: where jobs wait that name no queue.
            given: the push's options, after `due_in`.

        Raises:
            InvalidArgument: Raised when an option is none of a workflow's, or an argument is no plain data.
        """
        push = FlowPush(self._steps.values(), queue, given)
        return [push.root(flow_id, self.name), *push.jobs(flow_id, self._taken, self._source)]


def _several(jobs: object) -> tuple[bool, list[Any]]:
    """Whether it is a list of jobs, and the jobs; `bound_job` says what else is wrong."""
    if isinstance(jobs, Iterable) and not isinstance(jobs, (Job, BoundJob)):
        return True, list(as_yielded(jobs))  # pyright: ignore[reportUnknownArgumentType]  # of whatever
    return False, [jobs]


def result(step: str = "") -> Any:
    """Stands, among the arguments of a workflow's job, for what a step returns; a list if that has a list of jobs.

    Args:
        step: its name; "": the step that was added before.
    """
    return StepResult(step)


def event(name: str, timeout: float | timedelta | None = None, default: Any = None) -> BoundJob:
    """A step that waits for what `queue.send(flow_id, name, value)` sends. That value is its result.

    It is a job that runs for two moments: a node has to serve its queue.

    Args:
        name: of the event.
        timeout: seconds or timedelta from when the step begins; None waits for as long as it takes.
        default: its result once that time is over; plain data.

    Raises:
        InvalidArgument: Raised when the name or the timeout is none.
    """
    timeout_s = None if timeout is None else from_now(timeout, f"the timeout of event {name!r}")
    return event_job().bind((step_name(name), timeout_s, default), {})


def chain(*jobs: Job | BoundJob | Workflow | Iterable[Job | BoundJob | Workflow]) -> Workflow:
    """A workflow whose jobs run one after the other. `result()` is what the one before returned.

    They may be given as one list. A list among other jobs is a step whose jobs run side by side.
    """
    flow = Workflow("chain")
    before = ""
    for one in _several(jobs[0])[1] if len(jobs) == 1 else jobs:
        name = _free_name(flow, one)
        flow.add(name, one, after=before or ())
        before = name
    return flow


def group(jobs: Iterable[Job | BoundJob | Workflow], *, may_fail: float = 0) -> Workflow:
    """A workflow whose jobs, or chains, run side by side. Its result is the list of theirs; see `Workflow.add`."""
    return Workflow("group").add("jobs", jobs, may_fail=may_fail)


def chord(jobs: Iterable[Job | BoundJob | Workflow], callback: Job | BoundJob, *, may_fail: float = 0) -> Workflow:
    """As `group`, and then the callback, once; `result()` is the list of their results."""
    flow = Workflow("chord").add("jobs", jobs, may_fail=may_fail)
    return flow.add(_free_name(flow, callback), callback, after="jobs")


def _free_name(flow: Workflow, jobs: object) -> str:
    """A name for a step, by its job."""
    name = "jobs" if isinstance(jobs, Iterable) else flow.name
    if isinstance(jobs, Workflow):
        name = jobs.name
    elif isinstance(jobs, (Job, BoundJob)):
        name = _name_of_job(bound_job(jobs))[: STEP_NAME_MAX - 10]
    found, number = name, 1
    while flow.has(found):
        number += 1
        found = f"{name}-{number}"
    return found


def _name_of_job(job: BoundJob) -> str:
    if job.definition.name == EVENT_NAME:
        with suppress(InvalidArgument):  # an event's name may have any characters
            return name_of(job.arguments["name"], "a step's name")
    return job.definition.plain_name
