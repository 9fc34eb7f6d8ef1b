"""The async steps of a worker process share a write, and each job still gets only its own outcome."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from durable_rig import Days
from storekit import WAIT_S

import callboard
from callboard.backends.durable import async_batches, run_state, stream_writer
from callboard.backends.durable.step_history import jobs_come_from
from callboard.backends.executors.runs.job_runner import call
from callboard.backends.executors.runs.run import Runs
from callboard.backends.system import boot_ns
from callboard.core.durable.history import load_history
from callboard.core.job import enter_job
from callboard.core.records import Outcome, OutcomeKind
from callboard.testing.engine import discard_event

JOBS = 3
LOOPS = []


@callboard.job(name="async_batches.one")
async def one():
    job, (loop,) = callboard.current_job(), LOOPS
    await job.astep("call", loop.call)
    return "call" in load_history(loop.store, job.job_id)


class Loop:
    """Jobs in one event loop, whose steps end together. Each returns whether its step was stored when it returned."""

    def __init__(self, rig):
        self.store, self.days = rig.store, Days(rig)
        for _ in range(JOBS):
            self.days.queue.push(one.bind())
        self.jobs = [self.days.take() for _ in range(JOBS)]
        self.barrier, self.tasks, self.writes, self.calls = asyncio.Barrier(JOBS), [], [], 0
        self.first_write = lambda write: write()
        self._apply_changes = rig.store.apply_changes

    async def call(self):
        self.calls += 1
        await callboard.current_job().aemit("piece")
        await self.barrier.wait()

    def apply_changes(self, changes, **options):
        self.writes.append(sum(change.run is not None for change in changes))
        if len(self.writes) == 1:
            return self.first_write(lambda: self._apply_changes(changes, **options))
        return self._apply_changes(changes, **options)

    def run(self):
        async def execute(job):
            enter_job(run := Runs(discard_event, lambda *_: None).begin(job, boot_ns(), 60.0))
            return await call(run)

        async def execute_all():
            self.tasks = [asyncio.create_task(execute(job)) for job in self.jobs]
            return await asyncio.gather(*self.tasks, return_exceptions=True)

        return [found if isinstance(found, bool) else type(found) for found in asyncio.run(execute_all())]

    def pieces(self, job):
        self.days.finish(Outcome(job.held, OutcomeKind.COMPLETED))
        return [piece.value for piece in self.days.queue.stream(job.id)]


@pytest.fixture
def loop(rig, monkeypatch):
    LOOPS[:] = [Loop(rig)]
    monkeypatch.setattr(rig.store, "apply_changes", LOOPS[0].apply_changes)
    monkeypatch.setattr(stream_writer._flusher, "schedule", lambda _: None)
    monkeypatch.setattr(run_state, "_PAUSE_S", 0.0)
    with jobs_come_from(rig.store), ThreadPoolExecutor() as threads:
        monkeypatch.setattr(async_batches, "store_threads", lambda: threads)
        yield LOOPS[0]


def test_results_and_pieces_of_all_jobs_take_one_write(loop):
    assert (loop.run(), loop.writes) == ([True] * JOBS, [JOBS])
    assert loop.pieces(loop.jobs[0]) == ["piece"]


@pytest.mark.ci
@pytest.mark.parametrize("lost", ["reply", "request"])
def test_outage_of_a_shared_write_repeats_no_step_or_piece(loop, lost):
    def fail(write):
        if lost == "reply":
            write()
        raise callboard.StoreUnavailable("no answer")

    loop.first_write = fail
    assert (loop.run(), loop.calls) == ([True] * JOBS, JOBS)
    assert loop.pieces(loop.jobs[0]) == ["piece"]


def test_reassigned_job_is_refused_alone(loop):
    loop.days.finish(Outcome(loop.jobs[1].held, OutcomeKind.SNOOZED))
    assert loop.run() == [True, callboard.StaleToken, True]


def test_job_cancelled_during_a_shared_write_keeps_its_step_and_harms_no_other(loop):
    def cancel(write):
        task, cancelled = loop.tasks[0], threading.Event()
        task.get_loop().call_soon_threadsafe(lambda: (task.cancel(), cancelled.set()))
        assert cancelled.wait(WAIT_S)
        return write()

    loop.first_write = cancel
    assert loop.run() == [asyncio.CancelledError, True, True]
    assert "call" in load_history(loop.store, loop.jobs[0].id)
