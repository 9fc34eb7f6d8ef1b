"""asyncio's ways to do several things at once, over steps and waits."""

from __future__ import annotations

import asyncio
import gc
from contextlib import asynccontextmanager, suppress

import anyio
import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job
from callboard.core.definitions.hooks import hooks

DAY_S = 86_400


@pytest.fixture(scope="module", autouse=True)
def no_older_tasks():
    """Collect the tasks that other files have left, which asyncio would log within a test of this one."""
    gc.collect()


@pytest.fixture
def lab(caplog):
    with open_lab() as opened:
        yield opened
    gc.collect(1)
    assert not [record for record in (*caplog.get_records("call"), *caplog.records) if record.name == "asyncio"]


async def first_of(*awaitables, cancels=True):
    done, pending = await asyncio.wait(map(asyncio.ensure_future, awaitables), return_when=asyncio.FIRST_COMPLETED)
    for task in pending if cancels else ():
        task.cancel()
    return [task.result() for task in done]


@pytest.mark.ci
@pytest.mark.parametrize("cancels", [True, False])
@pytest.mark.parametrize("wakes_between", [True, False])
@pytest.mark.parametrize("own_loop", [False, True])
def test_the_first_event_stays_the_first(lab, cancels, wakes_between, own_loop):
    async def decide():
        job = current_job()
        lab.did += await first_of(job.areceive("a"), job.areceive("b"), cancels=cancels)
        await job.asleep("nap", DAY_S)

    def plain():
        asyncio.run(decide())

    assert (lab.start(plain if own_loop else decide), lab.did) == (["asleep"], [])
    lab.send("b")
    if wakes_between:
        assert lab.work() == ["asleep"]
    lab.send("a")
    lab.finish()
    assert set(lab.did) == {"b"}


async def by_timeout(awaitable, seconds):
    async with asyncio.timeout(seconds):
        return await awaitable


async def by_anyio(awaitable, seconds):
    with anyio.fail_after(seconds):
        return await awaitable


async def by_wait(awaitable, seconds):
    done, _ = await asyncio.wait([asyncio.ensure_future(awaitable)], timeout=seconds)
    if not done:
        raise TimeoutError
    return done.pop().result()


async def by_as_completed(awaitable, seconds):
    return await next(asyncio.as_completed([awaitable], timeout=seconds))


async def by_shield(awaitable, seconds):
    return await asyncio.wait_for(asyncio.shield(awaitable), seconds)


@pytest.mark.ci
@pytest.mark.parametrize("limit", [asyncio.wait_for, by_timeout, by_anyio, by_wait, by_as_completed, by_shield])
@pytest.mark.parametrize(
    ("sent_s", "awake"), [(DAY_S - 60, True), (DAY_S - 60, False), (DAY_S + 1, True), (DAY_S + 1, False)]
)
def test_a_timeout_outlasts_the_sleep_and_its_answer_stays(lab, limit, sent_s, awake):
    async def pay():
        job = current_job()
        try:
            lab.did.append(await limit(job.areceive("paid"), DAY_S))
        except TimeoutError:
            lab.did.append("late")
        await job.asleep("nap", 9 * DAY_S)

    assert lab.start(pay) == ["asleep"]
    lab.clock.advance(sent_s)
    if awake:
        assert lab.work() == ["asleep"] * (sent_s > DAY_S)
    lab.send("paid")
    lab.work(0 if awake else DAY_S)
    lab.finish()
    assert set(lab.did) == {"paid" if sent_s < DAY_S else "late"}


def test_a_timeout_around_several_waits_counts_from_its_beginning(lab):
    async def pay():
        async with asyncio.timeout(100):
            await current_job().asleep("nap", 60)
            await current_job().areceive("paid")

    lab.start(pay, max_attempts=1)
    assert [lab.work(60), lab.work(40)] == [["asleep"], ["failed"]]


@pytest.mark.parametrize("by_asyncio", [True, False])
def test_another_timeout_that_ends_the_attempt_does_not_undo_a_caught_one(lab, by_asyncio):
    async def pay():
        job = current_job()
        with suppress(TimeoutError):
            return await asyncio.wait_for(job.areceive("paid"), DAY_S)
        await job.astep("too late", lab.send, "paid")
        if job.attempt == 1:
            if by_asyncio:
                await asyncio.wait_for(asyncio.sleep(5), 0.01)
            raise TimeoutError
        return "late"

    lab.start(pay)
    assert lab.finish() == "late"


def test_a_timeout_that_a_callback_reschedules_still_fires(lab):
    async def pay():
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(None) as limit:
            loop.call_soon(limit.reschedule, loop.time() + 100)
            await current_job().areceive("paid")

    assert [lab.start(pay, max_attempts=1), lab.work(100)] == [["asleep"], ["failed"]]


def test_reminders_while_one_event_is_awaited(lab):
    async def collect():
        job = current_job()
        for day in range(9):
            with suppress(TimeoutError):
                return day, await asyncio.wait_for(job.areceive("paid"), DAY_S)
            await job.astep(f"remind {day}", lab.do, day)
        return None

    lab.start(collect)
    lab.work(DAY_S)
    lab.work(DAY_S)
    lab.send("paid")
    assert (lab.finish(), lab.did) == ([2, "paid"], [0, 1])


@pytest.mark.parametrize("caught", [True, False])
def test_a_step_that_timed_out_is_tried_again_only_if_that_ended_the_attempt(lab, caught):
    async def card(limit):
        lab.do("card")
        if len(lab.did) == 1:
            await limit.wait()

    async def pay():
        job = current_job()
        with suppress(*[TimeoutError] * caught):
            try:
                await asyncio.wait_for(job.astep("card", card, asyncio.Event()), 2)
            finally:
                await job.astep("log", int)
        await job.asleep("nap", 5)

    lab.start(pay)
    assert (lab.finish(), lab.did) == (None, ["card"] * (2 - caught))


@pytest.mark.parametrize("together", ["gather", "exceptions", "group", "anyio"])
def test_steps_and_other_work_beside_a_sleep_are_finished(lab, together):
    async def work():
        for name in "ab":
            await asyncio.sleep(0.06)
            await current_job().astep(name, lab.do, name)

    async def both():
        job = current_job()
        if together == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(job.asleep("nap", DAY_S))
                group.create_task(work())
        elif together == "anyio":
            async with anyio.create_task_group() as group:
                group.start_soon(job.asleep, "nap", DAY_S)
                group.start_soon(work)
        else:
            await asyncio.gather(job.asleep("nap", DAY_S), work(), return_exceptions=together == "exceptions")
        lab.do("end")

    assert (lab.start(both), lab.did) == (["asleep"], ["a", "b"])
    assert (lab.work(DAY_S), lab.did) == (["completed"], ["a", "b", "end"])


def test_an_event_ends_a_race_with_a_step_that_still_runs(lab):
    async def endless():
        lab.do("began")
        lab.send("stop")
        await asyncio.Event().wait()

    async def race():
        job = current_job()
        first = await first_of(job.astep("work", endless), job.areceive("stop"))
        await job.asleep("nap", 5)
        return first

    lab.start(race)
    assert (lab.finish(), lab.did) == (["stop"], ["began"])


@pytest.mark.parametrize("cancels", [True, False])
def test_a_winner_that_is_no_step_stays_the_winner(lab, cancels):
    async def race():
        job = current_job()
        lab.did += await first_of(asyncio.sleep(0.1, "timer"), job.areceive("a"), cancels=cancels)
        await job.asleep("nap", 5)

    lab.start(race)
    lab.send("a")
    lab.finish()
    assert set(lab.did) == {"timer"}


def test_a_long_asyncio_sleep_beside_a_wait_is_refused(lab):
    async def race():
        tasks = map(asyncio.ensure_future, (asyncio.sleep(DAY_S), current_job().areceive("a")))
        lab.did += await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)

    assert (lab.start(race), lab.did) == (["failed"], [])
    assert "asyncio.sleep(86400) beside 'a'" in lab.queue.job(lab.id).error


def test_children_behind_a_semaphore_run_side_by_side(lab):
    def part(number):
        current_job().step("begin", lab.do, number)
        current_job().sleep("work", 10)
        return number

    child = as_job(part)

    async def whole():
        room = asyncio.Semaphore(3)

        async def one(number):
            async with room:
                return await current_job().arun(f"part {number}", child.bind(number))

        return await asyncio.gather(*map(one, range(5)))

    assert (lab.start(whole), lab.did) == (["asleep"], [0, 1, 2])
    assert lab.finish() == [0, 1, 2, 3, 4]


@pytest.mark.parametrize("around", [lambda one: one, asyncio.gather, first_of, lambda one: asyncio.wait_for(one, 99)])
def test_a_sleep_is_no_cancel(lab, around):
    async def wait():
        try:
            await around(current_job().areceive("a"))
        except BaseException as error:
            lab.did.append(type(error))
            raise

    assert (lab.start(wait), lab.did) == (["asleep"], [callboard.Asleep])


def test_the_timeout_of_a_hook_is_for_one_run(lab, monkeypatch):
    @asynccontextmanager
    async def limit(_job):
        async with asyncio.timeout(60):
            yield

    async def nap():
        await current_job().asleep("nap", DAY_S)

    monkeypatch.setattr(hooks, "around", [limit])
    assert [lab.start(nap), lab.work(61), lab.work(DAY_S)] == [["asleep"], [], ["completed"]]


def test_new_code_may_drop_and_add_branches(lab):
    names = ["a", "b", "c"]

    async def work():
        job = current_job()
        done = await asyncio.gather(*(job.astep(name, lab.do, name) for name in names))
        await job.asleep("nap", 5)
        return done

    lab.start(work)
    names[:] = ["d", "c"]
    assert (lab.finish(), lab.did) == (["d", "c"], ["a", "b", "c", "d"])
