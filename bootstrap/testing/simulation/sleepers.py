"""Simulated jobs that sleep and wait for events through the real `JobWaits`, and the senders of those events."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.backends.durable.job_steps import JobSteps
from callboard.core.context import JobContext
from callboard.core.durable import events
from callboard.core.errors import Asleep, NotFound, QueueError
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.records import ErrorRecord, JobState, NewJob
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.fakes.current_queue import running_jobs_of
from callboard.queue import Queue

from .sleeper_checks import NAP_S
from .world import ServerCall, Signal, Sleep, Wait

if TYPE_CHECKING:
    import random
    from collections.abc import Callable, Generator, Mapping

    from callboard.core.ports import JobStore
    from callboard.core.records import TakenJob

    from .node_context import NodeContext
    from .sleeper_checks import SleeperChecks
    from .snapshots import RowSnapshot
    from .world import Process, Server, World

SLEEPER: Final = "sleeper"
"""The name of such jobs."""
MOST: Final = 12
TIMEOUTS_S: Final = {"first": None, "second": 2.0, "third": None}
"""The events that each waits for, one after the other."""
_NOBODY: Final = "nobody"


def new_job(number: int, rng: random.Random) -> NewJob:
    """Create a job, sometimes with a limit key. It has ample attempts, since each store outage costs one."""
    queue = rng.choice("aab")
    key_spec = pack_key_spec(KeySpec(queue, ("each:a",))) if rng.random() < 0.3 else None
    return NewJob(f"s{number}", SLEEPER, queue, b"", max_attempts=1_000, gate=key_spec)


class _Killed(Exception):
    """Raised when the job's worker process has died."""


class _StoreProxy:
    """A store proxy that turns each method call into a blocking simulated call."""

    def __init__(
        self, world: World, process: Process, server: Server, store: JobStore, alive: Callable[[], bool] = lambda: True
    ) -> None:
        self._world, self._process, self._server, self._store, self._alive = world, process, server, store, alive
        self.characteristics = store.characteristics

    def __getattr__(self, name: str) -> Callable[..., Any]:
        def ask(*args: Any, **more: Any) -> Any:
            if self._world.chance(0.1):  # other threads delay this one
                self._world.wait(self._process, Sleep(self._world.random.uniform(0.02, 0.2)))
            if not self._alive():
                raise _Killed
            operation = partial(getattr(self._store, name), *args, **more)
            return self._world.wait(self._process, ServerCall(self._server, name, operation))

        return ask


def run(
    node: NodeContext,
    job: TakenJob,
    alive: Callable[[], bool],
    code: Callable[[NodeContext, TakenJob, JobStore], RunEnd],
) -> Generator[Wait, Any, RunEnd | None]:
    """Run a job's code on a simulation thread. Return its outcome, or None if it was killed."""
    ended, ends = Signal(), list[RunEnd | None]()

    def work() -> None:
        store = cast("JobStore", _StoreProxy(node.world, node.subprocesses, node.store_server, node.store, alive))
        try:
            ends.append(code(node, job, store))
        except _Killed:
            ends.append(None)
        ended.notify()

    node.world.begin(node.subprocesses, work)
    while not ends:
        yield Wait(ended, 60.0)
    return ends[0] if alive() else None


def wait_and_nap(node: NodeContext, job: TakenJob, store: JobStore) -> RunEnd:
    """Run a sleeper."""
    with running_jobs_of(Queue(store, "memory://simulation")):
        return _end_of(node, job)


def _end_of(node: NodeContext, job: TakenJob) -> RunEnd:
    world, checks = node.world, node.checks.sleepers
    context = JobContext(job.id, job.token, job.name, job.queue, job.attempt, job.losses, 0.0, 0.0, {}, lambda _: None)
    steps = JobSteps(context)  # it has no time left, so an unavailable store ends the attempt
    try:
        for name, timeout_s in TIMEOUTS_S.items():
            checks.answered(job.id, name, steps.wait("receive", name, timeout_s, _NOBODY), node.name)
        checks.naps(job.id)
        steps.wait("sleep", "nap", NAP_S)
        checks.rested(job.id)
    except Asleep as asleep:
        after_s = 0.0 if steps.sleeping is None else steps.sleeping.after_s
        checks.asleep(job.id, str(asleep), after_s)
        world.wait(node.subprocesses, Sleep(world.random.choice((0.0, 0.0, 0.05, 0.5))))  # its `finally`
        if world.chance(0.15):
            return RunEnd(job.token, EndKind.RAISED, ErrorRecord("ValueError", "planned"), retry_after_s=1.2)
        return RunEnd(job.token, EndKind.ASLEEP, snooze_s=after_s)
    except QueueError as error:
        return RunEnd(job.token, EndKind.RAISED, ErrorRecord(type(error).__name__, ""), retry_after_s=0.2)
    return RunEnd(job.token, EndKind.COMPLETED)


class Senders:
    """Two senders for each event, with different values. They try to send while the job is running."""

    def __init__(
        self,
        world: World,
        process: Process,
        server: Server,
        store: JobStore,
        rows: Mapping[str, RowSnapshot],
        checks: SleeperChecks,
    ) -> None:
        self._world, self._process, self._rows, self._checks = world, process, rows, checks
        self._store = cast("JobStore", _StoreProxy(world, process, server, store))

    def begin(self, job_id: str) -> None:
        """Start sending the events of a job that was just pushed."""
        self._world.begin(self._process, partial(self._in_turn, job_id))

    def _in_turn(self, job_id: str) -> None:
        rng = self._world.random
        for name in TIMEOUTS_S:
            self._pause(rng.choice((0.0, 0.3, 2.0, 3.0)))
            for _ in range(rng.choice((0, 400))):
                if self._rows[job_id].state is JobState.RUNNING:
                    break
                self._pause(0.005)
            self._pause(rng.uniform(0.0, 0.04))
            self._world.begin(self._process, partial(self._send, job_id, name, "no"))
            self._send(job_id, name, "yes")
            if self._world.chance(0.1):
                with suppress(QueueError):  # the job then continues
                    self._store.cancel(job_id)

    def _send(self, job_id: str, name: str, value: str) -> None:
        """Send until the store answers. Keep trying for a failed job, which may be retried."""
        while True:
            try:
                if events.send(self._store, job_id, name, value):
                    self._checks.answered(job_id, name, value, "user")
            except QueueError as error:
                if self._rows[job_id].state in {JobState.COMPLETED, JobState.CANCELLED}:
                    return
                self._pause(5.0 if isinstance(error, NotFound) else 0.2)
            else:
                return

    def _pause(self, seconds: float) -> None:
        self._world.wait(self._process, Sleep(seconds))
