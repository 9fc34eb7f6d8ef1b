"""`drain(check_replay=True)` replays a job after each step, and says where it diverged."""

from __future__ import annotations

import asyncio
import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job, testing


@pytest.fixture
def lab():
    with open_lab() as opened:
        yield opened


def check(lab, function, **options):
    lab.id = lab.queue.push(as_job(function, **options).bind())
    return [run.outcome for run in testing.drain(lab.queue, delayed=True, check_replay=True).runs if run.id == lab.id]


def job_of(calls, *, is_async):
    def plain():
        for name, argument in calls():
            current_job().step(name, str, argument)

    async def awaiting():
        for name, argument in calls():
            await current_job().astep(name, str, argument)

    return awaiting if is_async else plain


@pytest.mark.parametrize("is_async", [False, True])
def test_job_is_replayed_after_each_step_within_one_reported_run(lab, is_async):
    assert check(lab, job_of(lambda: lab.do(["a1", "b1", "c1"]), is_async=is_async)) == ["completed"]
    assert len(lab.did) == 4


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(
    ("first", "later", "message"),
    [
        ("a1 b1", "a1 c1", r"called 'c' \(.*replay_check.py:\d+\) where it had called 'b'"),
        ("a1 b1", "b1 a1", "called 'b' .* where it had called 'a'"),
        ("a1 b1", "a1", "returned without calling 'b'"),
        ("a1", "a1 b1", "called 'b' .* where it had returned"),
        ("a1", "a2", "'a'.*argument.*test_testing_replay_check.py"),
        ("a1 b1", "a1 bad", "raised ValueError.* where it had called 'b'"),
    ],
)
def test_divergence_is_named(lab, is_async, first, later, message):
    runs = itertools.chain([first], itertools.repeat(later))
    with pytest.raises(AssertionError, match=message):
        check(lab, job_of(lambda: next(runs).split(), is_async=is_async))


def test_divergence_among_gathered_steps_is_named_by_adrain(lab):
    numbers = itertools.count()

    async def work():
        await asyncio.gather(*(current_job().astep(f"pay {next(numbers)}", int) for _ in range(2)))

    as_job(work).push()
    with pytest.raises(AssertionError, match="without calling 'pay 0'"):
        asyncio.run(testing.adrain(lab.queue, check_replay=True))


def test_sound_job_does_the_same_with_and_without_the_check(lab):
    child = as_job(lambda: current_job().step("child", lab.do, "child"))

    def work():
        job = current_job()
        job.compensate("undo", child.bind())
        job.emit("heading")
        job.step("text", job.emit, "text")
        try:
            job.step("card", lab.do, "card", 9)
        except ConnectionError:
            job.step("invoice", callboard.step(lab.do, retry_after=5), "invoice", 1)
        for _ in range(3):
            with suppress(ConnectionError):
                job.step("loop", lab.do, "loop", 2)
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda name: job.step(name, lab.do, "thread"), "abc"))
        job.step("flaky", lab.do, "flaky", 1)
        job.state["count"] = job.state.get("count", 0) + 1
        try:
            return job.run("child", child.bind()), job.receive("never", 5)
        finally:
            job.step("cleanup", lab.do, "cleanup")

    lab.start(work, serial="key")
    expected, lab.did = (lab.finish(), lab.did), []
    check(lab, work, serial="key")
    assert ((lab.finish(), lab.did), lab.queue.state("key")) == (expected, {"count": 2})


def test_races_and_tasks_raise_no_false_alarm(lab):
    async def branch(name):
        for number in range(2):
            await current_job().astep(f"{name}{number}", lab.do, f"{name}{number}")

    async def work():
        job = current_job()
        await asyncio.gather(branch("a"), branch("b"), return_exceptions=True)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(branch("c"))
        with suppress(TimeoutError):
            await asyncio.wait_for(job.astep("slow", asyncio.Event().wait), 0.01)
        with suppress(TimeoutError):
            async with asyncio.timeout(60):
                await branch("d")
                await job.areceive("never")

    assert check(lab, work) == ["asleep", "completed"]
    assert sorted(lab.did) == [name + number for name in "abcd" for number in "01"]


def test_at_most_once_job_is_not_replayed(lab):
    check(lab, lambda: current_job().step("a", str, lab.do("top")), at_most_once=True)
    assert lab.did == ["top"]
