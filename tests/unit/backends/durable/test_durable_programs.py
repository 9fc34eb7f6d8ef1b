"""Random durable programs end the same, with the same finished steps, wherever they crash or sleep.

A program is a list of statements. Its world punishes a replay that goes another way: a step that failed works once its
fallback has run, and the loser of a race arrives later. PROGRAM_SEEDS=300 makes the test longer.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import random
from collections import Counter

import pytest
from durablekit import open_lab

import callboard
from callboard import current_job, event, testing
from callboard.backends.durable.run_state import RunState
from callboard.core.durable import ending
from callboard.core.records import Outcome, OutcomeKind

SEEDS = range(int(os.environ.get("PROGRAM_SEEDS", "12")))
QUICK = (3, 7, 10, 36, 72)
KINDS = ("step", "hiccup", "retrying", "fallback", "loop", "sleep", "child", "bad_child", "first", "compensate")
OF_ASYNC = ("race", "step_race", "timeout", "gather")


def write_program(rng, names, kinds, length):
    inner = [kind for kind in kinds if kind not in ("gather", "compensate", "hiccup")]
    return [
        (kind, f"{kind}{next(names)}", [write_program(rng, names, inner, 1) for _ in range(2 * (kind == "gather"))])
        for kind in rng.choices(kinds, k=length)
    ]


class World:
    """One execution of a program, which is disturbed at one point."""

    current = None

    def __init__(self, seed, lab, crash_at=None, sleep_at=None):
        rng = random.Random(seed)
        self.is_async, self.fails = seed % 3 > 0, rng.random() < 0.4
        self.program = write_program(rng, itertools.count(), KINDS + OF_ASYNC * 2 * self.is_async, 3)
        self.lab, self.crash_at, self.sleep_at = lab, crash_at, sleep_at
        self.tries, self.done, self.undone, self.points = Counter(), Counter(), [], {}
        self.writes, self.taken, self.dead, self.result = 0, None, None, None

    def execute(self):
        World.current, store = self, self.lab.queue.store
        apply_changes, run = store.apply_changes, store.engine.run

        def crashing(changes, *args, **options):
            own = changes and changes[0].run
            self.maybe_crash(own)
            applied = apply_changes(changes, *args, **options)
            self.maybe_crash(own)
            return applied

        def running(job):
            self.taken = job
            return run(job)

        store.apply_changes, store.engine.run = crashing, running
        self.lab.id = self.lab.queue.push((awaiting if self.is_async else plain).bind())
        testing.drain(self.lab.queue, delayed=True)
        return self.lab.queue.job(self.lab.id).state, self.result, set(self.done), self.undone

    def maybe_crash(self, own):
        """From here on the store refuses the run, and its steps have no effect."""
        self.writes += bool(own)
        if own and self.writes == self.crash_at:
            store, self.dead = self.lab.queue.store, self.taken.token
            store.finish(store.engine._session, [Outcome(self.taken.held, OutcomeKind.LOST)])

    def do(self, name, fails=0, until=None, sends=()):
        if current_job().token != self.dead:
            self.tries[name] += 1
            if self.tries[name] <= fails or (until and until not in self.done):
                raise ConnectionError(name)
            self.done[name] += 1
            for one in sends:
                self.lab.send(one)
        return name

    async def call(self, verb, *args, **options):
        job = current_job()
        if self.is_async:
            return await getattr(job, f"a{verb}")(*args, **options)
        return getattr(job, verb)(*args, **options)

    async def step(self, name, **how):
        self.points[name] = None
        if name == self.sleep_at:
            await self.call("sleep", "disturbed", 7)
        return await self.call("step", name, self.do, name, **how)

    async def run(self, program):
        results = []
        for kind, name, branches in program:
            got = await (asyncio.gather(*map(self.run, branches)) if branches else getattr(self, kind)(name))
            results.append(await self.step(f"{name} gave {got if isinstance(got, str) else ''}"))
        return results

    async def main(self):
        self.result = await self.run(self.program)
        if self.fails:
            await self.step("the last", until="never")

    async def hiccup(self, name):
        return await self.step(name, fails=1)

    async def retrying(self, name):
        return await self.call("step", name, callboard.step(self.do), name, fails=2)

    async def fallback(self, name):
        try:
            return await self.step(name, until=f"{name} instead")
        except ConnectionError:
            return await self.step(f"{name} instead")

    async def loop(self, name):
        for number in itertools.count():
            try:
                return await self.call("step", name, self.do, name, until=f"{name} 1") + str(number)
            except ConnectionError:
                await self.step(f"{name} {number}")
        return None

    async def sleep(self, name):
        return await self.call("sleep", name, 30)

    async def child(self, name):
        return await self.call("run", name, child.bind(name))

    async def bad_child(self, name):
        try:
            return await self.call("run", name, child.bind(name, f"{name} instead"))
        except callboard.JobFailed:
            return await self.step(f"{name} instead")

    async def compensate(self, name):
        return await self.call("compensate", name, undo.bind(name))

    async def first(self, name):
        await self.step(f"{name} asks", sends=[f"{name} b"])
        which, _ = await self.call("wait_first", name, {key: event(f"{name} {key}") for key in "ab"})
        return await self.step(f"{name} took {which}", sends=[f"{name} a"])

    async def winner(self, *awaitables):
        tasks = list(map(asyncio.ensure_future, awaitables))
        done, pending = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in pending:
            task.cancel()
        return [task in done for task in tasks]

    async def race(self, name):
        job = current_job()
        won = await self.winner(job.areceive(f"{name} a"), job.asleep(f"{name} b", 20))
        return await self.step(f"{name} took {won}", sends=[f"{name} a"])

    async def step_race(self, name):
        """A stored failure has no time: only the stored order says that it was second."""
        job, go = current_job(), asyncio.Event()

        async def slow():
            await go.wait()
            raise ConnectionError

        loser = asyncio.ensure_future(job.astep(f"{name} a", slow))
        won = await self.winner(asyncio.wait([loser]), job.astep(f"{name} b", int))
        go.set()
        await asyncio.gather(loser, return_exceptions=True)
        return str(won)

    async def timeout(self, name):
        try:
            return await asyncio.wait_for(current_job().areceive(name), 600)
        except TimeoutError:
            return await self.step(f"{name} late", sends=[name])


@callboard.job(name="programs.plain", max_attempts=5, retry_after=0, compensate_on=Exception)
def plain():
    next(World.current.main().__await__(), None)  # nothing in it suspends


@callboard.job(name="programs.awaiting", max_attempts=5, retry_after=0, compensate_on=Exception)
async def awaiting():
    await World.current.main()


@callboard.job(name="programs.child", max_attempts=1)
def child(name, until=None):
    return World.current.do(name, until=until)


@callboard.job(name="programs.undo")
def undo(name):
    World.current.undone.append(name)


def check(seed):
    def execute(**disturbed):
        with open_lab() as lab:
            world = World(seed, lab, **disturbed)
            return world, world.execute()

    straight, expected = execute()
    compensations = [name for kind, name, _ in reversed(straight.program) if kind == "compensate"]
    assert (expected[0], expected[3]) == (("failed", compensations) if straight.fails else ("completed", []))
    for point in straight.points:
        world, ended = execute(sleep_at=point)
        assert (ended, set(world.done.values())) == (expected, {1}), f"seed {seed}, asleep before {point!r}"
    for write in range(1, straight.writes + 1):
        world, ended = execute(crash_at=write)
        assert ended == expected, f"seed {seed}, crash {write}"
        under_way = 1 + any(branches for _, _, branches in world.program)
        assert world.done.total() - len(world.done) <= under_way, f"seed {seed}, crash {write}"


@pytest.mark.ci
@pytest.mark.parametrize(
    "seed", [*QUICK, *(pytest.param(seed, marks=pytest.mark.slow) for seed in SEEDS if seed not in QUICK)]
)
def test_a_program_ends_the_same_wherever_it_crashes_or_sleeps(seed):
    check(seed)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name"), [(RunState, "store_failure"), (RunState, "stage_order"), (ending, "needs_undo")]
)
def test_a_planted_bug_is_found(owner, name, monkeypatch):
    monkeypatch.setattr(owner, name, lambda *_: None)
    with pytest.raises(AssertionError):
        list(map(check, QUICK))
