"""The newest push of a replacing key wins: real jobs' code on each store."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from durable_rig import DAY_S, Days
from storekit import pools

import callboard
from callboard import Unique
from callboard.core.erasure.customer import Customer
from callboard.core.erasure.run import Erasure
from callboard.core.errors import Conflict, PushOutcomeUnknown, QueueFull, StoreUnavailable
from callboard.core.kv.kinds import DATA, REPLACING
from callboard.core.records import QueueLimits
from callboard.core.scheduling import replace
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.cron_ticks import fire_ticks
from callboard.core.scheduling.schedule import due, ticks_of

MAIN = Unique("build:main", replace=True)
UNDONE = []


@callboard.job(name="replace.undo")
def undo(what: str):
    UNDONE.append(what)


@callboard.job(name="replace.build", unique=Unique("build:{branch}", replace=True))
def build(how: str = "", branch: str = "main"):
    job = callboard.current_job()
    if "fails" in how:
        raise callboard.PermanentError(branch)
    if "repeats" in how:
        for job_id in ("dropped", "next"):
            callboard.connect().later(DAY_S, build.bind(), id=job_id)
    if "sleeps" in how:
        job.compensate("undo", undo.bind(job.job_id))
        job.sleep("nap", DAY_S)


@callboard.job(name="replace.repeat")
async def repeat():
    await callboard.connect().alater(DAY_S, build.bind(), id="next")


class Replacing(Days):
    def lead(self):
        super().lead()
        replace.settle_all(self.rig.store, self.rig.epoch)
        super().lead()

    def push(self, job_id, how="", **options):
        return self.queue.push(build.bind(how), id=job_id, **options)

    def states(self, *job_ids):
        return " ".join(self.queue.job(job_id).state for job_id in job_ids)

    def has_entries(self, kind):
        return bool(self.rig.store.read_entries([], lengths_of=kind).lengths)


@pytest.fixture
def engine(rig):
    UNDONE.clear()
    return Replacing(rig)


@contextmanager
def pusher_dies():
    def fail(*_):
        raise StoreUnavailable("cut off")

    with pytest.MonkeyPatch.context() as patch, pytest.raises(PushOutcomeUnknown, match="push again with id="):  # noqa: PT012
        patch.setattr(replace, "_settle", fail)
        yield


@pytest.mark.ci
@pytest.mark.parametrize("state", ["running", "ready", "delayed", "asleep", "serial"])
def test_a_push_cancels_the_previous_job_and_leaves_nothing_behind(engine, rig, state):
    serial = "k" if state == "serial" else None
    engine.push("old", "sleeps", delay=60 * (state == "delayed"), serial=serial)
    outcome = engine.execute(engine.take()) if state == "running" else None
    if state in ("asleep", "serial"):
        engine.work()
    assert engine.push("new", serial=serial) == "new"
    if outcome:
        assert rig.store.beat(engine.session, pools("q")).cancels
        engine.finish(outcome)
    assert not engine.has_entries(REPLACING)
    engine.work(2)
    assert (engine.states("old", "new"), UNDONE) == ("cancelled completed", ["old"] * (state not in "ready delayed"))
    with pytest.raises(callboard.JobFailed, match="was cancelled: Replaced: job new has replaced it"):
        engine.result("old")
    rig.clock.advance(90 * DAY_S)
    rig.store.prune(rig.epoch, 100)
    assert not engine.has_entries(DATA)


def test_other_keys_and_repeated_ids_cancel_nothing(engine):
    engine.push("plain", unique="build:main")
    engine.queue.push(build.bind(branch="main "), id="other")
    assert [engine.push(job_id) for job_id in ("a", "b", "a", "b", "plain")] == ["a", "b", "a", "b", "plain"]
    assert engine.states("plain", "other", "a", "b") == "ready ready cancelled ready"


@pytest.mark.ci
def test_of_concurrent_pushes_the_last_in_the_store_survives(engine, rig):
    with ThreadPoolExecutor(6) as pool:
        ids = list(pool.map(engine.push, map(str, range(18))))
    in_order = [job.id for job in sorted(rig.store.records(ids), key=lambda job: job.ref)]
    assert engine.states(*in_order) == "cancelled " * 17 + "ready"


@pytest.mark.ci
@pytest.mark.parametrize("by", ["leader", "repeat", "next push"])
def test_the_cancel_outlasts_its_pusher(engine, by):
    engine.push("a")
    with pusher_dies():
        engine.push("b")
    engine.lead() if by == "leader" else engine.push("b" if by == "repeat" else "c")
    assert engine.states("a", "b") == ("cancelled cancelled" if by == "next push" else "cancelled ready")
    assert not engine.has_entries(REPLACING)


def test_a_reused_id_is_not_replaced(engine, rig):
    engine.push("a")
    with pusher_dies():
        engine.push("b")
    rig.store.purge("q")
    rig.clock.advance(1)
    engine.queue.push_many([undo.bind("")] * 2, ids=["a", "b"])
    assert engine.states("a", "b", engine.push("c")) == "ready ready ready"


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize(
    ("how", "end"), [("repeats", "completed"), ("repeats, sleeps", "cancelled"), ("workflow", "completed")]
)
def test_a_job_that_replaces_itself_ends_its_run(engine, rig, how, end):
    engine.queue.push(callboard.chain(repeat.bind()) if how == "workflow" else build.bind(how), id="a", unique=MAIN)
    outcome = engine.execute(engine.take())
    engine.lead()
    assert not rig.store.beat(engine.session, pools("q")).cancels
    engine.finish(outcome)
    engine.work()
    assert (engine.states("a"), [job.id for job in engine.queue.jobs(state="delayed")]) == (end, ["next"])
    assert not engine.has_entries(REPLACING)


@pytest.mark.ci
@pytest.mark.commit("memory")
def test_a_workflow_is_replaced_with_its_jobs_and_its_id_can_be_reused(engine, rig):
    def push(flow_id):
        return engine.queue.push(callboard.chain(undo.bind(flow_id), undo.bind(flow_id)), id=flow_id, unique=MAIN)

    assert [push("a"), push("b"), push("a")] == ["a", "b", "a"]
    engine.work()
    with pytest.raises(callboard.JobFailed, match="job b has replaced it"):
        engine.result("a")
    push("c")
    with pytest.raises(Conflict, match="job c has replaced it"):
        engine.queue.rerun("b", next(iter(engine.queue.steps("b"))))
    engine.finish(engine.execute(engine.take()))
    rig.store.purge("q")
    rig.clock.advance(1)
    push("c")
    engine.work()
    assert UNDONE == ["b", "b", "c", "c", "c"]


@pytest.mark.ci
@pytest.mark.parametrize("is_workflow", [False, True])
def test_a_tick_replaces_the_job_of_the_last_one(engine, rig, is_workflow):
    scheduler = callboard.Scheduler(engine.queue)
    job = callboard.chain(undo.bind("")) if is_workflow else undo.bind("")
    scheduler.add(job, "* * * * *", unique=MAIN)
    ids = [engine.queue.push(job, unique=MAIN)]
    with scheduler:
        for _ in range(2):
            rig.clock.advance(60)
            (row,) = read_schedules(rig.store)
            fire_ticks(rig.store, rig.epoch, ticks := ticks_of(row, due(row, rig.store.store_now_ms())))
            ids.append(ticks[-1].jobs[0].id)
    engine.work()
    assert (engine.states(*ids), UNDONE) == ("cancelled cancelled completed", [""])


@pytest.mark.ci
@pytest.mark.commit("memory")
def test_a_failed_job_can_be_retried_until_it_is_replaced(engine):
    engine.push("a", "fails")
    engine.work()
    engine.queue.failed.retry("a")
    engine.push("b", "fails")
    engine.work()
    engine.push("c", "fails")
    engine.work()
    for action in (engine.queue.failed.retry, lambda job_id: engine.queue.rerun(job_id, "nap")):
        with pytest.raises(Conflict, match="job c has replaced it"):
            action("b")
    assert (engine.queue.failed.retry_all(), engine.states("a", "b", "c")) == (1, "cancelled failed ready")


def test_a_fork_takes_the_key_once_that_is_free(engine):
    engine.push("a")
    engine.push("b")
    with pytest.raises(Conflict, match="job b holds its unique key"):
        engine.queue.fork("a")
    engine.queue.cancel("b")
    assert engine.queue.fork("a", id="fork") == engine.queue.fork("a", id="fork")
    assert engine.states("fork", engine.push("c")) == "cancelled ready"
    assert [engine.queue.job(job_id).error for job_id in ("b", "fork")] == ["", "job c has replaced it"]


def test_a_full_queue_keeps_the_previous_job(engine, rig):
    engine.push("a")
    rig.store.set_limits("q", QueueLimits(1, None))
    with pytest.raises(QueueFull):
        engine.push("b")
    assert (engine.states("a"), engine.has_entries(REPLACING)) == ("ready", False)


@pytest.mark.ci
def test_an_erasure_leaves_no_entry(engine, rig):
    engine.push("a", tenant="acme")
    with pusher_dies():
        engine.push("b", tenant="acme")
    Erasure(rig.store, Customer(tenant="acme")).run(rig.clock.advance, 0)
    assert not any(map(engine.has_entries, (DATA, REPLACING)))
