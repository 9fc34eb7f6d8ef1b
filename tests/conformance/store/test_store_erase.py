"""`erase` and `tombstones`: ended jobs go without a trace."""

from __future__ import annotations

import batchkit
import pytest

from callboard.backends.store.sql import erase
from callboard.core.records import JobState, OutcomeKind, UniqueUntil

FOR_A_YEAR = {"unique_until": UniqueUntil.PERIOD, "unique_period_s": 3e7}


def test_erase_frees_ended_jobs_and_spares_live_and_later_ones(rig):
    session, until_ms = rig.node(), rig.store.store_now_ms()
    rig.push("completed", unique="key", **FOR_A_YEAR)
    rig.push("failed", "running", "cancelled", "ready")
    completed, failed, _ = rig.run(session, 3)
    rig.succeed(session, completed)
    rig.succeed(session, failed, OutcomeKind.FAILED)
    rig.clock.advance(1)
    rig.push("later")
    rig.store.cancel("cancelled")
    rig.store.cancel("later")
    ids = ["completed", "failed", "running", "cancelled", "ready", "later", "unknown", "failed"]
    rig.store.erase(ids, until_ms)
    assert rig.store.job_states(ids) == {
        "running": JobState.RUNNING,
        "ready": JobState.READY,
        "later": JobState.CANCELLED,
    }
    assert (rig.counts().failed, list(rig.store.tombstones())) == (0, [])
    assert rig.push("completed", unique="key").new == 1


def test_unique_key_is_a_tombstone_after_its_job_and_id_are_pruned(rig):
    session = rig.node()
    rig.push("old", unique="key", **FOR_A_YEAR)
    rig.succeed(session, rig.run_one(session))
    rig.store.prune_finished()
    assert [one[:3] for one in rig.store.tombstones()] == [("old", None, "key")]
    rig.clock.advance(30 * 86_400)
    rig.store.prune(rig.epoch, 100)
    (left,) = rig.store.tombstones()
    rig.store.erase((), 0, [left])
    assert (list(rig.store.tombstones()), rig.push("new", unique="key").new) == ([], 1)


@pytest.mark.parametrize(("keys", "ids"), [(5, 1), (1, 5)])
def test_tombstones_are_listed_beyond_one_page(rig, monkeypatch, keys, ids):
    monkeypatch.setattr(erase, "BATCH_ROWS", 2)
    for number in range(keys):
        rig.push(f"key {number}", unique=f"key {number}", **FOR_A_YEAR)
    batchkit.drain(rig)
    rig.clock.advance(30 * 86_400)
    while rig.store.prune(rig.epoch, 100):
        pass
    for number in range(ids):
        rig.push(f"id {number}")
        rig.store.cancel(f"id {number}")
    rig.store.prune_finished()
    assert sorted(one.id for one in rig.store.tombstones()) == [
        f"{kind} {number}" for kind, count in (("id", ids), ("key", keys)) for number in range(count)
    ]


@pytest.mark.commit("mariadb")
def test_erase_within_a_batch_keeps_the_neighbours_results(rig):
    ids, session = batchkit.pushed(rig, 9), rig.node()
    for _ in range(3):
        jobs = list(batchkit.give(rig, session, 3))
        rig.store.finish(session, [batchkit.done(job, job.id.encode()) for job in jobs])
    rig.store.erase([ids.pop(6), ids.pop(4)], rig.store.store_now_ms())
    assert [rig.record(job_id).result for job_id in ids] == [job_id.encode() for job_id in ids]
