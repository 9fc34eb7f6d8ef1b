"""Jobs with serial keys. Some add themselves to their key's state, by the real reads and writes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.core.durable import state
from callboard.core.errors import QueueError
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.records import ErrorRecord, NewJob
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec

from .entity_checks import ENTRY, KEYS, RUNS
from .limited_jobs import BRIEF
from .world import ServerCall, Sleep

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Iterator

    from callboard.core.ports import JobStore
    from callboard.core.records import TakenJob

    from .node_context import NodeContext
    from .world import Activity

_KINDS: Final = (ENTRY,) * 8 + (BRIEF,) * 5 + ("flaky", "flaky", "once", "bad")


def bursts(rng: random.Random) -> Iterator[list[NewJob]]:
    """Yield the pushes. Most jobs can form batches; their ids say nothing of their order."""
    for burst in range(4):
        jobs: list[NewJob] = []
        for number in rng.sample(range(100), rng.choice((8, 16))):
            kind, delay_s = rng.choice(_KINDS), 0.0
            spec = KeySpec("a", may_wait=kind != "once", serial=KEYS[rng.random() < 0.15])
            if rng.random() < 0.15:
                spec = spec._replace(
                    queue=rng.choice("ab"),
                    keys=rng.choice(((), ("one",), ("rate",))),
                    tenant=rng.choice((None, Tenant("big"))),
                    priority=rng.choice((0, 5)),
                )
                delay_s = rng.choice((0.0, 1.5))
            jobs.append(
                NewJob(
                    f"e{burst}-{number}",
                    kind,
                    spec.queue,
                    b"",
                    spec.priority,
                    delay_s,
                    at_most_once=kind == "once",
                    gate=pack_key_spec(spec),
                )
            )
        yield jobs


def add_entry(node: NodeContext, job: TakenJob, store: JobStore) -> RunEnd:
    """Run a job that appends its id and token to the state."""
    world, key = node.world, node.checks.limits.specs[job.id].serial
    try:
        loaded = state.load(store, job.id, key)
        if loaded.result is None:
            if world.chance(0.1):
                return RunEnd(job.token, EndKind.ASLEEP, snooze_s=2.5)
            runs = [*state.decode_state(key, loaded.data).get(RUNS, ()), [job.id, *job.token]]
            world.wait(node.subprocesses, Sleep(world.random.choice((0.0, 0.0, 0.05, 0.3))))
            if len(runs) % 9 == 0:
                state.forget(store, key)  # as an operator, at the worst moment
            saving = (job.id, job.token), loaded, state.encode_state(key, {RUNS: runs}), b""
            if world.chance(0.05):
                world.spawn(node.subprocesses, _late(node, partial(state.save, node.store, *saving)))
                return RunEnd(job.token, EndKind.TIMED_OUT)
            state.save(store, *saving)
    except QueueError as error:
        return RunEnd(job.token, EndKind.RAISED, ErrorRecord(type(error).__name__, ""), retry_after_s=0.2)
    return RunEnd(job.token, EndKind.NEIGHBOUR_DIED if world.chance(0.05) else EndKind.COMPLETED)


def _late(node: NodeContext, save: Callable[[], None]) -> Activity:
    """Save from a thread that has outlived its run's time limit."""
    yield Sleep(node.world.random.choice((0.1, 1.0)))
    try:
        yield ServerCall(node.store_server, "apply_changes", save)
    except QueueError as error:
        node.world.tell(node.name, "saves too late", error)
