"""The behaviour of simulated jobs, by name: their durations and outcomes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from callboard.core.errors import QueueError
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.limits.stored_admission import report_throttle
from callboard.core.records import ErrorRecord
from callboard.core.storage.ids import is_member
from callboard.core.workflows.stored_plans import add_steps

from . import entities, limited_jobs, locked_jobs, sleepers, workflows
from .entity_checks import ENTRY
from .world import ServerCall, Sleep

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Generator

    from callboard.core.records import TakenJob

    from .node_context import NodeContext
    from .world import Activity, Wait

    Code = Generator[Sleep | Wait | ServerCall, Any, RunEnd | None]

POISON = "poison"
"""The name of jobs that kill their node."""
QUICK = "quick"
"""The name of jobs that take no time, so that those of one assignment end together."""
_THROTTLES_S = {limited_jobs.THROTTLED: 3.0, locked_jobs.REFUSED: 0.5}
_DURATIONS_S = {
    POISON: (0.0, 0.0, 0.3),
    QUICK: (0.0,),
    limited_jobs.BRIEF: (0.0, 0.02, 0.05, 0.1),
    locked_jobs.ADDED: locked_jobs.DURATIONS_S,
    locked_jobs.UPDATE: locked_jobs.DURATIONS_S,
}


def run(node: NodeContext, job: TakenJob, alive: Callable[[], bool]) -> Code:
    """Run a job, and return its outcome, or None if it was killed. `alive` checks its worker process."""
    rng = node.world.random
    if code := {sleepers.SLEEPER: sleepers.wait_and_nap, ENTRY: entities.add_entry}.get(job.name):
        return (yield from sleepers.run(node, job, alive, code))
    if node.checks.outage.fails(node.name, job) or node.checks.provider.fails(job):
        return RunEnd(job.token, EndKind.RAISED, ErrorRecord("OSError", "planned")) if alive() else None
    short = _DURATIONS_S.get(job.name, (0.002, 0.05, 0.3, 1.0))
    yield Sleep(rng.uniform(1.0, 12.0) if job.name == "long" else rng.choice(short))
    while job.name == limited_jobs.SIEGE and not job.losses and not node.checks.limits.relieved and alive():
        yield Sleep(1.0)
    end = None
    if job.name in _THROTTLES_S and rng.random() < 0.5:
        end = yield from _throttle(node, job)
    if not alive():
        return None
    if job.name == POISON:
        node.crash(f"{job.id} killed it")
        return None
    if job.name == workflows.ADDS:
        if not (yield from _add_steps(node, job)):
            end = RunEnd(job.token, EndKind.RAISED, ErrorRecord("StaleToken", "late"))
        yield Sleep(rng.choice((0.0, 0.3, 3.0)))
    if not alive():
        return None
    return end or _how_it_ended(job, rng)


def left_behind(node: NodeContext, job: TakenJob) -> Activity:
    """Add steps after the run has ended, as a thread that the job left running might."""
    rng = node.world.random
    if job.name == workflows.ADDS and rng.random() < 0.5:
        yield Sleep(rng.choice((0.1, 1.0)))
        yield from _add_steps(node, job)


def _add_steps(node: NodeContext, job: TakenJob) -> Generator[ServerCall, Any, bool]:
    """Add steps to the job's workflow. Return True if the store confirmed that."""
    steps, jobs, data = workflows.addition(job.id, node.world.random)
    add = partial(add_steps, node.store, job.id, job.token, jobs, data)
    try:
        added: bool = yield ServerCall(node.store_server, "add_steps", add, (job, steps))
    except QueueError:
        return False
    return added


def _throttle(node: NodeContext, job: TakenJob) -> Code:
    """Throttle all jobs that share this job's limit keys. Return its outcome, if it ends with that."""
    seconds = _THROTTLES_S[job.name]
    try:
        yield ServerCall(node.store_server, "throttle", partial(report_throttle, node.store, job.id, seconds))
    except QueueError as error:
        node.world.tell(node.name, "throttle failed", error)
    if job.name == locked_jobs.REFUSED:
        return RunEnd(job.token, EndKind.RAISED, ErrorRecord("Throttled", "planned"), snooze_s=seconds)
    return None


def _how_it_ended(job: TakenJob, rng: random.Random) -> RunEnd:
    token, error = job.token, ErrorRecord("ValueError", "planned")
    if job.name == "bad":
        return RunEnd(token, EndKind.RAISED, error, permanent=True)
    if job.name == "dies":
        return RunEnd(token, EndKind.CHILD_DIED)
    if job.name in {"flaky", "once", workflows.ADDS} and rng.random() < 0.5:
        return rng.choice(
            (
                RunEnd(token, EndKind.RAISED, error),
                RunEnd(token, EndKind.RAISED, error, retry_after_s=0.1),
                RunEnd(token, EndKind.RAISED, error, snooze_s=0.1),
                RunEnd(token, EndKind.TIMED_OUT),
                RunEnd(token, EndKind.NEIGHBOUR_DIED),
            )
        )
    return RunEnd(token, EndKind.COMPLETED, result=job.id.encode() if is_member(job.id) else None)
