"""Simulated workflows, and the steps that running jobs add to them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import NewJob
from callboard.core.storage.ids import FLOW_NAME, flow_of
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_addition, pack_body

from .limited_jobs import random_key_spec

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Sequence

MOST: Final = 12
"""The maximum number of workflows in one simulation."""
ADDS: Final = "adds"
"""The name of jobs that add steps while they run."""
ADDED: Final = "more"
"""The prefix of the added steps' names."""
KINDS: Final = ("ok",) * 12 + ("flaky",) * 5 + ("long", "once", "bad", "bad")


def step(
    name: str,
    *after: str,
    jobs: int = 1,
    always: bool = False,
    many: bool = False,
    delay_s: float = 0.0,
    waits: bool = False,
) -> StepPlan:
    """Build a step. Its jobs begin at once if it has no dependencies."""
    at = At.WAITS if after or waits else At.OPEN
    return StepPlan(name, after, always, many or jobs != 1, delay_s, bytearray([at]) * jobs)


def chord(rng: random.Random) -> list[StepPlan]:
    """Build a fan-out of zero or more jobs with a callback."""
    return [step("parts", jobs=rng.choice((0, 1, 3, 6)), many=True), step("total", "parts")]


def chain(rng: random.Random) -> list[StepPlan]:
    """Build a chain whose middle step may fan out."""
    return [step("a"), step("b", "a", jobs=rng.choice((1, 5)), delay_s=rng.choice((0.0, 1.0))), step("c", "b")]


def nightly(_rng: random.Random) -> list[StepPlan]:
    """Build two branches, followed by steps that run whatever their outcome."""
    return [
        step("a", jobs=2),
        step("b"),
        step("sum", "a"),
        step("tell", "a", "sum", "b", always=True),
        step("tidy", "tell", always=True),
    ]


def crawl(_rng: random.Random) -> list[StepPlan]:
    """Build a workflow whose first job adds steps, for which its dependent waits, too."""
    return [step("find"), step("side", "find"), step("last", "side", always=True)]


SHAPES: Final[tuple[Callable[[random.Random], list[StepPlan]], ...]] = (chord, chain, nightly, crawl)


def jobs_of(flow: str, steps: Sequence[StepPlan], rng: random.Random) -> list[NewJob]:
    """Build a workflow's root job and all its members. Some have limit keys, and begin only when admitted."""
    limited = {one.name for one in steps if one.name != "find" and rng.random() < 0.2}
    for one in steps:
        if one.name in limited:
            one.jobs[:] = bytes([At.WAITS]) * len(one.jobs)
    root = NewJob(
        flow,
        FLOW_NAME,
        "a",
        pack_body(steps),
        unique=rng.choice((None, None, "nightly")),
        expires_s=rng.choice((None, None, None, 20.0)),
    )
    return [
        root,
        *(
            _job(flow, one, position, rng, limited=one.name in limited)
            for one in steps
            for position in range(len(one.jobs))
        ),
    ]


def _job(flow: str, of: StepPlan, position: int, rng: random.Random, *, limited: bool = False) -> NewJob:
    kind = ADDS if of.name == "find" else rng.choice(KINDS)
    queue = rng.choice("aab")
    return NewJob(
        of.job_id(flow, position),
        kind,
        queue,
        b"",
        waits=of.jobs[position] == At.WAITS,
        max_attempts=rng.choice((None, 2)),
        at_most_once=kind == "once",
        gate=random_key_spec(rng, queue) if limited else None,
    )


def addition(job_id: str, rng: random.Random) -> tuple[list[StepPlan], list[NewJob], bytes]:
    """Build the steps that a running job adds. A later attempt may add the same steps or others."""
    name = f"{ADDED}{rng.randint(0, 1)}"
    steps = [step(name, jobs=2, waits=True), step(f"{name}-end", name)]
    flow = flow_of(job_id)
    jobs = [_job(flow, one, position, rng) for one in steps for position in range(len(one.jobs))]
    return steps, jobs, pack_addition(steps)
