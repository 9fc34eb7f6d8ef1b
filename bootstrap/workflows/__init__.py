"""Workflow definitions: steps and their dependencies, chains, fan-out and fan-in."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from callboard.core.checks import did_you_mean, from_now, name_of, several
from callboard.core.definitions.definition import BoundJob
from callboard.core.definitions.inputs import StepResult
from callboard.core.definitions.options import OPTIONS
from callboard.core.durable.approvals import prompt_of
from callboard.core.durable.steps import step_name
from callboard.core.errors import InvalidArgument
from callboard.core.job import Job
from callboard.core.snapshots import as_yielded
from callboard.core.storage.ids import EVENT_NAME
from callboard.core.workflows.event_job import event_job
from callboard.core.workflows.plan import JOBS_MAX, STEP_NAME_MAX, STEPS_MAX
from callboard.queue import bound_job
from callboard.workflows.push import FlowPush
from callboard.workflows.steps import AddedStep, columns_of, may_fail_of, renamed, taken_by

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from datetime import timedelta

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.records import NewJob
    from callboard.core.workflows.plan import StepPlan

ALL: Final = "*"
"""As `after`: all steps that were added before."""
_NOT_OF_STEPS: Final = tuple(option.name for option in OPTIONS.values() if option.workflow == "whole")


class Workflow:
    """A graph of jobs in which each step starts when the steps that it depends on are done.

    Push it like a job. Its id works with `queue.result`, `queue.cancel`, `queue.failed` and `callboard job`. It is done
    when all its steps are, and its result is that of its last step without `always`.

    Args:
        name: A display name of up to 200 letters, digits and `_.:@/+-`. Defaults to "workflow".

    Raises:
        InvalidArgument: The name is invalid.

    Example:
        >>> flow = (callboard.Workflow("sum-of-squares")
        ...         .add("squares", [square.bind(3), square.bind(4)])
        ...         .add("sum", total.bind(callboard.result("squares"))))
        >>> flow_id = queue.push(flow)
        >>> report = callboard.testing.drain(queue)  # in production, nodes run the jobs
        >>> queue.result(flow_id)
        25
    """

    def __init__(self, name: str = "workflow") -> None:
        self.name = name_of(name, "a workflow's name")
        self._steps: dict[str, AddedStep] = {}
        self._taken: set[str] = set()  # steps whose results others use: stored even with result_ttl=0
        self._groups: dict[str, tuple[str, ...]] = {}  # the steps of each nested workflow; the last has the result
        self._empty: set[str] = set()  # empty nested workflows: their names resolve to their dependencies
        self._earlier: dict[str, tuple[AddedStep, ...]] = {}  # see `following`

    def add(
        self,
        name: str,
        jobs: Job | BoundJob | Workflow | Iterable[Job | BoundJob | Workflow],
        *,
        after: str | Iterable[str] = (),
        always: bool = False,
        may_fail: float = 0,
        **options: Any,
    ) -> Workflow:
        """Add a step: one job, several parallel jobs, or another workflow.

        Args:
            name: The step's name, unique in the workflow: up to 100 letters, digits and `_.:@/+-`.
            jobs: `function.bind(...)` or a `Job` instance; a list of those, or of chains of equal length; or a
                `Workflow`, whose steps are named `name/...`. Arguments may contain `callboard.result("other")`, also
                within lists and dicts.
            after: Steps to wait for, besides those whose results it uses. "*" means all steps added so far.
            always: Start even if those steps failed or were cancelled. Their results are then None.
            may_fail: The jobs or chains that may fail without failing the step: a number, a fraction such as 0.01, or
                True for all. Their results are None. Defaults to 0.
            **options: Options for each job, as for `Queue.push`, except `unique`, `id` and `eta`. `delay` and
                `expires` count from when the step may start.

        Returns:
            This workflow, so that calls can be chained.

        Raises:
            InvalidArgument: The name is taken, a dependency is unknown, or the workflow would exceed 1,000 steps or
                10,000 jobs in lists.
        """
        self._check_name(name)
        for one in _NOT_OF_STEPS:
            if options.get(one) is not None:
                raise InvalidArgument(
                    f"a step takes no {one}=; the workflow does: queue.push(flow, {one}=...)"
                    if OPTIONS[one].kind != "instant"
                    else f"a step takes no {one}=; use delay="
                )
        many, given = _as_list(jobs)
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
        """Store these steps' results even if a job has `result_ttl=0`, so they can be read while the workflow runs.

        Args:
            steps: The steps' names.
        """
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
            raise InvalidArgument(
                f"a workflow has up to {JOBS_MAX:,} jobs in its lists; for more, let each job run a "
                "workflow of its own: callboard.current_job().run(name, workflow)"
            )
        self._steps[step.name] = step

    def _add_flow(self, like: AddedStep, other: Workflow) -> None:
        """Add another workflow's steps, with prefixed names."""
        if like.always or like.may_fail:
            raise InvalidArgument(
                f"{'always' if like.always else 'may_fail'}= is for single steps, not for a workflow in another one"
            )
        names = {one: f"{like.name}/{one}" for one in (*other._steps, *other._groups)}
        for step in other._steps.values():
            self._add(
                replace(
                    step,
                    name=names[step.name],
                    jobs=[renamed(job, names.__getitem__) for job in step.jobs],
                    after=tuple(names[one] for one in step.after) or like.after,
                    options={**like.options, **step.options},
                )
            )
        self._taken.update(names[one] for one in other._taken)
        self._empty.update((names[one] for one in other._empty), () if other._steps else (like.name,))
        for group, steps in other._groups.items():
            self._groups[names[group]] = tuple(names[one] for one in steps) or like.after
        self._groups[like.name] = tuple(names[one] for one in other._steps) or like.after

    def _add_chains(self, like: AddedStep, given: Sequence[Any]) -> None:
        """Add parallel chains, each of which advances independently."""
        if like.always:
            raise InvalidArgument("always= is for single steps, not for a list of chains")
        chains = [one if isinstance(one, Workflow) else chain(bound_job(one)) for one in given]
        columns = columns_of(like.name, [list(one._steps.values()) for one in chains])  # noqa: SLF001 - same class
        for column in columns:
            self._add(
                replace(
                    column,
                    after=column.after or like.after,
                    options={**like.options, **column.options},
                    may_fail=like.may_fail,
                )
            )
        self._groups[like.name] = tuple(column.name for column in columns)
        self._taken.update(one for column in columns for job in column.jobs for one in taken_by(job))

    def has(self, name: str) -> bool:
        """Return True if a step or nested workflow has this name.

        Args:
            name: The name to look up.
        """
        return name in self._steps or name in self._groups

    def following(self, name: str) -> Workflow:
        """Return an empty workflow whose steps may depend on this one's. Internal.

        A running job uses it to add one step at a time, so the earlier steps' job counts are not final.

        Args:
            name: The name of the step that will be added.
        """
        flow = Workflow(self.name)
        own = {
            one: tuple(replace(step, jobs=()) for step in self._resolve(one))
            for one in (*self._steps, *self._groups)
            if one not in self._empty
        }
        flow._earlier = {one: steps for one, steps in {**self._earlier, **own}.items() if one != name}
        return flow

    def _last(self) -> str:
        """Return the name of the previous step, which `result()` without a name refers to."""
        found = next((name for name in reversed(self._steps) if not self._steps[name].always), None)
        if found is None:
            raise InvalidArgument("result() is what the step before returns, and there is none: name a step")
        return found

    def _resolve(self, name: str) -> Sequence[AddedStep]:
        """Resolve a name to its steps."""
        if self.has(name):
            return [
                step
                for one in self._groups.get(name, (name,))
                for step in ([self._steps[one]] if one in self._steps else self._earlier[one])
            ]
        if name not in self._earlier:
            raise InvalidArgument(
                f"the workflow has no step {name!r}{did_you_mean(name, self._steps)}; a step can "
                "only wait for those that were added before, and in a running job by that job"
            )
        return self._earlier[name]

    def _named(self, names: str | Iterable[str]) -> tuple[str, ...]:
        """Resolve the value of `after` to step names."""
        if names == ALL:
            earlier = (step.name for some in self._earlier.values() for step in some)
            return tuple(dict.fromkeys([*earlier, *self._steps]))
        given = [names] if isinstance(names, str) else several(names, "after")
        return tuple(dict.fromkeys(step.name for name in given for step in self._resolve(name)))

    def _source(self, name: str) -> AddedStep:
        """Resolve a name to the step that provides its result."""
        if name in self._empty:
            raise InvalidArgument(
                f"{name!r} is a workflow without steps, and has no result; an empty list of jobs "
                "has one, the empty list"
            )
        steps = self._resolve(name or self._last())
        return next((step for step in reversed(steps) if not step.always), steps[-1])

    # For the push

    @property
    def definitions(self) -> list[JobDefinition]:
        """The definition of each job in the workflow."""
        return [job.definition for job in self.bound_jobs()]

    def bound_jobs(self) -> list[BoundJob]:
        """Return each job in the workflow, with its arguments. Internal."""
        return [job for step in self._steps.values() for job in step.jobs]

    def plan(self, *, waits: bool = False) -> list[StepPlan]:
        """Return the step plans for the leader. Internal.

        Args:
            waits: Start no step until the leader has seen the plans.
        """
        return FlowPush(self._steps.values(), "", {}).plan(waits=waits)

    def jobs(self, flow_id: str, queue: str, given: Mapping[str, Any]) -> list[NewJob]:
        """Build the records that a push writes: the root job, then all others. Internal.

        Args:
            flow_id: The workflow's id.
            queue: The queue for jobs that name none.
            given: The push's options, after `due_in`.

        Raises:
            InvalidArgument: An option does not apply to workflows, or an argument can't be serialised.
        """
        push = FlowPush(self._steps.values(), queue, given)
        return [push.root(flow_id, self.name), *push.jobs(flow_id, self._taken, self._source)]


def _as_list(jobs: object) -> tuple[bool, list[Any]]:
    """Return whether `jobs` is a collection, and the jobs as a list. `bound_job` validates them later."""
    if isinstance(jobs, Iterable) and not isinstance(jobs, (Job, BoundJob)):
        return True, list(as_yielded(jobs))  # pyright: ignore[reportUnknownArgumentType]  # items of any type
    return False, [jobs]


def result(step: str = "") -> Any:
    """Return a placeholder for a step's result, to use in the arguments of a later job in the workflow.

    That job waits for the step. If the step has a list of jobs, it gets the list of their results.

    Args:
        step: The step's name. Defaults to the previous step, not counting those with `always`.

    Example:
        >>> flow = callboard.chain(square.bind(3), square.bind(callboard.result()))
    """
    return StepResult(step)


def event(
    name: str,
    timeout: float | timedelta | None = None,
    default: Any = None,
    *,
    question: str | None = None,
    details: dict[str, Any] | None = None,
) -> BoundJob:
    """Return a workflow step that waits for `queue.send(flow_id, name, value)`. The value is its result.

    The step is a job that runs briefly before and after the wait, so a node must serve its queue.

    Args:
        name: The event's name.
        timeout: Seconds or a timedelta from the step's start. By default it waits indefinitely.
        default: The step's result after a timeout, as plain data.
        question: As for `JobContext.receive`: it makes the wait an approval.
        details: Likewise.

    Raises:
        InvalidArgument: The name, the timeout or the question is invalid.

    Example:
        >>> flow_id = queue.push(callboard.chain(callboard.event("paid"), send_receipt.bind(17)))
        >>> queue.send(flow_id, "paid")
        True
    """
    timeout_s = None if timeout is None else from_now(timeout, f"the timeout of event {name!r}")
    return event_job().bind((step_name(name), timeout_s, default, *(prompt_of(question, details) or ())), {})


def chain(*jobs: Job | BoundJob | Workflow | Iterable[Job | BoundJob | Workflow]) -> Workflow:
    """Return a workflow whose jobs run one after another. Raises as `Workflow.add`.

    Args:
        *jobs: Jobs or workflows, or one list of them. A list among other arguments is a step of parallel jobs. In a
            job's arguments, `result()` is the previous step's result.

    Example:
        >>> flow_id = queue.push(callboard.chain(square.bind(3), square.bind(callboard.result())))
        >>> report = callboard.testing.drain(queue)  # in production, nodes run the jobs
        >>> queue.result(flow_id)
        81
    """
    flow = Workflow("chain")
    before = ""
    for one in _as_list(jobs[0])[1] if len(jobs) == 1 else jobs:
        name = _free_name(flow, one)
        flow.add(name, one, after=before or ())
        before = name
    return flow


def group(jobs: Iterable[Job | BoundJob | Workflow], *, may_fail: float = 0) -> Workflow:
    """Return a workflow whose jobs run in parallel (fan-out). Its result is the list of their results.

    Args:
        jobs: Up to 10,000 jobs, singly or in chains of equal length.
        may_fail: The number or fraction of them that may fail, as for `Workflow.add`. Defaults to 0.

    Raises:
        InvalidArgument: As for `Workflow.add`.

    Example:
        >>> flow_id = queue.push(callboard.group(square.bind(number) for number in (1, 2, 3)))
        >>> report = callboard.testing.drain(queue)  # in production, nodes run the jobs
        >>> queue.result(flow_id)
        [1, 4, 9]
    """
    return Workflow("group").add("jobs", jobs, may_fail=may_fail)


def chord(jobs: Iterable[Job | BoundJob | Workflow], callback: Job | BoundJob, *, may_fail: float = 0) -> Workflow:
    """Return a workflow that runs jobs in parallel and then one callback (fan-out and fan-in).

    Args:
        jobs: Jobs or chains, as for `group`.
        callback: The job to run once they are done. In its arguments, `result()` is the list of their results.
        may_fail: The number or fraction of `jobs` that may fail, as for `Workflow.add`. Defaults to 0.

    Raises:
        InvalidArgument: As for `Workflow.add`.

    Example:
        >>> flow_id = queue.push(callboard.chord([square.bind(3), square.bind(4)], total.bind(callboard.result())))
        >>> report = callboard.testing.drain(queue)  # in production, nodes run the jobs
        >>> queue.result(flow_id)
        25
    """
    flow = Workflow("chord").add("jobs", jobs, may_fail=may_fail)
    return flow.add(_free_name(flow, callback), callback, after="jobs")


def _free_name(flow: Workflow, jobs: object) -> str:
    """Derive an unused step name from the job's name."""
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
