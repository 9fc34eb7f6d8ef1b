"""The state of a serial key is saved once, with its job's result, on each store."""

from __future__ import annotations

import pytest
from durable_rig import Days
from notificationkit import await_end

import callboard
from callboard import current_job
from callboard.actors.pool.outbox import Outbox
from callboard.backends.system import NS, boot_ns
from callboard.core.durable import state
from callboard.core.kv.kinds import STEP
from callboard.core.kv.values import Change, InList
from callboard.core.records import Outcome, OutcomeKind

pytestmark = pytest.mark.store_agnostic

RUNS = []
THEN = []


@pytest.fixture
def days(rig):
    RUNS.clear()
    THEN.clear()
    return Days(rig)


@callboard.job(name="state.add", serial="sum", max_attempts=2, retry_after=0)
def add(number):
    job = current_job()
    RUNS.append(number)
    job.state["sum"] = total = job.state.get("sum", 0) + number
    return (THEN.pop()(job) if THEN else None) or total


@callboard.job(name="state.aadd", serial="sum")
async def aadd(number):
    return add(number)


@pytest.mark.parametrize(
    ("job", "result"), [(add, 5), (aadd, 5), (add, bytes(100_000))], ids=["plain", "async", "large"]
)
def test_after_a_crash_between_state_and_finish_nothing_is_called(days, job, result):
    THEN.append(lambda _: result)
    ids = days.queue.push_many([job.bind(5), job.bind(7)])
    days.lead()
    first = days.take()
    days.execute(first)
    days.finish(Outcome(first.held, OutcomeKind.SNOOZED))
    days.work()
    assert (days.queue.results(ids, 0), RUNS) == ([result, 12], [5, 7])
    days.rig.clock.advance(90 * 86_400)
    days.rig.store.prune(days.rig.epoch, 100)
    assert days.queue.state("sum") == {"sum": 12}


def test_runs_that_fail_sleep_or_are_stale_save_nothing(days):
    THEN.extend([lambda job: job.sleep("nap", 60), lambda _: 1 / 0])
    days.queue.push(add.bind(5))
    days.lead()
    first = days.take()
    days.finish(days.execute(first))
    days.work()
    assert b"StaleToken" in days.execute(first).error
    assert days.queue.state("sum") == {}
    days.work(60)
    assert days.queue.state("sum") == {"sum": 5}


@pytest.mark.parametrize(
    ("then", "why"),
    [
        (lambda job: job.state.update(big=bytes(600_000)), "the old state stays"),
        (lambda job: job.state.update(odd=object()), "the old state stays"),
        (lambda job: job.step("read", lambda: job.state), "uses job.state"),
        (lambda job: job.step("change", job.state.update, more=1), "uses job.state"),
        (lambda job: job.run("own key", add.bind(1)), "serial key"),
    ],
)
def test_misuse_fails_the_job_at_once(days, then, why):
    THEN.append(then)
    job_id = days.queue.push(add.bind(5), max_attempts=1)
    days.work()
    with pytest.raises(callboard.JobFailed, match=why):
        days.result(job_id)
    assert days.queue.state("sum") == {}


@pytest.mark.parametrize(("what", "total", "runs"), [("forgets", 7, 2), ("reseals", 12, 1)])
def test_operator_can_change_state_while_a_job_runs(days, what, total, runs):
    store = days.rig.store
    days.queue.push(add.bind(5))
    days.work()
    THEN.append(
        lambda _: state.forget(store, "sum") if what == "forgets" else state.reseal(store, *state.all_states(store))
    )
    days.queue.push(add.bind(7), max_attempts=1)
    assert (days.work(), days.queue.state("sum")) == (runs, {"sum": total})


def test_a_lost_answer_saves_once_and_a_saved_job_is_not_compensated(days, monkeypatch):
    save = state.save
    monkeypatch.setattr(state, "save", lambda *args, **kwargs: (save(*args, **kwargs), save(*args, **kwargs)))
    THEN.append(lambda job: job.compensate("undo", add.bind(-5)))
    days.queue.push(add.bind(5))
    days.lead()
    outcome = days.execute(days.take())
    assert outcome.kind is OutcomeKind.COMPLETED
    days.finish(Outcome(outcome.held, OutcomeKind.CANCELLED))
    days.work(3_600)
    assert (days.queue.state("sum"), RUNS) == ({"sum": 5}, [5])


def test_states_are_listed_in_pages_and_a_cleared_one_is_gone(days):
    keys = [f"account:{number}" for number in range(120)]
    days.rig.store.apply_changes(
        [
            Change(state._puts(state.Loaded(key, b"", 0, None), state.encode_state(key, {"sum": 1})))
            for key in (*keys, "sum")
        ]
    )
    THEN.append(lambda job: job.state.clear())
    days.queue.push(add.bind(5))
    days.work()
    assert sorted(entry.id for entry in state.all_states(days.rig.store)) == sorted(keys)
    assert [state.forget(days.rig.store, keys[0]) for _ in range(2)] == [True, False]


# As on a node, where the state is stored with the outcome


def outcome_with_state(days, number, **options):
    days.reports_state = True
    days.queue.push(add.bind(number), **options)
    days.rig.clock.advance(1)  # as on a node, its admission gives it a due time of its own
    days.lead()
    return days.execute(days.take())


@pytest.mark.parametrize("others", [10, 0])
def test_finish_stores_the_state_once_and_the_job_owns_its_result(days, others):
    store = days.rig.store
    for total in (5, 10):
        outcome = outcome_with_state(days, 5)
        for number in range(others):
            days.rig.push(f"plain-{total}-{number}")
        outcomes = [outcome, *(Outcome(days.take().held, OutcomeKind.COMPLETED) for _ in range(others))]
        assert days.queue.state("sum").get("sum", 0) == total - 5
        assert [store.finish(days.session, outcomes).stale for _ in range(2)] == [(), ()]
        assert (days.queue.state("sum"), days.result(outcome.held.id)) == ({"sum": total}, total)
        assert state.saved_by(store, "sum") == outcome.held.id
    days.work(90 * 86_400)
    store.prune_finished(until_ms=store.read_entries([]).now_ms)
    assert store.read_entries([InList(STEP, outcome.held.id)]).entries == ((),)
    assert days.queue.state("sum") == {"sum": 10}


def test_stale_outcome_stores_no_state(days):
    outcome = outcome_with_state(days, 5)
    days.finish(Outcome(outcome.held, OutcomeKind.SNOOZED))
    assert Outbox(days.rig.store, print).finish(days.session, [outcome]).stale == (outcome.held,)
    assert days.queue.state("sum") == {}
    assert (days.work(), days.queue.state("sum")) == (1, {"sum": 5})


@pytest.mark.commit("redis", "sealed", "sqlite")
def test_finish_deletes_a_state_that_its_job_has_cleared(days):
    days.finish(outcome_with_state(days, 5))
    THEN.append(lambda job: job.state.clear())
    days.finish(outcome_with_state(days, 7))
    assert list(state.all_states(days.rig.store)) == []


@pytest.mark.parametrize(("what", "total", "reruns"), [("forgets", 7, 1), ("reseals", 12, 0)])
def test_operator_can_change_state_before_the_outcome_is_stored(days, what, total, reruns):
    store = days.rig.store
    days.finish(outcome_with_state(days, 5))
    outcome = outcome_with_state(days, 7, max_attempts=1)
    state.forget(store, "sum") if what == "forgets" else state.reseal(store, *state.all_states(store))
    assert Outbox(store, print).finish(days.session, [outcome]).stale == ()
    assert (days.work(60), days.queue.state("sum")) == (reruns, {"sum": total})


@pytest.mark.parametrize("keys", [10, 2])
def test_states_of_one_finish_share_a_version_and_only_a_changed_one_is_refused(days, keys):
    store = days.rig.store
    outcomes = [outcome_with_state(days, 5, serial=f"k{number}") for number in range(keys)]
    ear, _ = await_end(days.rig, outcomes[0].held.id)
    version = store.finish(days.session, outcomes).state_version
    assert ear.wait_notified()
    assert [entry.version for entry in state.all_states(store)] == [version] * keys
    assert store.finish(days.session, outcomes).state_version == 0
    outcomes = [outcome_with_state(days, 7, serial=f"k{number}") for number in range(keys)]
    state.forget(store, "k1")
    assert store.finish(days.session, outcomes).stale == (outcomes[1].held,)
    assert [days.queue.state(f"k{number}").get("sum") for number in range(keys)] == [12, None, *[12] * (keys - 2)]


def test_a_follower_receives_what_it_would_read(days):
    for tags in (["a"], ["a"], ["b"]):
        outcome = outcome_with_state(days, 5, tags=tags)
        passed = state.for_follower(outcome.state, days.rig.store.finish(days.session, [outcome]).state_version, 0.0)
        assert state.from_predecessor("sum", passed, 0.0) == state.load(days.rig.store, "next", "sum")


@pytest.mark.parametrize(
    ("age_s", "first_run", "runs"),
    [(-600, True, [5, 7, 7]), (1, True, [5, 7]), (-600, False, [5, 7])],
    ids=["handed", "late", "rerun"],
)
def test_a_passed_state_never_replaces_one_that_was_cleared(days, monkeypatch, age_s, first_run, runs):
    monkeypatch.setattr("callboard.backends.executors.runs.run.is_fresh", lambda *_: True)  # by the rig's clock
    store, outcome = days.rig.store, outcome_with_state(days, 5)
    version = store.finish(days.session, [outcome]).state_version
    passed = state.for_follower(outcome.state, version, boot_ns() / NS - age_s)
    days.queue.push(add.bind(7))
    days.lead()
    state.forget(store, "sum")
    Outbox(store, print).finish(days.session, [days.execute(days.take()._replace(state=passed, first_run=first_run))])
    days.work(60)
    assert (days.queue.state("sum"), RUNS) == ({"sum": 7}, runs)
