"""Workflows as programs write them: steps, what each waits for, and what it takes of those before it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from callboard.core.body import body_packer, carried
from callboard.core.checks import did_you_mean, from_now, name_of, several
from callboard.core.defining.definition import BoundJob
from callboard.core.defining.options import parse_options
from callboard.core.errors import InvalidArgument
from callboard.core.job import Job
from callboard.core.records import RESULT_TTL_S
from callboard.core.running.steps import step_name
from callboard.core.storing.ids import FLOW_NAME, LONE, MEMBER, id_in_step
from callboard.core.workflows.eventjob import event_job
from callboard.core.workflows.flowplan import JOBS_MAX, STEP_NAME_MAX, STEPS_MAX, At, StepPlan
from callboard.core.workflows.flows import pack_body
from callboard.core.workflows.inputs import StepResult
from callboard.pushes.pushing import JobTemplate
from callboard.queue import bound_job, template_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from datetime import timedelta

    from callboard.core.defining.definition import JobDefinition
    from callboard.core.records import NewJob

ALL: Final = "*"
"""As `after`: all steps that were added before."""
_NOT_OF_STEPS: Final = ("unique", "id", "eta", "at")
_OF_FLOW: Final = ("unique", "expires", "id", "queue", "priority", "headers", "tags", "result_ttl")
"""Options that a push of a workflow takes. Its jobs get queue, priority and headers, too, unless their steps say."""
_OF_ALL: Final = ("queue", "priority", "headers")


class _Step:
    """One that was added."""

    def __init__(self, name: str, jobs: Sequence[BoundJob], *, many: bool, always: bool,
                 options: Mapping[str, Any]) -> None:
        self.name = name
        self.jobs = jobs
        self.many = many
        self.always = always
        self.options = options
        self.after: tuple[str, ...] = ()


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
        self._steps: dict[str, _Step] = {}
        self._taken: set[str] = set()  # steps whose results others take: they are kept, whatever their jobs say
        self._groups: dict[str, tuple[str, ...]] = {}  # of workflows in this one, their steps; the last has the result

    def add(self, name: str, jobs: Job | BoundJob | Workflow | Iterable[Job | BoundJob], *,
            after: str | Iterable[str] = (), always: bool = False, **options: Any) -> Workflow:
        """Add a step: one job, any number of them, or another workflow.

        Args:
            name: of the step, unique in the workflow; up to 100 letters, digits and `_.:@/+-`.
            jobs: `function.bind(...)` or a Job instance; a list of them; or a Workflow, whose steps are named
                `name/...`. An argument may be `callboard.result("other")`: what that step returned, a list if it has a
                list of jobs.
            after: the steps that it waits for, beside those whose results it takes; "*": all that were added before.
            always: it begins also when they failed or were cancelled. Their results are None then.
            options: of each of its jobs, those of `queue.push` but unique, id, eta and at.

        Returns:
            The workflow.

        Raises:
            InvalidArgument: Raised when the name is taken, a step that is named is none, or there are too many: 1,000
                steps, 10,000 jobs.
        """
        self._check_name(name)
        for one in _NOT_OF_STEPS:
            if options.get(one) is not None:
                raise InvalidArgument(f"a step takes no {one}=; the workflow does: queue.push(flow, {one}=...)"
                                      if one in _OF_FLOW else f"a step takes no {one}=; use delay=")
        before = self._named(after)
        if isinstance(jobs, Workflow):
            self._add_flow(name, jobs, before, always=always, options=options)
            return self
        many, given = _several(jobs)
        bound = [_renamed(bound_job(job), lambda name: name or self._last()) for job in given]
        step = _Step(name, bound, many=many, always=always, options=options)
        taken = [one.step for job in bound for one in job.arguments.values() if isinstance(one, StepResult)]
        step.after = tuple(dict.fromkeys([*before, *self._named(taken)]))
        self._add(step)
        self.take(taken)
        return self

    def take(self, steps: Iterable[str]) -> None:
        """Keep what these steps return, also where a job says `result_ttl=0`: somebody reads it while this runs."""
        self._taken.update(self._source(name).name for name in steps)

    def _check_name(self, name: str) -> None:
        if len(name_of(name, "a step's name")) > STEP_NAME_MAX:
            raise InvalidArgument(f"a step's name has up to {STEP_NAME_MAX} characters, not {len(name)}")
        if self.has(name):
            raise InvalidArgument(f"the workflow has a step {name!r} already")

    def _add(self, step: _Step) -> None:
        if len(self._steps) >= STEPS_MAX:
            raise InvalidArgument(f"a workflow has up to {STEPS_MAX:,} steps")
        if sum(len(one.jobs) for one in self._steps.values()) + len(step.jobs) > JOBS_MAX:
            raise InvalidArgument(f"a workflow has up to {JOBS_MAX:,} jobs; let a job do more, or add some while it "
                                  "runs")
        self._steps[step.name] = step

    def _add_flow(self, name: str, other: Workflow, before: tuple[str, ...], *, always: bool,
                  options: Mapping[str, Any]) -> None:
        """The other one's steps, under names of their own."""
        if always:
            raise InvalidArgument("always= is for single steps, not for a workflow in another one")
        names = {one: f"{name}/{one}" for one in (*other._steps, *other._groups)}
        for step in other._steps.values():
            self._check_name(names[step.name])
            jobs = [_renamed(job, names.__getitem__) for job in step.jobs]
            new = _Step(names[step.name], jobs, many=step.many, always=step.always, options={**options, **step.options})
            new.after = (*(names[one] for one in step.after), *(() if step.after else before))
            self._add(new)
        self._taken.update(names[one] for one in other._taken)
        for group, steps in other._groups.items():
            self._groups[names[group]] = tuple(names[one] for one in steps)
        self._groups[name] = tuple(names[one] for one in other._steps)

    def has(self, name: str) -> bool:
        """Whether a step has this name."""
        return name in self._steps or name in self._groups

    def _last(self) -> str:
        """The step before: what `result()` without a name means."""
        found = [name for name, step in self._steps.items() if not step.always]
        if not found:
            raise InvalidArgument("result() is what the step before returns, and there is none: name a step")
        return found[-1]

    def _named(self, names: str | Iterable[str]) -> tuple[str, ...]:
        """The steps that these names stand for."""
        if names == ALL:
            return tuple(self._steps)
        found: list[str] = []
        for name in [names] if isinstance(names, str) else several(names, "after"):
            if name not in self._steps and name not in self._groups:
                raise InvalidArgument(f"the workflow has no step {name!r}{did_you_mean(name, self._steps)}; a step can "
                                      "only wait for those that were added before")
            found += self._groups.get(name, (name,))
        return tuple(dict.fromkeys(found))

    def _source(self, name: str) -> _Step:
        """The step whose result a name stands for."""
        name = name or self._last()
        steps = [self._steps[one] for one in self._groups.get(name, (name,))]
        return next((step for step in reversed(steps) if not step.always), steps[-1])

    # For the push

    @property
    def definitions(self) -> list[JobDefinition]:
        """Of its jobs, one for each."""
        return [job.definition for step in self._steps.values() for job in step.jobs]

    def plan(self, *, waits: bool = False) -> list[StepPlan]:
        """The steps for the leader; waits: none begins before that has heard of them."""
        return [_plan(step, waits=waits) for step in self._steps.values()]

    def jobs(self, flow_id: str, queue: str, given: Mapping[str, Any]) -> list[NewJob]:
        """What a push writes: the workflow's own job, and behind it all others.

        Args:
            flow_id: the workflow's.
            queue: where jobs wait that name no queue.
            given: the push's options.

        Raises:
            InvalidArgument: Raised when an option is none of a workflow's, or an argument is no plain data.
        """
        for name, value in given.items():
            if value is not None and name not in _OF_FLOW:
                raise InvalidArgument(f"a workflow takes no {name}=; it takes {', '.join(_OF_FLOW)}, and its steps "
                                      "take the others: flow.add(..., delay=...)")
        shared = {name: given[name] for name in _OF_ALL if given.get(name) is not None}
        jobs = [job for step in self._steps.values() for job in self._jobs_of(step, flow_id, queue, shared)]
        return [self._root(flow_id, queue, given), *jobs]

    def _root(self, flow_id: str, queue: str, given: Mapping[str, Any]) -> NewJob:
        """The workflow's own job, which waits for all others."""
        options = parse_options({name: value for name, value in given.items() if name != "id"})
        body = pack_body(self.plan(), self.name, carried(options))
        template = JobTemplate(FLOW_NAME, options, queue, has_failed_hook=False)
        return replace(template.job(flow_id, body), delay_s=0.0, waits=True)

    def _jobs_of(self, step: _Step, flow_id: str, queue: str, shared: Mapping[str, Any]) -> Iterator[NewJob]:
        given = {**shared, **step.options}
        templates: dict[int, JobTemplate] = {}  # by identity, as for push_many
        packer = body_packer()
        step_id = f"{flow_id}{MEMBER}{step.name}"
        for place, job in enumerate(step.jobs):
            definition = job.definition
            template = templates.get(id(definition))
            if template is None:
                template = templates[id(definition)] = template_of(definition, given, queue)
            plain, inputs = _apart(job)
            if inputs:
                sources = {name: self._input(flow_id, one) for name, one in inputs.items()}
                new = template.job("", template.body(plain, packer, {"r": sources}))
            else:
                new = template.job("", template.body(plain, packer))
            if new.unique is not None:
                raise InvalidArgument(f"job {definition.name!r} is unique by its own settings, and no job of a workflow"
                                      " can be: it would leave a step without it; push the workflow with unique=")
            kept_s = new.result_ttl_s or (RESULT_TTL_S if step.name in self._taken else 0.0)
            waits = bool(step.after) or new.gate is not None
            yield replace(new, id=id_in_step(step_id, place if step.many else LONE), result_ttl_s=kept_s, waits=waits,
                          delay_s=0.0 if waits else new.delay_s)

    def _input(self, flow_id: str, of: StepResult) -> list[object]:
        source = self._source(of.step)
        return [f"{flow_id}{MEMBER}{source.name}", source.many, len(source.jobs)]


def _several(jobs: object) -> tuple[bool, Iterable[object]]:
    """Whether it is a list of jobs, and the jobs; `bound_job` says what else is wrong."""
    if isinstance(jobs, Iterable) and not isinstance(jobs, (Job, BoundJob)):
        return True, jobs  # pyright: ignore[reportUnknownVariableType]  # of whatever
    return False, [jobs]


def _plan(step: _Step, *, waits: bool = False) -> StepPlan:
    """The step for the leader; waits: it begins when that has heard of it."""
    definitions = {job.definition.name: job.definition for job in step.jobs}.values()
    templates = [template_of(one, step.options, "") for one in definitions]
    gated = any(template.gated for template in templates)  # it is let in once its step has begun
    first = At.WAITS if waits or gated or step.after else At.OPEN
    return StepPlan(step.name, step.after, step.always, step.many, max((one.delay_s for one in templates), default=0.0),
                    bytearray([first]) * len(step.jobs))


def _apart(job: BoundJob) -> tuple[BoundJob, dict[str, StepResult]]:
    """The job with its own arguments, and those that steps return."""
    inputs = {name: value for name, value in job.arguments.items() if isinstance(value, StepResult)}
    if not inputs:
        return job, inputs
    if not inputs.keys().isdisjoint(list(job.arguments)[: job.by_place]):
        raise InvalidArgument(f"job {job.definition.name!r}: give result() by the argument's name")
    plain = {name: value for name, value in job.arguments.items() if name not in inputs}
    return replace(job, arguments=plain, first=None), inputs


def _renamed(job: BoundJob, new: Callable[[str], str]) -> BoundJob:
    """The job with the results of steps whose names are others now."""
    if not any(isinstance(value, StepResult) for value in job.arguments.values()):
        return job
    return replace(job, arguments={name: StepResult(new(value.step)) if isinstance(value, StepResult) else value
                                   for name, value in job.arguments.items()})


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


def chain(*jobs: Job | BoundJob | Workflow | Iterable[Job | BoundJob]) -> Workflow:
    """A workflow whose jobs run one after the other. `result()` is what the one before returned."""
    flow = Workflow("chain")
    before = ""
    for one in jobs:
        name = _free_name(flow, one)
        flow.add(name, one, after=before or ())
        before = name
    return flow


def group(jobs: Iterable[Job | BoundJob]) -> Workflow:
    """A workflow whose jobs run side by side. Its result is the list of theirs."""
    return Workflow("group").add("jobs", jobs)


def chord(jobs: Iterable[Job | BoundJob], callback: Job | BoundJob) -> Workflow:
    """A workflow whose jobs run side by side, and then the callback, once; `result()` is the list of their results."""
    flow = Workflow("chord").add("jobs", jobs)
    return flow.add(_free_name(flow, callback), callback, after="jobs")


def _free_name(flow: Workflow, jobs: object) -> str:
    """A name for a step, by its job."""
    name = "jobs" if isinstance(jobs, Iterable) else flow.name
    if isinstance(jobs, Workflow):
        name = jobs.name
    elif isinstance(jobs, (Job, BoundJob)):
        name = bound_job(jobs).definition.plain_name[: STEP_NAME_MAX - 10]
    names = (name, *(f"{name}-{number}" for number in range(2, STEPS_MAX + 2)))
    return next(one for one in names if not flow.has(one))
