"""Forks and reruns of durable jobs on each store: in each state, under races, and with what they leave behind."""

from __future__ import annotations

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard.actors.admin.commands import execute
from callboard.core.body import read_body
from callboard.core.durable import restarts
from callboard.core.errors import Conflict
from callboard.core.kv.kinds import OF_A_JOB
from callboard.core.messages import RetryAllFailed, RetryJobs
from callboard.core.records import JobState

pytestmark = pytest.mark.store_agnostic

LOG = []
PRICE = {}
KEYS = pytest.mark.parametrize("keys", [{}, {"tenant": "acme"}, {"serial": "k"}], ids=["plain", "tenant", "serial"])


@pytest.fixture
def engine(rig):
    LOG.clear()
    PRICE["cents"] = -5
    return Days(rig)


def logged(name, value=None):
    LOG.append(name)
    return value


@callboard.job(name="restarts.credit")
def credit(size=1, *, checks=False):
    job = callboard.current_job()
    receipt = job.step("charge", lambda: logged("charge", "x" * size))
    cents = job.step("amount", lambda: logged("amount", PRICE["cents"]))
    if checks and cents < 0:
        raise callboard.PermanentError("a negative amount")
    job.sleep("grace", DAY_S)
    return [len(receipt), cents]


def pushed(engine, *times_s, job=None, **options):
    job_id = engine.queue.push(job or credit.bind(), **options)
    for after_s in (0, *times_s):
        engine.work(after_s)
    PRICE["cents"] = 5
    return job_id


def assert_repaired(engine, job_id, size=1):
    engine.work()
    engine.work(DAY_S + 1)
    assert (engine.result(job_id), LOG) == ([size, 5], ["charge", "amount", "amount"])


@pytest.mark.ci
@KEYS
@pytest.mark.parametrize("state", ["asleep", "due", "paused", "failed"])
def test_rerun_repeats_only_the_step_and_later_ones(engine, rig, keys, state):
    job_id = pushed(engine, job=credit.bind(checks=state == "failed"), **keys)
    rig.store.set_paused("q", paused=state == "paused")
    if state in ("due", "paused"):
        rig.clock.advance(DAY_S + 1)
        engine.lead()
    engine.queue.rerun(job_id, "amount")
    rig.store.set_paused("q", paused=False)
    engine.work(61)
    assert_repaired(engine, job_id)
    assert rig.store.counts(["q"])[0][1:5] == (0, 0, 0, 0)


@pytest.mark.parametrize("was_due", [True, False])
def test_rerun_changes_nothing_if_a_node_takes_the_job_meanwhile(engine, rig, was_due):
    job_id = pushed(engine)
    rig.clock.advance(DAY_S + 1)
    if was_due:
        engine.lead()
    planned = restarts.plan("rerun", restarts.StoredJob(rig.store, rig.store.job(job_id)), "amount")
    engine.lead()
    taken = engine.take()
    with pytest.raises(Conflict, match="changing state"):
        restarts.rerun(planned)
    with pytest.raises(Conflict, match="is running"):
        engine.queue.rerun(job_id, "amount")
    engine.finish(engine.execute(taken))
    assert engine.result(job_id) == [1, -5]


def test_of_two_concurrent_reruns_one_applies(engine, rig):
    job_id = pushed(engine)
    planned = restarts.plan("rerun", restarts.StoredJob(rig.store, rig.store.job(job_id)), "amount")
    restarts.rerun(planned)
    engine.work()
    with pytest.raises(Conflict):
        restarts.rerun(planned)
    assert_repaired(engine, job_id)


@KEYS
def test_fork_has_the_options_outlives_its_original_and_leaves_nothing(engine, rig, keys):
    job_id = pushed(
        engine,
        DAY_S + 1,
        job=credit.bind(100_000),
        priority=7,
        timeout=9,
        retry_after=3,
        max_attempts=4,
        result_ttl=500,
        tags=["order:17"],
        unique="u",
        **keys,
    )
    original = rig.store.job(job_id)
    fork = rig.store.job(engine.queue.fork(job_id, "amount"))
    assert rig.store.job(job_id) == original
    assert read_body(fork.body) == read_body(original.body)
    for name in ("name", "queue", "priority", "unique", "key_spec", "options"):
        assert getattr(fork, name) == getattr(original, name)
    with pytest.raises(Conflict, match=f"{fork.id} holds its unique key"):
        engine.queue.fork(job_id, "amount")
    assert rig.store.prune_finished() == 1
    assert_repaired(engine, fork.id, 100_000)
    engine.queue.cancel(engine.queue.fork(fork.id))
    assert rig.store.prune_finished() == 2
    assert [kind for kind in OF_A_JOB if rig.store.read_entries([], lengths_of=kind).lengths] == []


@KEYS
def test_interrupted_fork_does_not_start_until_the_same_call_finishes_it(engine, rig, keys, monkeypatch):
    def fail(*_):
        raise callboard.StoreUnavailable("cut off")

    job_id = pushed(engine, DAY_S + 1, **keys)
    with monkeypatch.context() as patch:
        patch.setattr(restarts, "_release", fail)
        with pytest.raises(callboard.StoreUnavailable):
            engine.queue.fork(job_id, "amount", id="again")
    assert (engine.work(600), rig.store.job("again").state) == (0, JobState.WAITING)
    assert [engine.queue.fork(job_id, "amount", id="again") for _ in range(2)] == ["again"] * 2
    assert_repaired(engine, "again")


@KEYS
def test_cancelled_unfinished_fork_is_not_forked(engine, keys, monkeypatch):
    job_id = pushed(engine, DAY_S + 1, **keys)
    with monkeypatch.context() as patch:
        patch.setattr(restarts, "_release", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            engine.queue.fork(job_id, "amount", id="unfinished")
    engine.rig.store.cancel("unfinished")
    with pytest.raises(Conflict, match="fork the original job"):
        engine.queue.fork("unfinished")
    engine.rig.store.cancel(whole := engine.queue.fork(job_id, "amount"))
    assert_repaired(engine, engine.queue.fork(whole))


def test_bulk_actions_find_jobs_of_a_batch_by_a_result(engine):
    done = engine.queue.push_many([credit.bind()] * 3)
    engine.work()
    engine.work(DAY_S + 1)
    asleep, _ = pushed(engine), pushed(engine)
    assert list(engine.queue.rerun_all(step="amount", result="<0").done) == [asleep]
    assert list(engine.queue.fork_all(step="amount", result="<0").done) == list(done)
    assert engine.queue.fork_all(step="amount", result="<0").done == {}
    assert engine.work() == 4


@callboard.job(name="restarts.transfer", max_attempts=1)
def transfer(cents, depth=0):
    if depth:
        callboard.current_job().run("inner", callboard.group([transfer.bind(cents, depth - 1)]))
    elif PRICE["cents"] < 0:
        raise ConnectionError("the bank is away")
    else:
        LOG.append(cents)


@callboard.job(name="restarts.payout", strict=True)
def payout(policy):
    job = callboard.current_job()
    with pytest.raises(callboard.JobFailed):
        job.run("fee", transfer.bind(1))
    job.run("transfer", transfer.bind(job.step("amount", lambda: PRICE["cents"]), 1), parent_close_policy=policy)


@pytest.mark.ci
@pytest.mark.parametrize("policy", ["abandon", "cancel"])
def test_rerun_takes_only_the_children_that_it_replaces_off_the_failed_list(engine, policy):
    job_id = pushed(engine, 61, job=payout.bind(policy))
    assert len(engine.queue.rerun_all(ids=[job_id], step="amount", dry_run=True).failed_children) == 4
    engine.queue.rerun(job_id, "amount")
    engine.work()
    assert (engine.result(job_id), LOG) == (None, [5])
    engine.queue.failed.retry_all()
    engine.work()
    assert LOG == [5, 1]


@pytest.mark.ci
@pytest.mark.parametrize("forgets_parent", [False, True])
@pytest.mark.parametrize("by_ids", [False, True])
@pytest.mark.slow("mariadb")
def test_retry_of_all_skips_a_forked_job_and_the_children_that_its_fork_replaces(engine, rig, forgets_parent, by_ids):
    job_id = pushed(engine, 61, job=payout.bind("abandon"))
    fork_id = engine.queue.fork(job_id, "amount")
    engine.work()
    assert (engine.result(fork_id), LOG) == (None, [5])
    if forgets_parent:
        engine.queue.failed.forget(job_id)
    failed = tuple(job.id for job in rig.store.jobs(JobState.FAILED, None, 100, None))
    done = execute(rig.store, RetryJobs(failed) if by_ids else RetryAllFailed(None))
    engine.work()
    assert (LOG, "a fork or an edited copy does their work" in done.text) == ([5, 1], True)
    if not by_ids:
        assert (done.count, done.text[:16]) == (1, f"{3 - forgets_parent} remain failed:")
    if not forgets_parent:
        engine.queue.failed.retry(job_id)
        engine.work()
        assert LOG == [5, 1, -5]
