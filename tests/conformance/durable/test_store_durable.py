"""Sleep, events and runs of other jobs: real jobs' code on each store. The rules are in docs/internals/durable.md."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard.actors.leader.round_writer import RoundWriter
from callboard.actors.leader.wakeups import wake
from callboard.backends.durable import job_waits
from callboard.core.definitions.hooks import hooks
from callboard.core.durable import events
from callboard.core.durable.history_format import read_pages, whole
from callboard.core.errors import StaleEpoch
from callboard.core.kv.kinds import AWAITS, EVENT, STEP, WAKES
from callboard.core.monitoring.step_views import steps_and_waits
from callboard.core.records import JobState, OutcomeKind
from callboard.core.workflows.stored_plans import read_feed
from callboard.pushes import events as sending

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic

DONE: list[object] = []


@pytest.fixture
def days(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> Days:
    monkeypatch.setattr(sending, "_send_and_wake", lambda *_: False)  # these are the rules by which the leader wakes
    DONE.clear()
    return Days(rig)


@callboard.job(name="days.nap")
def nap(after: float) -> str:
    job = callboard.current_job()
    job.step("before", DONE.append, "before")
    job.sleep("nap", after)
    job.step("after", DONE.append, "after")
    return "rested"


@callboard.job(name="days.approve")
def approve(timeout: float | None = None, then_s: float = 0.0):
    job = callboard.current_job()
    answer = job.receive("approved", timeout=timeout, default="nobody")
    job.sleep("then", then_s)
    return answer


def entries_left(rig: Rig) -> dict[str, int]:
    found = {
        kind: sum(rig.store.read_entries([], lengths_of=kind).lengths.values()) for kind in (STEP, EVENT, AWAITS, WAKES)
    }
    return {kind: entries for kind, entries in found.items() if entries}


# Sleep


def test_a_sleep_ends_the_run_costs_no_attempt_and_repeats_no_step(days: Days):
    job_id = days.queue.push(nap.bind(30 * DAY_S), max_attempts=1)
    assert days.work() == 1
    assert (days.rig.state(job_id), DONE) == (JobState.DELAYED, ["before"])
    assert days.work(30 * DAY_S - 1) == 0
    assert days.work(1) == 1
    assert (days.result(job_id), DONE, days.rig.record(job_id).attempts) == ("rested", ["before", "after"], 1)


@callboard.job(name="days.naps")
def naps(times: int, *, fails: bool = False) -> None:
    job = callboard.current_job()
    for number in range(times):
        job.step(f"step {number}", DONE.append, number)
        job.sleep(f"nap {number}", 100)
    if fails:
        raise ValueError("after the naps")


@pytest.mark.ci
def test_a_step_and_a_sleep_take_two_reads_and_three_writes(days: Days, monkeypatch: pytest.MonkeyPatch):
    job_id, store, calls = days.queue.push(naps.bind(2)), days.rig.store, []
    days.work()
    days.rig.clock.advance(100)
    days.lead()
    woken = days.take()

    def counted(name: str):
        method = getattr(store, name)
        return lambda *args, **options: (calls.append(name), method(*args, **options))[1]

    with monkeypatch.context() as patch:
        for name in ("read_entries", "apply_changes"):
            patch.setattr(store, name, counted(name))
        outcome = days.execute(woken)
    # The history and the clock; the step, the deadline and the wait.
    assert (calls.count("read_entries"), calls.count("apply_changes")) == (2, 3), calls
    days.finish(outcome)
    assert events.awaited_by(store, [job_id])[job_id].name == "nap 1"
    assert (days.work(99), days.work(1), days.result(job_id)) == (0, 1, None)


def test_a_sleep_that_is_over_is_not_shown_and_goes_with_its_job(days: Days):
    read_waits = pytest.importorskip("callboard.api.jobs").read_waits  # it needs the extra for the HTTP API
    job_id = days.queue.push(naps.bind(1, fails=True), max_attempts=2, retry_after=500)
    days.work()
    assert [one.name for one in read_waits(days.rig.store, [job_id])[job_id]] == ["nap 0"]
    days.work(100)
    assert (days.rig.state(job_id), read_waits(days.rig.store, [job_id])) == (JobState.DELAYED, {})
    assert days.rig.store.purge("q") == 1
    assert AWAITS not in entries_left(days.rig)


def test_instants_are_written_at_the_first_time(days: Days):
    job_id = days.queue.push(approve.bind(100))
    lost = days.take()
    days.execute(lost)
    days.rig.clock.advance(60)
    days.rig.succeed(days.session, lost, OutcomeKind.LOST)
    assert days.work() == 1
    assert days.work(40) == 1
    assert days.result(job_id) == "nobody"


def test_woken_job_checks_whether_it_is_due(days: Days):
    job_id = days.queue.push(nap.bind(100))
    days.finish(days.execute(days.take())._replace(delay_s=10))
    assert (days.work(10), DONE) == (1, ["before"])
    assert (days.work(90), days.result(job_id)) == (1, "rested")


def test_losses_count_from_each_sleep(days: Days):
    job_id = days.queue.push(nap.bind(100))
    days.rig.succeed(days.session, days.take(), OutcomeKind.LOST)
    assert days.rig.record(job_id).losses == 1
    days.work()
    assert days.rig.record(job_id).losses == 0


def test_a_sleep_until_an_instant(days: Days):
    @callboard.job(name="days.until")
    def until(when: datetime) -> None:
        callboard.current_job().sleep("until", when)

    now = datetime.fromtimestamp(days.rig.store.store_now_ms() / 1000, UTC)
    past, coming = (days.queue.push(until.bind(now + timedelta(days=one))) for one in (-1, 1))
    days.work()
    assert [days.rig.state(one) for one in (past, coming)] == [JobState.COMPLETED, JobState.DELAYED]
    assert (days.work(DAY_S - 1), days.work(1)) == (0, 1)


def test_a_job_that_catches_everything_sleeps_all_the_same(days: Days):
    @callboard.job(name="days.stubborn")
    def stubborn() -> str:
        job = callboard.current_job()
        with suppress(BaseException):
            job.sleep("nap", 100)
        with suppress(BaseException):
            job.step("too early", DONE.append, "step")
        return "done"

    job_id = days.queue.push(stubborn.bind())
    days.work()
    assert (days.rig.state(job_id), DONE) == (JobState.DELAYED, [])
    days.work(100)
    assert (days.result(job_id), DONE) == ("done", ["step"])


def test_a_hook_that_swallows_everything_completes_no_sleeper(days: Days, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(hooks, "around", [lambda _job: suppress(BaseException)])
    job_id = days.queue.push(nap.bind(100))
    days.work()
    assert (days.rig.state(job_id), DONE) == (JobState.DELAYED, ["before"])


def test_at_most_once_jobs_cannot_sleep(days: Days):
    job_id = days.queue.push(nap.bind(100), at_most_once=True)
    days.work()
    with pytest.raises(callboard.JobFailed, match=r"would sleep.*at_most_once"):
        days.result(job_id)


def test_a_name_comes_once_among_steps_sleeps_and_events(days: Days):
    @callboard.job(name="days.twice")
    def twice() -> None:
        job = callboard.current_job()
        job.sleep("pause", 0)
        job.receive("pause")

    job_id = days.queue.push(twice.bind())
    assert days.work() == 1
    with pytest.raises(callboard.JobFailed, match="'pause' comes twice"):
        days.result(job_id)


def test_async_jobs_sleep_and_wait_and_fail_where_they_forget_to_await(days: Days):
    @callboard.job(name="days.async")
    async def both(*, forgets: bool) -> list:
        job = callboard.current_job()
        sleep = job.asleep("nap", 10)
        if forgets:
            sleep.close()
            return []
        await sleep
        async with asyncio.TaskGroup() as group:
            answers = [group.create_task(job.areceive(name)) for name in "ab"]
        return [one.result() for one in answers]

    good, bad = (days.queue.push(both.bind(forgets=one)) for one in (False, True))
    days.work()
    days.work(10)
    for name in "ba":
        assert days.rig.state(good) is JobState.DELAYED
        days.queue.send(good, name, name)
        days.work()
    assert days.result(good) == ["a", "b"]
    with pytest.raises(callboard.JobFailed, match=r"asleep\('nap'\) was never awaited"):
        days.result(bad)


def test_a_job_remembers_more_than_one_page_has_room_for(days: Days):
    def make(number: int) -> bytes:
        DONE.append(number)
        return bytes([number]) * 60_000

    @callboard.job(name="days.much")
    def much() -> bool:
        job = callboard.current_job()
        parts = [job.step(f"part {number}", make, number) for number in range(10)]
        job.sleep("nap", 1)
        return parts == [bytes([number]) * 60_000 for number in range(10)]

    job_id = days.queue.push(much.bind())
    days.work()
    days.work(1)
    assert (days.result(job_id), DONE) == (True, list(range(10)))
    did = steps_and_waits(whole(read_pages(lambda page: days.rig.store.remembered(job_id, page))))
    assert [one.name for one in did] == [*(f"part {number}" for number in range(10)), "nap"]


# Events


@pytest.mark.parametrize("options", [{}, {"limit": "key"}, {"tenant": "acme"}], ids=["plain", "key", "tenant"])
def test_an_event_wakes_who_waits(days: Days, options: dict):
    job_id = days.queue.push(approve.bind(), **options)
    assert (days.work(), days.work(400 * DAY_S)) == (1, 0)
    assert days.queue.send(job_id, "another one")
    assert days.work() == 0
    assert days.queue.send(job_id, "approved", {"by": "Ada"})
    assert (days.work(), days.result(job_id)) == (1, {"by": "Ada"})


def test_a_sleeper_holds_no_key(days: Days):
    days.queue.push(approve.bind(), limit="key")
    other = days.queue.push(nap.bind(0), limit="key")
    days.work()
    assert days.result(other) == "rested"


def test_an_event_may_come_first_also_to_a_job_of_a_batch(days: Days):
    ids = days.queue.push_many([approve.bind() for _ in range(3)])
    assert days.queue.send(ids[1], "approved", None)
    assert days.work() == 3
    assert [days.rig.state(one) for one in ids] == [JobState.DELAYED, JobState.COMPLETED, JobState.DELAYED]
    assert days.result(ids[1]) is None


def test_an_event_is_written_only_where_there_is_none(days: Days):
    job_id = days.queue.push(approve.bind())
    assert days.queue.send(job_id, "approved", 1)
    assert not days.queue.send(job_id, "approved", 2)
    assert days.rig.store.apply_changes([events.answer(job_id, events.Answer("approved", 0, None))]).done == (False,)
    days.work()
    assert days.result(job_id) == 1


def test_an_event_stays_when_it_was_used(days: Days):
    job_id = days.queue.push(approve.bind(None, 100))
    days.queue.send(job_id, "approved", 1)
    days.work()
    days.work(100)
    assert days.result(job_id) == 1


def test_the_deadline_is_written_as_an_event(days: Days):
    job_id = days.queue.push(approve.bind(14 * DAY_S, 100))
    days.work()
    assert days.work(14 * DAY_S) == 1
    assert not days.queue.send(job_id, "approved")
    days.work(100)
    assert days.result(job_id) == "nobody"


def test_the_deadline_holds_though_the_job_has_not_woken_up(days: Days):
    job_id = days.queue.push(approve.bind(100))
    days.work()
    days.rig.clock.advance(100)
    assert not days.queue.send(job_id, "approved")
    days.work()
    assert days.result(job_id) == "nobody"


def test_job_checks_again_after_registering_its_wait(days: Days, monkeypatch: pytest.MonkeyPatch):
    job_id, store_awaited = days.queue.push(approve.bind()), job_waits.JobWaits._store_awaited

    def late(self, awaited):
        days.queue.send(job_id, "approved", "just now")
        days.lead()
        return store_awaited(self, awaited)

    monkeypatch.setattr(job_waits.JobWaits, "_store_awaited", late)
    days.work()
    assert days.result(job_id) == "just now"
    assert AWAITS not in entries_left(days.rig)


@pytest.mark.parametrize("options", [{}, {"limit": "key"}], ids=["plain", "key"])
def test_a_call_stays_while_its_job_falls_asleep(days: Days, options: dict):
    job_id = days.queue.push(approve.bind(), **options)
    days.lead()
    asleep = days.execute(days.take())
    days.queue.send(job_id, "approved")
    days.lead()
    days.rig.clock.advance(2)
    days.finish(asleep)
    days.work()
    days.work(2)
    assert days.result(job_id) is True


def test_only_who_sleeps_is_woken(days: Days):
    job_id = days.queue.push(approve.bind())
    days.work()
    days.queue.send(job_id, "approved")
    days.rig.store.cancel(job_id)
    assert (days.work(), days.rig.state(job_id)) == (0, JobState.CANCELLED)
    assert WAKES not in entries_left(days.rig)


def test_a_deposed_leader_wakes_nobody_and_the_next_one_does(days: Days):
    job_id = days.queue.push(approve.bind())
    days.work()
    days.queue.send(job_id, "approved")
    found = read_feed(days.rig.store, days.rig.epoch, 10)
    wake(days.rig.store, writer := RoundWriter(days.rig.store, days.rig.depose()), found)
    with pytest.raises(StaleEpoch):
        writer.flush()
    assert days.rig.state(job_id) is JobState.DELAYED
    days.admission_control.begin()
    assert days.work() == 1


def test_nobody_gets_an_event_of_a_job_that_is_not_there_or_has_ended(days: Days):
    job_id = days.queue.push(nap.bind(0))
    days.work()
    for one, why in ((job_id, "has completed"), ("order:71", "no job has the id")):
        with pytest.raises(callboard.NotFound, match=why):
            days.queue.send(one, "approved")


@pytest.mark.parametrize("reported", [True, False])
@pytest.mark.parametrize("began", [True, False])
def test_events_go_with_their_job(days: Days, *, reported: bool, began: bool):
    job_id = days.queue.push(approve.bind(), id="order:17")
    if began:
        days.work()
    days.queue.send(job_id, "something else")
    if reported:
        days.lead()
    days.rig.store.purge("q")
    days.lead()
    assert entries_left(days.rig) == {}


def test_one_job_of_a_workflow_takes_an_event_that_came_early(days: Days):
    flow_id = days.queue.push(callboard.group([approve.bind(100), approve.bind(100)]))
    days.queue.send(flow_id, "approved", "yes")
    days.work()
    days.work(100)
    assert days.result(flow_id).count("yes") == 1


# Other jobs


@callboard.job(name="days.double")
def double(number: int) -> int:
    DONE.append(number)
    if number < 0:
        raise callboard.PermanentError("below zero")
    return 2 * number


@callboard.job(name="days.parent")
def parent(number: int) -> list:
    job = callboard.current_job()
    one = job.run("one", double.bind(number))
    more = job.run("more", callboard.group([double.bind(one), double.bind(one + 1)]))
    job.sleep("nap", 400 * DAY_S)
    return [one, more]


def test_a_job_runs_others_once_and_keeps_their_results(days: Days):
    job_id = days.queue.push(parent.bind(1))
    days.work()
    days.work(400 * DAY_S)
    assert (days.result(job_id), DONE) == ([2, [4, 6]], [1, 2, 3])


def test_parent_learns_of_its_childs_failure(days: Days):
    job_id = days.queue.push(parent.bind(-1), max_attempts=1)
    days.work()
    with pytest.raises(callboard.JobFailed, match="JobFailed"):
        days.result(job_id)
    assert DONE == [-1]
