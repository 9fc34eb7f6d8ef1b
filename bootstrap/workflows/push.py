"""The records that a workflow's push writes: the root job with the plan, and the jobs of its steps."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from callboard.core.body import body_packer, carried
from callboard.core.definitions.inputs import INPUTS, Input, Source, StepResult, pack_inputs
from callboard.core.definitions.options import OPTIONS, WORKFLOW_OPTIONS, has_patterns, parse_options
from callboard.core.definitions.overrides import refuse_placeholders
from callboard.core.errors import InvalidArgument
from callboard.core.execution.result import encode_result
from callboard.core.records import RESULT_TTL_S
from callboard.core.storage.ids import FLOW_NAME, MEMBER, SINGLE, id_in_step
from callboard.core.storage.key_spec import keys_of, limit_option, merge_costs, pack_key_spec, unpack_key_spec
from callboard.core.workflows.kinds import DEFAULT_NAMES
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_body
from callboard.pushes.job_template import JobTemplate, refuse_on_duplicate
from callboard.queue import template_of
from callboard.workflows.steps import results_in, with_results

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

    from callboard.core.definitions.definition import BoundJob
    from callboard.core.records import NewJob
    from callboard.workflows.steps import AddedStep

_INHERITED: Final = tuple(option.name for option in OPTIONS.values() if option.workflow == "inherited")
"""Options that a workflow's jobs inherit, unless their steps set them."""


class FlowPush:
    """A builder of the records for one push of workflow steps."""

    def __init__(self, steps: Collection[AddedStep], queue: str, given: Mapping[str, Any]) -> None:
        """Validate the workflow's options. `queue` is for jobs that name none. Raises InvalidArgument."""
        for name, value in given.items():
            if value is not None and name not in WORKFLOW_OPTIONS:
                raise InvalidArgument(
                    f"a workflow takes no {name}=; it takes {', '.join(WORKFLOW_OPTIONS)}, and its "
                    "steps take the others: flow.add(..., timeout=...)"
                )
        self._steps = steps
        self._queue = queue
        self._options = options = parse_options({name: value for name, value in given.items() if name != "id"})
        if has_patterns(options):
            arguments = [job.arguments for step in steps for job in step.jobs]
            refuse_placeholders(options, {name for one in arguments for name in one}, "a workflow's push", arguments)
        self._shared = {name: given[name] for name in _INHERITED if given.get(name) is not None}
        self._delay_s = options.delay_s or 0.0
        if options.expires_s is not None and self._delay_s >= options.expires_s:
            raise InvalidArgument(
                f"the workflow would expire ({options.expires_s:g} s) before it may start (delay {self._delay_s:g} s)"
            )
        self._first: set[str] = set()  # steps that no job precedes
        empty: set[str] = set()
        for step in steps:
            if empty.issuperset(step.after):
                (self._first if step.jobs else empty).add(step.name)

    def plan(self, *, waits: bool = False) -> list[StepPlan]:
        """Return the step plans for the leader. With `waits`, no step starts until the leader has seen them."""
        return [self._plan(step, waits=waits) for step in self._steps]

    def _plan(self, step: AddedStep, *, waits: bool) -> StepPlan:
        definitions = {
            (job.definition.name, id(job.definition.overrides)): job.definition for job in step.jobs
        }.values()
        templates = [template_of(one, {**self._shared, **step.options}, "") for one in definitions]
        limited = bool(self._options.limit) or any(one.limited for one in templates)  # admitted once its step begins
        first = At.WAITS if waits or limited or step.after else At.OPEN
        delay_s = max((one.delay_s for one in templates), default=0.0)
        has_own_delay = any(one.own_options.delay_s is not None for one in definitions)
        if first is At.WAITS and has_own_delay and any(one.delay_s != delay_s for one in templates):
            raise InvalidArgument(
                f"the jobs of step {step.name!r} start together, so they can't have different delays: "
                "add a step for each delay"
            )
        start_s = self._start_s(step) if first is At.WAITS else 0.0
        return StepPlan(
            step.name,
            step.after,
            step.always,
            step.many,
            delay_s,
            bytearray([first]) * len(step.jobs),
            step.each,
            step.may_fail,
            start_s,
            eta_ms=self._eta_ms(delay_s) if start_s else None,
        )

    def _eta_ms(self, delay_s: float) -> int | None:
        """Return when a first step with this delay of its own is due, if the workflow has an eta."""
        eta_ms = self._options.eta_ms
        return None if eta_ms is None else eta_ms + round(delay_s * 1000)

    def _start_s(self, step: AddedStep) -> float:
        """Return the seconds by which the workflow's own delay postpones the step."""
        return self._delay_s if step.name in self._first else 0.0

    def root(self, flow_id: str, name: str) -> NewJob:
        """Build the root job, which waits for all others. Its body carries tenant and limit for jobs added later."""
        body = pack_body(self.plan(), name, carried(self._options))
        owner, *aliases = self._key_owners(name)
        own = replace(self._options, delay_s=None, eta_ms=None, limit=None, tenant=None, aliases=tuple(aliases))
        template = JobTemplate(FLOW_NAME, own, self._queue, has_failed_hook=False, key_owner=owner)
        return replace(template.job(flow_id, body), waits=True)

    def _key_owners(self, name: str) -> list[str]:
        """Return what the workflow's unique key belongs to: its name or, without one, its first job's names."""
        if name not in DEFAULT_NAMES:
            return [f"{FLOW_NAME} named {name.replace('@', ' ')}"]  # in a job's name, a version would follow
        first = next((job.definition for step in self._steps for job in step.jobs), None)
        names = [""] if first is None else [first.name, *(first.options.aliases or ())]
        return [f"{FLOW_NAME} of {one}" for one in names]

    def jobs(self, flow_id: str, taken: Collection[str], source: Callable[[str], AddedStep]) -> Iterator[NewJob]:
        """Yield the jobs of all steps. Raises InvalidArgument.

        Args:
            flow_id: The workflow's id.
            taken: Steps whose results other steps use. These are stored even with `result_ttl=0`.
            source: Resolves a name to the step that provides its result.
        """

        def source_of(of: StepResult) -> Source:
            step = source(of.step)
            return Source(f"{flow_id}{MEMBER}{step.name}", step.many, len(step.jobs), of.position)

        for step in self._steps:
            start_s = self._start_s(step)
            for position, new in enumerate(self._jobs_of(step, source_of)):
                waits = bool(step.after) or new.key_spec is not None
                yield replace(
                    new,
                    id=id_in_step(f"{flow_id}{MEMBER}{step.name}", position if step.many else SINGLE),
                    result_ttl_s=new.result_ttl_s or (RESULT_TTL_S if step.name in taken else 0.0),
                    waits=waits,
                    delay_s=0.0 if waits else new.delay_s + start_s,
                    eta_ms=self._eta_ms(new.delay_s) if start_s and not waits else None,
                    expires_s=None if new.expires_s is None else new.expires_s + start_s,
                )

    def _jobs_of(self, step: AddedStep, source_of: Callable[[StepResult], Source]) -> Iterator[NewJob]:
        given, keys = {**self._shared, **step.options}, limit_option(self._options.limit, self._options.costs)
        templates: dict[int, JobTemplate] = {}  # by identity, as for push_many
        packer = body_packer()
        for job in step.jobs:
            definition = job.definition
            if (own_keys := given.get("limit")) is None:
                own_keys = definition.own_options.limit or definition.options.limit
            template = templates.get(id(definition))
            if template is None:
                template = templates[id(definition)] = template_of(
                    definition, given if own_keys or not keys else {**given, "limit": keys}, self._queue
                )
            template.check_keys((job,))
            plain, inputs = _split_inputs(job, source_of)
            new = template.job("", template.body(plain, packer, {INPUTS: pack_inputs(inputs)} if inputs else {}))
            if new.unique is not None:
                raise InvalidArgument(
                    f"job {definition.name!r} is unique by its own settings, and no job of a workflow"
                    " can be: it would leave a step without it; push the workflow with unique="
                )
            if new.on_duplicate == "raise":
                raise refuse_on_duplicate(definition.name, "in a workflow's step or a child job")
            yield _with_keys(new, keys) if own_keys and keys else new


def _with_keys(job: NewJob, limit: Mapping[str, int | str]) -> NewJob:
    """Return the job with the workflow's limit keys and costs added to its own."""
    spec = unpack_key_spec(job.key_spec or b"")
    return replace(
        job,
        gate=pack_key_spec(
            spec._replace(
                keys=keys_of(sorted({*spec.keys, *limit})) or (), costs=merge_costs([*spec.costs, *limit.items()])
            )
        ),
    )


def _split_inputs(job: BoundJob, source_of: Callable[[StepResult], Source]) -> tuple[BoundJob, dict[str, Input]]:
    """Split a job into one with its plain arguments, and the inputs that come from other steps."""
    inputs: dict[str, Input] = {}
    for name, value in job.arguments.items():
        if sources := tuple((path, source_of(one)) for path, one in results_in(value)):
            inputs[name] = Input(
                sources,
                b""
                if isinstance(value, StepResult)
                else encode_result(
                    with_results(value, lambda _: None),
                    f"job {job.definition.name!r}: the part of {name} other than result()",
                ),
            )
    if not inputs:
        return job, inputs
    if not inputs.keys().isdisjoint(list(job.arguments)[: job.by_place]):
        raise InvalidArgument(f"job {job.definition.name!r}: give result() by the argument's name")
    plain = {name: value for name, value in job.arguments.items() if name not in inputs}
    return replace(job, arguments=plain, first=None), inputs
