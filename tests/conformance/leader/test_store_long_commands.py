"""Commands that affect any number of jobs: in slices, with others' turns in between, and with the true number."""

from __future__ import annotations

import pytest
from storekit import Rig, held, ids

from callboard.core.records import JobState, Outcome, OutcomeKind, Retried, UniqueUntil

pytestmark = pytest.mark.slow

MANY = 4_300
"""More than two slices."""
AT_ONCE = 500
"""Jobs per operation during setup. A server ends a transaction whose client is silent for 3 s, and working out
the ends of all MANY, more than any node sends at once, takes that long on a busy machine."""


def end_all(rig: Rig, jobs: int, kind: OutcomeKind, queue: str = "q") -> None:
    """Let so many jobs that are ready run, and end so."""
    session = rig.node("ending", queue, capacity=AT_ONCE)
    for done in range(0, jobs, AT_ONCE):
        taken = rig.get(session, min(AT_ONCE, jobs - done), queue)
        assert rig.store.finish(session, [Outcome(held(one), kind) for one in taken]).applied == len(taken)
    rig.store.close_session(session)


def fail(rig: Rig, *names: str, queue: str = "q", **options: object) -> None:
    """Push jobs, and let them fail permanently."""
    rig.push(*names, queue=queue, **options)
    end_all(rig, len(names), OutcomeKind.FAILED, queue)


def test_a_purge_goes_in_slices_and_others_have_their_turn(rig: Rig):
    rig.push(*[f"now-{number}" for number in range(MANY // 2)])
    rig.push(*[f"later-{number}" for number in range(MANY // 2)], delay_s=60.0)
    rig.push("other", queue="other")
    session, progress, state = rig.node("n1", "other"), [], []

    def and_work(jobs: int) -> None:
        if not progress:
            state.append(ids(rig.run(session, queue="other")))
            rig.push("new")
        progress.append(jobs)

    assert rig.store.purge("q", and_work) == MANY
    assert (state, sum(progress)) == ([["other"]], MANY)
    assert max(progress) <= MANY // 2
    assert rig.state("new") is JobState.READY, "what is pushed meanwhile stays"
    assert (rig.counts().ready, rig.counts().delayed) == (1, 0)


def test_all_that_failed_is_retried_and_forgotten_in_slices(rig: Rig):
    names = [f"job-{number}" for number in range(MANY)]
    fail(rig, *names)
    progress: list[int] = []
    assert rig.store.retry_all_failed("q", told=progress.append) == Retried(MANY, 0)
    assert (sum(progress), rig.counts().ready, rig.counts().failed) == (MANY, MANY, 0)
    assert max(progress) < MANY
    assert (rig.record(names[0]).attempts, rig.record(names[-1]).state) == (0, JobState.READY)
    end_all(rig, MANY, OutcomeKind.FAILED)
    progress.clear()
    assert rig.store.forget_failed(None, told=progress.append) == sum(progress) == MANY
    assert max(progress) < MANY


def test_retry_of_all_keeps_to_the_queue_and_the_instant(rig: Rig):
    fail(rig, "a", "b")
    fail(rig, "other", queue="other")
    until_ms = rig.store.store_now_ms()
    rig.clock.advance(1.0)
    fail(rig, "late")
    assert rig.store.retry_all_failed("q", until_ms=until_ms) == Retried(2, 0)
    assert [rig.state(name) for name in ("a", "b", "other", "late")] == [
        JobState.READY,
        JobState.READY,
        JobState.FAILED,
        JobState.FAILED,
    ]
    assert rig.store.forget_failed(None, until_ms=until_ms) == 1
    assert rig.state("late") is JobState.FAILED
    assert rig.store.retry_all_failed() == Retried(1, 0)
    assert rig.store.retry_all_failed() == Retried(0, 0)


def test_many_are_retried_at_once_if_they_are_as_they_were(rig: Rig):
    fail(rig, "a", "b", "again", "gone")
    for name in ("first", "second"):
        fail(rig, name, unique="k", unique_until=UniqueUntil.DONE)
    tokens = {name: rig.record(name).token for name in ("a", "again", "gone", "first", "second")}
    rig.store.retry_failed("again", None)
    session = rig.node("other")
    rig.finish(session, rig.run_one(session), OutcomeKind.FAILED)
    rig.store.forget_failed(["gone"])
    assert rig.store.retry_these({**tokens, "b": None, "unknown": None}) == Retried(3, 4)
    states = {name: rig.state(name) for name in ("a", "b", "again", "first", "second")}
    assert sorted(name for name, state in states.items() if state is JobState.FAILED) in (
        ["again", "first"],
        ["again", "second"],
    )
    assert (rig.counts().ready, rig.counts().failed) == (3, 2)
    assert rig.store.retry_these({"a": tokens["a"]}) == Retried(0, 1)


def test_retry_of_all_leaves_what_another_job_has_the_key_of(rig: Rig):
    for name in ("a", "b"):  # one after the other had the key, and failed
        fail(rig, name, unique="k", unique_until=UniqueUntil.DONE)
    fail(rig, "c", unique="taken", unique_until=UniqueUntil.DONE)
    fail(rig, "free")
    rig.push("holder", unique="taken", unique_until=UniqueUntil.DONE)
    assert rig.store.retry_all_failed() == Retried(2, 2)
    assert {rig.state("a"), rig.state("b")} == {JobState.READY, JobState.FAILED}
    assert [rig.state(name) for name in ("c", "holder", "free")] == [JobState.FAILED, JobState.READY, JobState.READY]


def test_bulk_retry_notifies_a_waiting_leader(rig: Rig):
    fail(rig, "a")
    rig.poll()
    rig.store.retry_all_failed()
    session = rig.node()
    assert ids(rig.run(session)) == ["a"]


def test_an_operator_removes_what_is_over_however_young(rig: Rig):
    names = [f"job-{number}" for number in range(MANY)]
    rig.push(*names)
    end_all(rig, MANY, OutcomeKind.COMPLETED)
    rig.push("cancelled", "waits")
    rig.store.cancel("cancelled")
    fail(rig, "failed", queue="other")
    until_ms = rig.store.store_now_ms()
    rig.clock.advance(1.0)
    rig.push("late")
    rig.store.cancel("late")
    progress: list[int] = []
    assert rig.store.prune_finished(until_ms=until_ms, told=progress.append) == sum(progress) == MANY + 1
    assert max(progress) <= MANY // 2
    assert [rig.state(name) for name in (names[0], "cancelled", "waits", "failed", "late")] == [
        None,
        None,
        JobState.READY,
        JobState.FAILED,
        JobState.CANCELLED,
    ]
    assert rig.push(names[0]).new == 0, "its id is known"
    assert rig.store.prune_finished() == 1
    assert rig.store.prune_finished() == 0
    assert rig.counts().completed == MANY
