"""What is known of a workflow: its steps, whom each waits for, and how far each of their jobs is. As bytes, too.

Steps stand in an order in which none waits for a later one. A step has one job, `FLOW~step`, or any number of them,
`FLOW~step~0` and so on; of each a plan keeps one byte.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import TYPE_CHECKING, Any, Final

from callboard.core.checks import DELAY_MAX_S
from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.storing.ids import LONE, MEMBER, id_in_step

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

STEPS_MAX: Final = 1_000
"""Steps of one workflow."""
JOBS_MAX: Final = 10_000
"""Jobs in the lists of one workflow, at its push."""
JOBS_EVER_MAX: Final = 2 * JOBS_MAX
"""All its jobs, with those that running ones add."""
MORE: Final = ","
"""Stands in a step's name behind that of the one to which it belongs, and in no name that people give."""
STEP_NAME_MAX: Final = 100
"""Characters of a step's name."""
PLAN_MAX_BYTES: Final = 1 << 20
_VERSION: Final = 1


class At(IntEnum):
    """How far a job is. The numbers are stored, so they never change."""

    WAITS = 0
    OPEN = 1  # it may run, runs, or will run again
    DONE = 2
    FAILED = 3  # for good, unless an operator retries it
    NEVER = 4  # it was cancelled, has expired, or is gone
    STOPS = 5  # open, and asked to end
    AGAIN = 6  # has failed, and is to begin anew


class Root(IntEnum):
    """What became of the workflow's own job. The numbers are stored, so they never change."""

    OPEN = 0
    DONE = 1
    FAILED = 2
    CANCELLED = 3
    GONE = 4


@dataclass(slots=True)
class StepPlan:
    """A step.

    Attributes:
        after: names of the steps that it waits for.
        always: it begins however they ended.
        many: its jobs have places in their ids, also where there is one, or none.
        delay_s: each job's, from when the step begins.
        jobs: of each job how far it is (`At`).
        each: it is a column: each job waits for the one at its place in the first of `after`, not for all of these.
        may_fail: so many jobs may fail (an int), or this part of them (a float), and it is done all the same.
        start_s: the workflow's own delay, where this is a first step.
        anew: it is to be done once more; see `core/workflows/anew.py`.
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
    anew: bool = False

    @property
    def family(self) -> str:
        """Its name, or that of the step to which it was added."""
        return self.name.partition(MORE)[0]

    def job_id(self, flow: str, place: int) -> str:
        """The id of one of its jobs."""
        return id_in_step(f"{flow}{MEMBER}{self.name}", place if self.many else LONE)

    def count(self, *places: At) -> int:
        """How many jobs are so far."""
        return sum(self.jobs.count(at) for at in places)

    def places(self, *which: At) -> Iterator[int]:
        """The jobs that are so far."""
        return (place for place, at in enumerate(self.jobs) if at in which)


@dataclass(slots=True)
class FlowPlan:
    """All of it."""

    steps: list[StepPlan] = field(default_factory=list)
    root: Root = Root.OPEN
    _named: dict[str, StepPlan] = field(default_factory=dict)

    def step(self, name: str) -> StepPlan | None:
        """The step of this name."""
        if len(self._named) != len(self.steps):
            self._named = {step.name: step for step in self.steps}
        return self._named.get(name)

    def place(self, job_id: str) -> tuple[StepPlan, int] | None:
        """The step and place of a member's id; None: it has no such job."""
        _, _, rest = job_id.partition(MEMBER)
        name, _, number = rest.partition(MEMBER)
        step = self.step(name)
        if step is None or step.many is not bool(number) or not (number or "0").isdecimal():
            return None
        place = int(number or 0)
        return (step, place) if place < len(step.jobs) else None

    @property
    def last(self) -> StepPlan | None:
        """The step whose result is the workflow's: the one added last, `always` ones aside."""
        return next((step for step in reversed(self.steps) if not step.always), None)


def pack_steps(steps: Sequence[StepPlan]) -> list[list[object]]:
    """Plain data of steps whose jobs are all as their step's first."""
    return [[step.name, list(step.after), step.always, step.many, step.delay_s, len(step.jobs),
             step.jobs[0] if step.jobs else 0, *_pack_more(step)] for step in steps]


def _pack_more(step: StepPlan) -> list[object]:
    """Nothing for most steps: theirs are plans that each version reads."""
    more: list[object] = [step.each, step.may_fail, step.start_s, step.anew]
    return more if any(more) else []


def _with_more(step: StepPlan, more: Sequence[Any]) -> StepPlan:
    match more:
        case []:
            return step
        case [bool(each), float() | int() as may_fail, float() | int() as start_s, bool(anew), *_] if (
                may_fail >= 0 and 0 <= start_s <= DELAY_MAX_S):
            return replace(step, each=each, may_fail=may_fail, start_s=float(start_s), anew=anew)
        case _:
            raise CodecError("a step of a workflow can't be read")


def unpack_steps(found: object, before: Sequence[StepPlan] = ()) -> list[StepPlan]:
    """The steps that `pack_steps` was given; before: others that they may wait for.

    Raises:
        CodecError: Raised when it is something else, or beyond the limits.
    """
    if not isinstance(found, list) or len(found) > STEPS_MAX:  # pyright: ignore[reportUnknownArgumentType]
        raise CodecError("the steps of a workflow can't be read")
    return _checked([_unpack_step(one) for one in found], before)  # pyright: ignore[reportUnknownVariableType]


def _unpack_step(found: Any) -> StepPlan:
    match found:
        case [str(name), list(after), bool(always), bool(many), float() | int() as delay_s, int(count), int(at),
              *more] if 0 <= count <= JOBS_EVER_MAX and at in set(At):
            jobs = bytearray([at]) * count
            return _with_more(StepPlan(name, tuple(map(str, after)), always, many, float(delay_s), jobs), more)
        case _:
            raise CodecError("a step of a workflow can't be read")


def _checked(steps: list[StepPlan], before: Sequence[StepPlan] = ()) -> list[StepPlan]:
    """Steps that wait for earlier ones only. Raises CodecError."""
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
    """A plan as bytes."""
    steps = [[step.name, list(step.after), step.always, step.many, step.delay_s, bytes(step.jobs), *_pack_more(step)]
             for step in plan.steps]
    return encode([_VERSION, int(plan.root), steps], max_bytes=PLAN_MAX_BYTES, what="a workflow's plan", flat=True)


def decode_plan(data: bytes) -> FlowPlan:
    """A plan from bytes. Raises CodecError when they are none of ours."""
    match decode(data, max_bytes=PLAN_MAX_BYTES):
        case [1, int(root), list(steps)] if root in set(Root):
            return FlowPlan(_checked([_decode_step(one) for one in steps]), Root(root))
        case _:
            raise CodecError("not a workflow's plan")


def _decode_step(found: Any) -> StepPlan:
    match found:
        case [str(name), list(after), bool(always), bool(many), float() | int() as delay_s, bytes(jobs), *more] if (
                set(jobs) <= set(At)):
            step = StepPlan(name, tuple(map(str, after)), always, many, float(delay_s), bytearray(jobs))
            return _with_more(step, more)
        case _:
            raise CodecError("a step of a workflow can't be read")
