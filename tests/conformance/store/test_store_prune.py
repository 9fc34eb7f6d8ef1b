"""Pruning: what is over is kept within bounds of number and age; ids for longer."""

from __future__ import annotations

import batchkit
import pytest
from customerkit import raw_rows
from storekit import BOOM, Rig, ids

from callboard.core.records import JobState, OutcomeKind
from callboard.core.storage.retention import Retention

KEEP = Retention(finished_max=3, finished_age_s=100.0, failed_max=2, failed_age_s=1_000.0, ids_age_s=10_000.0)


def end(rig: Rig, *names: str, kind: OutcomeKind = OutcomeKind.COMPLETED) -> None:
    """Jobs that have ended, one after the other."""
    session = rig.node(capacity=100)
    for name in names:
        rig.push(name)
        rig.succeed(session, rig.run_one(session), kind, error=BOOM)
        rig.clock.advance(0.5)


def kept(rig: Rig, state: JobState = JobState.COMPLETED) -> list[str]:
    """Ids of jobs in this state."""
    return sorted(ids(rig.store.jobs(state, None, 100)))


def prune(rig: Rig, limit: int = 1_000) -> int:
    """One call."""
    return rig.store.prune(rig.epoch, limit)


def test_the_oldest_go_when_there_are_too_many(rig: Rig):
    small = rig.fresh(retention=KEEP)
    end(small, *"abcde")
    assert prune(small) == 2
    assert kept(small) == ["c", "d", "e"]
    assert prune(small) == 0


def test_the_young_stay_however_many_there_are(rig: Rig):
    small = rig.fresh(retention=KEEP._replace(finished_least_s=60.0))
    end(small, *"abcde")
    assert prune(small) == 0
    small.clock.advance(57.7)
    assert prune(small) == 1
    assert kept(small) == ["b", "c", "d", "e"]
    small.clock.advance(5.0)
    assert prune(small) == 1


def test_pruning_has_a_limit(rig: Rig):
    small = rig.fresh(retention=KEEP)
    end(small, *"abcdef")
    assert prune(small, 1) == 1
    assert kept(small) == ["b", "c", "d", "e", "f"]
    assert prune(small, 5) == 2


def test_completed_and_cancelled_share_a_bound_and_failed_have_their_own(rig: Rig):
    small = rig.fresh(retention=KEEP)
    end(small, "a", "b")
    end(small, "c", "d", kind=OutcomeKind.CANCELLED)
    end(small, "f", "g", "h", kind=OutcomeKind.FAILED)
    assert prune(small) == 2
    assert (kept(small), kept(small, JobState.CANCELLED)) == (["b"], ["c", "d"])
    assert kept(small, JobState.FAILED) == ["g", "h"]


def test_the_old_go(rig: Rig):
    small = rig.fresh(retention=KEEP)
    end(small, "a")
    end(small, "f", kind=OutcomeKind.FAILED)
    small.clock.advance(50.0)
    end(small, "b")
    assert prune(small) == 0
    small.clock.advance(60.0)
    assert prune(small) == 1
    assert (kept(small), kept(small, JobState.FAILED)) == (["b"], ["f"])
    small.clock.advance(1_000.0)
    assert prune(small) == 2


def test_unfinished_jobs_are_never_pruned(rig: Rig):
    small = rig.fresh(retention=KEEP)
    session = small.node()
    small.push("running", "assigned", "ready")
    small.push("delayed", delay_s=1e6)
    small.run_one(session)
    small.assign(session)
    small.clock.advance(1e5)
    assert prune(small) == 0
    assert [small.state(one) for one in ("running", "assigned", "ready", "delayed")] == [
        JobState.RUNNING,
        JobState.ASSIGNED,
        JobState.READY,
        JobState.DELAYED,
    ]


def test_a_pruned_id_is_remembered_and_counted(rig: Rig):
    small = rig.fresh(retention=KEEP)
    end(small, *"abcde")
    prune(small)
    assert small.store.job("a") is None
    assert small.push("a").new == 0
    assert small.store.job("a") is None
    assert small.counts().completed == 5


def test_an_id_is_forgotten_in_the_end(rig: Rig):
    small = rig.fresh(retention=KEEP)
    end(small, "a")
    small.clock.advance(9_000.0)
    prune(small)
    assert small.push("a").new == 0
    small.clock.advance(2_000.0)
    prune(small)
    assert small.push("a").new == 1


def test_pruning_says_how_many_ids_went_too(rig: Rig):
    """A leader goes on at once after a full one: else a million purged jobs would be remembered for most of a day."""
    small = rig.fresh(retention=KEEP)
    small.push(*"abcde")
    small.store.purge("q")
    assert prune(small, 2) == 0
    small.clock.advance(11_000.0)
    assert [prune(small, 2) for _ in range(4)] == [2, 2, 1, 0]
    assert small.push(*"abcde").new == 5


def test_pruning_takes_a_removed_job_off_the_failed_list(rig: Rig):
    small = rig.fresh(retention=KEEP)
    end(small, *"abc", kind=OutcomeKind.FAILED)
    prune(small)
    assert small.counts().failed == 2


def test_pruning_leaves_what_sessions_hold(rig: Rig):
    rig.push("a", "b", "c")
    session = rig.node(capacity=3)
    rig.run(session, 1)
    rig.assign(session, 1)
    before = rig.store.sessions(), rig.store.counts()
    prune(rig)
    assert (rig.store.sessions(), rig.store.counts()) == before
    assert rig.assign(session, 5).assigned == {session: 1}


def test_ended_session_stays_as_long_as_its_finished_jobs(rig: Rig):
    if rig.place.name in {"memory", "redis"}:
        pytest.skip("only SQL keeps rows of ended sessions")
    small, rows = rig.fresh(retention=KEEP), []
    small.node("alive")
    small.store.close_session(small.node("ended"))
    for after_s in (90, 20):
        small.clock.advance(after_s)
        prune(small)
        rows.append(sum(row.startswith("('callboard_sessions'") for row in raw_rows(small)))
    assert (rows, len(small.store.sessions())) == ([2, 1], 1)


def test_batch_loses_only_the_excess_each_time(rig: Rig):
    small = rig.fresh(retention=KEEP)
    names = batchkit.pushed(small, 8)
    batchkit.drain(small, step=2)
    small.clock.advance(1)
    prune(small)
    assert (prune(small), kept(small)) == (0, names[5:])
    end(small, "z")
    assert (prune(small), kept(small)) == (1, [*names[6:], "z"])
