"""Programs on the engine of `callboard.testing`, with what that lacks: crashes, stops, timers and transactions."""

from __future__ import annotations

import asyncio
import contextvars
import copy
import heapq
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext
from types import SimpleNamespace

import pytest
from durable_jobs import Run, hook
from durable_programs import SPARED
from durable_world import ENDED, World

import callboard
from callboard import testing
from callboard.backends.durable import step_attempts, stops
from callboard.backends.durable.run_state import RunState
from callboard.backends.executors.runs import time_limit
from callboard.backends.executors.runs.endings import Ending
from callboard.backends.store.sql import async_push
from callboard.backends.system import NS, boot_ns
from callboard.core.definitions.hooks import hooks
from callboard.core.execution.runs import EndKind
from callboard.core.kv.values import ByIds, Change
from callboard.core.records import NodeInfo, OutcomeKind, Token
from callboard.testing.engine import _OUTCOMES, Engine

TURNS_MAX = 400
QUEUES = ("default", SPARED)


class Crash(asyncio.CancelledError):
    """Unwinds a run whose process counts as dead: neither the store nor the world accepts any more from it."""


class Connection:
    """A transaction in the store's database."""

    def __init__(self, world, run):
        self.world, self.run, self.rows, self.puts = world, run, [], []

    def execute(self, _statement, values=()):
        self.rows += values[1:]

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        if kind is None and self.run.job.token not in self.world.dead:
            self.world.committed += self.rows
            self.world.write([Change(self.puts, owner=self.run.job.job_id)])


class AsyncConnection(Connection):
    async def execute(self, *statement):
        super().execute(*statement)

    async def __aenter__(self):
        return self

    async def __aexit__(self, *error):
        self.__exit__(*error)


class Timer(threading.Event):
    """The event that a step's time limit waits for. `expire` ends that wait at once."""

    last = None

    def __init__(self):
        super().__init__()
        Timer.last, self.over = self, threading.Event()
        self.expire, self.wait = self.over.set, self.over.wait

    def set(self):
        super().set()
        self.over.set()


class Node(Engine):
    """Reports the end of a run as a node's executor does."""

    def _execute(self, job, *more):
        self.world.row(job.id).started_ms = self.world.store.store_now_ms()
        ending, error = super()._execute(job, *more)
        if self.world.is_cancelled(job.id):
            return Ending(EndKind.CANCELLED), None
        return (Ending(self.world.dead[job.token]), None) if job.token in self.world.dead else (ending, error)


class MemoryWorld(World):
    """Runs one job at a time. While a job is disturbed, a second node runs whatever else is due.

    With `crash_at_write`, the node that makes the store's n-th write is lost just before (2n - 1) or after it (2n).
    """

    timer_s, brief_s, poll_s = 1000, 30, 0.0005

    def __init__(self, model, crash_at_write=None):
        super().__init__(model, callboard.Client(), "order", "default")
        self.store, self.committed, self.dead = self.queue.store, [], {}
        self.write, self.writes, self.crash_at_write = self.store.apply_changes, 0, crash_at_write
        self.store.apply_changes, self.store.claim_within = self.guarded_write, self.claim
        self.store.is_stand_in = self.store.is_behind_pooler = False
        self.store.transaction_id, self.store.reading_within = id, nullcontext
        self.nodes, self.busy, self.turns, self.skipped_ns = [self.store.engine], 0, 0, 0
        self.store.engine.__class__, self.store.engine.world = Node, self

    def execute(self):
        self.start()
        self.work()
        if ("main", "settled", "") in self.model.cues:
            self.reach("main", "settled")
            self.work()

    def work(self):
        if len(self.nodes) == self.busy:
            self.nodes.append(copy.copy(self.nodes[0]))
            self.nodes[-1]._session = self.store.open_session(NodeInfo(f"node-{self.busy}", "boot"), 3600, ())
        node = self.nodes[self.busy]
        self.busy += 1
        while self.turns < TURNS_MAX and self.turn(node):
            self.turns += 1
        self.busy -= 1
        self.store.report(node._session, ())

    def turn(self, node):
        if ("main", "ended", "") in self.model.cues and self.status("main") in ENDED:
            self.reach("main", "ended")
        try:
            job = node.next_job(QUEUES)
        except Crash:
            node._admission.begin()
            return True
        return node.run(job) if job else self.answer() or self.pass_time(node)

    def pass_time(self, node):
        due_s = node.next_due_s()
        if due_s is None or due_s > 3600 or not any(row.delayed for row in self.store.counts()):
            return False
        self.store.clock.advance(due_s)
        return True

    def wait_until(self, _condition=None, _what=""):
        self.store.report(self.nodes[self.busy - 1]._session, ())
        with ThreadPoolExecutor(1) as thread:
            contextvars.Context().run(thread.submit, self.work).result()

    def operate(self, action, label):
        self.store.clock.advance(0.002)
        super().operate(action, label)

    def send(self, question):
        self.store.clock.advance(20)  # more than a run takes in real time, which the engine adds to the store's
        super().send(question)

    def rows(self):
        return self.committed

    # The store

    def guarded_write(self, changes, epoch=None, **options):
        run = changes[0].run if changes else None
        if threading.current_thread().name == "callboard-emit":  # one write for several runs, of which some may live
            return self.write(
                [one._replace(run=(one.run[0], Token(0, 0))) if one.run[1] in self.dead else one for one in changes],
                epoch,
                **options,
            )
        counts = run or epoch
        if counts:
            self.count_write(run)
        if run and run[1] in self.dead:
            raise callboard.StaleToken("its process is dead")
        written = self.write(changes, epoch, **options)
        if counts:
            self.count_write(run)
        return written

    def count_write(self, run):
        self.writes += 1
        if self.writes == self.crash_at_write:
            if not run:
                raise Crash
            self.dead.setdefault(run[1], EndKind.NEIGHBOUR_DIED)

    def claim(self, puts, connection, **_):
        connection.puts += puts
        return not self.store.read_entries([ByIds(puts[0].kind, [puts[0].id])]).entries[0]

    def row(self, job_id):
        return next(row for row in self.store._table.rows.values() if row.job.id == job_id)

    def is_cancelled(self, job_id):
        return self.row(job_id).cancel_asked

    # The platform of `Run`

    def call(self, run, method, arguments):
        if run.job.token in self.dead:
            raise callboard.StaleToken("its process is dead")
        return getattr(self, method)(run.label, *arguments)

    def crash(self, run):
        self.dead[run.job.token] = EndKind.CHILD_DIED
        raise callboard.StaleToken("its process is dead")

    def stop(self, run, *, blocks):
        run.call("reach", *run.point)
        self.wait_until()  # the leader passes a cancel on. Nothing that waits for this job may begin yet.
        task, engine_run = run.main_task, run.job.report.run
        raises = blocks and (task is None or asyncio._get_running_loop() is not None)
        engine_run.stop(threading.get_ident() if raises else None, cancelled=self.is_cancelled(run.job.job_id))
        if raises:
            raise callboard.TimeLimitExceeded("the job is stopped")
        task.get_loop().call_soon_threadsafe(task.cancel)

    def expire_timer(self, run, **_):
        def expire():
            for handle in loop._scheduled:
                if self.timer_s / 2 < handle.when() - loop.time() <= self.timer_s:
                    handle._when = 0
            heapq.heapify(loop._scheduled)

        self.skipped_ns += self.timer_s * NS
        if run.task is not None:
            (loop := run.task.get_loop()).call_soon_threadsafe(expire)
        if Timer.last is not None:
            Timer.last.expire()

    def connect(self, run):
        return Connection(self, run)

    async def aconnect(self, run):
        return AsyncConnection(self, run)


async def within(connection, act, _threads):
    return act(connection)


async def ask_in_place(_state, ask):
    """Call the memory store without a thread, which would be most of an async run's cost."""
    await asyncio.sleep(0)
    return ask()


@contextmanager
def executed(model, crash_at_write=None):
    """Run a model's program, and yield its world."""
    with testing.as_default(testing.memory_queue(cron=False)), pytest.MonkeyPatch.context() as patch:
        world = MemoryWorld(model, crash_at_write)
        patch.setattr(Run, "platform", world)
        patch.setattr(hooks, "around", [hook])
        patch.setattr(async_push, "within", within)
        patch.setattr(time_limit, "threading", SimpleNamespace(**vars(threading) | {"Event": Timer}))
        patch.setattr(stops, "_POLL_S", world.poll_s)
        patch.setattr(RunState, "with_retries_async", ask_in_place)
        patch.setattr(step_attempts, "boot_ns", lambda: boot_ns() + world.skipped_ns)
        patch.setitem(_OUTCOMES, OutcomeKind.LOST, "retried")
        with closing(world.store):  # else each world leaves a thread behind
            world.execute()
            yield world
