"""A workflow's plan and its encoding: the steps, their dependencies, and the state of each job.

Steps are in topological order. A step has one job, `FLOW~step`, or a list of jobs, `FLOW~step~0` and so on. The plan
stores one byte per job.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from enum import Enum, IntEnum
from typing import TYPE_CHECKING, Any, Final

from callboard.core.checks import DELAY_MAX_S, INSTANT_MAX_MS
from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.storage.ids import MEMBER, SINGLE, id_in_step

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

STEPS_MAX: Final = 1_000
"""The maximum steps per workflow."""
JOBS_MAX: Final = 10_000
"""The maximum jobs in a workflow's lists when it is pushed."""
JOBS_EVER_MAX: Final = 2 * JOBS_MAX
"""The maximum number of jobs in a workflow, including those that running jobs add."""
MORE: Final = ","
"""The separator after the original's name in the name of a step that extends it. User-given names can't contain it."""
STEP_NAME_MAX: Final = 100
"""The maximum characters of a step's name."""
PLAN_MAX_BYTES: Final = 1 << 20
_VERSION: Final = 1


class At(IntEnum):
    """A job's state within a plan. The numbers are stored, so they never change."""

    WAITS = 0
    OPEN = 1  # it may run, runs, or will run again
    DONE = 2
    FAILED = 3  # permanently, unless an operator retries it
    NEVER = 4  # it was cancelled, has expired, or is gone
    STOPS = 5  # open, and asked to end
    AGAIN = 6  # failed, and is to be retried


class Root(IntEnum):
    """The state of the workflow's own job. The numbers are stored, so they never change."""

    OPEN = 0
    DONE = 1
    FAILED = 2
    CANCELLED = 3
    GONE = 4


_STATES: Final = frozenset(map(int, At))
_ROOT_STATES: Final = frozenset(map(int, Root))


@dataclass(slots=True)
class StepPlan:
    """One step of a plan.

    Attributes:
        after: The names of the steps that it depends on.
        always: It begins however those ended.
        many: It has a list of jobs, whose ids include their index even if there is only one. The list may be empty.
        delay_s: Each job's delay in seconds from when the step begins.
        jobs: Each job's state (`At`).
        each: It is a column of parallel chains: each job depends on the job at the same index in the first step of
            `after`, rather than on that whole step.
        may_fail: The number (int) or fraction (float) of jobs that may fail while the step still counts as done.
        start_s: For a first step, the workflow's own delay.
        rerun: It is marked for rerun; see `core/workflows/rerun.py`.
        eta_ms: With `start_s`, the instant at which its jobs are due, if the workflow has an eta.
        cancelled_only: The rerun resets only its cancelled jobs.
    """

    name: str
    after: tuple[str, ...]
    always: bool
    many: bool
    delay_s: float
    jobs: bytearray
    each: bool = False
    may_fail: float = 0
    start_s: float = 0.0
    rerun: bool = False
    eta_ms: int | None = None
    cancelled_only: bool = False

    @property
    def family(self) -> str:
        """Its name, or that of the step to which it was added."""
        return self.name.partition(MORE)[0]

    def job_id(self, flow: str, position: int) -> str:
        """Return the id of the job at an index."""
        return id_in_step(f"{flow}{MEMBER}{self.name}", position if self.many else SINGLE)

    def count(self, *states: At) -> int:
        """Count the jobs in these states."""
        return sum(map(self.jobs.count, states))

    def positions(self, *which: At) -> Iterator[int]:
        """Yield the indexes of the jobs in these states."""
        return (position for position, at in enumerate(self.jobs) if at in which)


@dataclass(slots=True)
class FlowPlan:
    """A workflow's steps, and the state of its own job."""

    steps: list[StepPlan] = field(default_factory=list)
    root: Root = Root.OPEN
    _named: dict[str, StepPlan] = field(default_factory=dict)

    def step(self, name: str) -> StepPlan | None:
        """Return the step with this name, or None."""
        if len(self._named) != len(self.steps):
            self._named = {step.name: step for step in self.steps}
        return self._named.get(name)

    def job_ids(self, flow: str, *states: At) -> list[str]:
        """Return the ids of the jobs in these states."""
        return [step.job_id(flow, position) for step in self.steps for position in step.positions(*states)]

    def locate(self, job_id: str) -> tuple[StepPlan, int] | None:
        """Return the step and index for a job id, or None if the plan has no such job."""
        _, _, rest = job_id.partition(MEMBER)
        name, _, number = rest.partition(MEMBER)
        step = self.step(name)
        if step is None or step.many is not bool(number) or not (number or "0").isdecimal():
            return None
        position = int(number or 0)
        return (step, position) if position < len(step.jobs) else None

    @property
    def last(self) -> StepPlan | None:
        """The step that provides the workflow's result: the last one added, ignoring `always` steps."""
        return next((step for step in reversed(self.steps) if not step.always), None)


def pack_steps(steps: Sequence[StepPlan]) -> list[list[object]]:
    """Convert steps to plain data. All jobs of a step must be in the same state."""
    return [
        [
            step.name,
            list(step.after),
            step.always,
            step.many,
            step.delay_s,
            len(step.jobs),
            step.jobs[0] if step.jobs else 0,
            *_pack_optional(step),
        ]
        for step in steps
    ]


def _pack_optional(step: StepPlan) -> list[object]:
    """Return a step's optional fields. They are omitted if unused."""
    more: list[object] = [step.each, step.may_fail, step.start_s, step.rerun and not step.cancelled_only]
    if step.rerun and step.cancelled_only:  # the fourth field alone reruns the completed jobs, too
        more += [step.eta_ms, True]
    elif step.eta_ms is not None:
        more.append(step.eta_ms)
    return more if any(more) else []


def _with_optional(step: StepPlan, more: Sequence[Any]) -> StepPlan:
    match more:
        case []:
            return step
        case [bool(each), float() | int() as may_fail, float() | int() as start_s, bool(rerun), *rest] if (
            may_fail >= 0 and 0 <= start_s <= DELAY_MAX_S
        ):
            eta_ms = rest[0] if rest and isinstance(rest[0], int) and 0 < rest[0] <= INSTANT_MAX_MS else None
            cancelled_only = rest[1:2] == [True]
            return replace(
                step,
                each=each,
                may_fail=may_fail,
                start_s=float(start_s),
                eta_ms=eta_ms,
                rerun=rerun or cancelled_only,
                cancelled_only=cancelled_only,
            )
        case _:
            raise CodecError("a step of a workflow can't be read")


def unpack_steps(found: object, before: Sequence[StepPlan] = ()) -> list[StepPlan]:
    """Reverse `pack_steps`. `before` has other steps that these may depend on.

    Raises:
        CodecError: It is something else, or beyond the limits.
    """
    if not isinstance(found, list) or len(found) > STEPS_MAX:  # pyright: ignore[reportUnknownArgumentType]
        raise CodecError("the steps of a workflow can't be read")
    return _checked([_unpack_step(one) for one in found], before)  # pyright: ignore[reportUnknownVariableType]


def _unpack_step(found: Any) -> StepPlan:
    match found:
        case [
            str(name),
            list(after),
            bool(always),
            bool(many),
            float() | int() as delay_s,
            int(count),
            int(at),
            *more,
        ] if 0 <= count <= JOBS_EVER_MAX and at in _STATES:
            jobs = bytearray([at]) * count
            return _with_optional(StepPlan(name, tuple(map(str, after)), always, many, float(delay_s), jobs), more)
        case _:
            raise CodecError("a step of a workflow can't be read")


def _checked(steps: list[StepPlan], before: Sequence[StepPlan] = ()) -> list[StepPlan]:
    """Check the limits, and that steps depend only on earlier ones. Raises CodecError."""
    names: set[str] = set()
    jobs = {step.name: len(step.jobs) for step in before}
    for step in steps:
        if step.name in names or not jobs.keys() >= set(step.after) or not 0 < len(step.name) <= STEP_NAME_MAX:
            raise CodecError("a workflow's steps wait for each other in a circle, or for none of its own")
        if step.each and (not step.after or jobs[step.after[0]] != len(step.jobs)):
            raise CodecError("a column of a workflow has not as many jobs as the one before it")
        names.add(step.name)
        jobs.setdefault(step.name, len(step.jobs))
    if len(steps) > STEPS_MAX or sum(len(step.jobs) for step in steps) > JOBS_EVER_MAX:
        raise CodecError("a workflow has more steps or jobs than any has")
    return steps


def encode_plan(plan: FlowPlan) -> bytes:
    """Encode a plan."""
    steps = [
        [step.name, list(step.after), step.always, step.many, step.delay_s, bytes(step.jobs), *_pack_optional(step)]
        for step in plan.steps
    ]
    return encode([_VERSION, int(plan.root), steps], max_bytes=PLAN_MAX_BYTES, what="a workflow's plan", flat=True)


def decode_plan(data: bytes) -> FlowPlan:
    """Decode a plan. Raises CodecError if it is malformed."""
    match decode(data, max_bytes=PLAN_MAX_BYTES):
        case [1, int(root), list(steps)] if root in _ROOT_STATES:
            return FlowPlan(_checked([_decode_step(one) for one in steps]), Root(root))
        case _:
            raise CodecError("not a workflow's plan")


def _decode_step(found: Any) -> StepPlan:
    match found:
        case [str(name), list(after), bool(always), bool(many), float() | int() as delay_s, bytes(jobs), *more] if (
            _STATES.issuperset(jobs)
        ):
            step = StepPlan(name, tuple(map(str, after)), always, many, float(delay_s), bytearray(jobs))
            return _with_optional(step, more)
        case _:
            raise CodecError("a step of a workflow can't be read")


# The stages of a plan's steps, including which may begin and which never will.

BEGUN: Final = (At.OPEN, At.DONE, At.FAILED, At.STOPS, At.AGAIN)


class Stage(Enum):
    """A step's state, derived from its jobs and dependencies."""

    WAITS = "waits"  # for steps before it
    BEGINS = "begins"
    OPEN = "open"
    DONE = "done"
    FAILED = "failed"
    BLOCKED = "blocked"  # a step before it failed


OVER: Final = frozenset({Stage.DONE, Stage.FAILED, Stage.BLOCKED})


def stages(plan: FlowPlan) -> dict[str, Stage]:
    """Return each step's stage, in plan order."""
    found: dict[str, Stage] = {}
    lenient = tolerated(plan)
    for step in plan.steps:
        found[step.name] = stage_of(plan, step, found, lenient)
    return found


def stage_of(plan: FlowPlan, step: StepPlan, found: Mapping[str, Stage], lenient: Collection[str]) -> Stage:
    """Return a step's stage. `found` has those of earlier steps, and `lenient` comes from `tolerated`."""
    if step.count(At.OPEN, At.STOPS, At.AGAIN):
        return Stage.OPEN
    if step.rerun:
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
    """Return True if a step's dependencies allow all its jobs to begin."""
    before = {found[name] for name in step.after}
    return before <= (OVER if step.always else {Stage.DONE})


def turns(plan: FlowPlan, step: StepPlan, found: Mapping[str, Stage]) -> Iterator[int]:
    """Yield the waiting jobs of an `each` step whose predecessor is done, along with all that it added."""
    before = plan.step(step.after[0]) if step.each else None
    if before is not None and not before.rerun and all(found[name] is Stage.DONE for name in step.after[1:]):
        yield from (position for position in step.positions(At.WAITS) if before.jobs[position] == At.DONE)


def tolerated(plan: FlowPlan) -> set[str]:
    """Return the steps whose failures are within `may_fail`. Jobs added to a step count as part of it."""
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
    """Return these steps and their transitive dependents."""
    found = set(names)
    for step in plan.steps:  # none waits for a later one
        if not found.isdisjoint(step.after):
            found.add(step.name)
    return [step for step in plan.steps if step.name in found]


def ahead(plan: FlowPlan, names: Iterable[str]) -> set[str]:
    """Return the names of these steps and their transitive dependencies."""
    found = set(names)
    for step in reversed(plan.steps):
        if step.name in found:
            found.update(step.after)
    return found
