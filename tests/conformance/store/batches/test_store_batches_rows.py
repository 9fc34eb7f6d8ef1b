"""Batches in the durable stores: few rows for many jobs, no arguments of deleted jobs, and nothing for ever."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
import redis
from batchkit import complete, done, drain, give, pack, push, pushed
from concurrencykit import sql
from servers import shared
from storecontents import everything
from storekit import BOOM, Rig, held
from storeplaces import PLACES, rigs

from callboard.core.records import Outcome, OutcomeKind, Progress
from callboard.core.storage.retention import Retention

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

TABLES = ("packs", "waits", "hands", "ends", "lives", "notes")
KEEP = Retention(finished_age_s=100.0, failed_age_s=100.0, ids_age_s=1_000.0)


@pytest.fixture(params=[name for name in PLACES if name != "memory"])
def rig(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Rig]:
    """A rig on each store that has rows."""
    with ExitStack() as cleanup:
        yield rigs(PLACES[request.param], tmp_path, cleanup).fresh(retention=KEEP)


def rows(rig: Rig) -> list[str]:
    """As texts: each row of the tables of jobs; on Redis each field and member of each key."""
    if rig.place.name != "redis":
        with sql(rig.store)._database.read() as (connection, _):
            return [
                repr((table, *(bytes(one) if isinstance(one, memoryview) else one for one in row)))
                for table in TABLES
                for row in connection.run(f"SELECT * FROM callboard_{table}")  # noqa: S608 - ours
            ]
    with redis.Redis.from_url(shared.url("redis"), protocol=2) as admin:
        found = everything(rig, admin)
    return [
        repr((key, one))
        for key, value in found.items()
        for one in (value.items() if isinstance(value, dict) else [value] if isinstance(value, bytes) else value)
    ]


def bodies_kept(rig: Rig, jobs: int) -> str:
    """For each job of batch 1, whether its arguments are anywhere in the store."""
    text = "".join(rows(rig))
    return "".join("b" if f"<1:{place}>" in text else "-" for place in range(jobs))


def prune_all(rig: Rig, after_s: float) -> None:
    """As a leader does, so much later."""
    rig.clock.advance(after_s)
    for _ in range(2):
        while rig.store.prune(rig.epoch, 100):
            pass


@pytest.mark.parametrize("own", [True, False])
def test_node_gets_one_assignment_per_range(rig: Rig, *, own: bool):
    push(rig, pack(1, 5, expires_s=60.0, has_failed_hook=True), pack(2, 300))
    session = rig.node(capacity=500)
    found = [give(rig, session, count) if own else rig.get(session, count) for count in (3, 202)]
    assert [[len(assignment.bodies) for assignment in jobs.ranges] for jobs in found] == [[3], [2, 200]]
    complete(rig, session, found[1][50:100])
    assert sorted(len(assignment.bodies) for assignment in rig.take(session, holding=()).ranges) == [2, 3, 48, 102]


def test_neighbours_that_are_marked_together_stay_one_run(rig: Rig):
    pushed(rig, 9)
    session = rig.node()
    taken = give(rig, session, 9)
    assert rig.store.mark_started(session, [held(taken[place]) for place in (4, 2, 7, 3, 2)]) == ()
    assert sorted(len(assignment.bodies) for assignment in rig.take(session, holding=()).ranges) == [1, 1, 2, 2, 3]
    complete(rig, session, taken[3:4])
    assert [rig.record(one.id).started_ms is not None for one in taken] == [place in {2, 3, 4, 7} for place in range(9)]
    released = rig.store.close_session(session)
    assert (released.lost, released.doubted) == (3, 5)


@pytest.mark.ci
def test_the_way_of_a_batch_takes_few_rows_however_many_jobs_it_has(rig: Rig):
    """Its bodies may lie in some slices."""

    def way(store: Rig, jobs: int) -> list[int]:
        session, counts = store.node(capacity=jobs), []
        operations = [
            lambda: pushed(store, 3 * jobs, delay_s=1.0, expires_s=60.0),
            lambda: store.clock.advance(1.0),
            lambda: store.store.promote_due(store.epoch, 1_000),
            lambda: store.assign(session, jobs),
            lambda: complete(store, session, store.take(session)),
            lambda: store.store.finish(session, [done(one, b"\x01") for one in give(store, session, jobs)]),
            lambda: store.store.purge("q"),
            lambda: prune_all(store, 101.0),
        ]
        for operation in operations:
            operation()
            counts.append(len(rows(store)))
        return counts

    assert all(0 <= many - few < 5 for many, few in zip(way(rig.fresh(retention=KEEP), 200), way(rig, 4), strict=True))


def test_an_operator_takes_arguments_out_of_their_batch_at_once(rig: Rig):
    job_ids = pushed(rig, 7)
    session = rig.node()
    taken = rig.get(session, 4)
    rig.store.finish(session, [Outcome(held(one), OutcomeKind.FAILED, error=BOOM) for one in taken[:3]])
    rig.assign(session)
    assert bodies_kept(rig, 7) == "bbbbbbb"
    rig.store.forget_failed(job_ids[1:2])
    assert bodies_kept(rig, 7) == "b-bbbbb"
    rig.store.purge("q")
    assert bodies_kept(rig, 7) == "b-bb---"
    rig.store.forget_failed(None)
    assert bodies_kept(rig, 7) == "---b---"


@pytest.mark.parametrize("by_leader", [True, False])
def test_arguments_and_results_go_when_their_whole_batch_is_pruned(rig: Rig, *, by_leader: bool):
    pushed(rig, 6)
    session = rig.node()
    for _ in range(3):
        rig.store.finish(session, [done(one, b"the result") for one in rig.get(session, 2)])
        prune_all(rig, 101.0) if by_leader else rig.store.prune_finished()
        assert "the result" not in "".join(rows(rig))
    assert bodies_kept(rig, 6) == "------"


def test_results_go_at_their_time(rig: Rig):
    pushed(rig, 3, result_ttl_s=5.0)
    session = rig.node()
    rig.store.finish(session, [done(one, b"the result") for one in rig.get(session, 3)])
    assert "the result" in "".join(rows(rig))
    prune_all(rig, 6.0)
    assert "the result" not in "".join(rows(rig))


def all_ways(rig: Rig, number: int) -> None:
    """Jobs of batches end in each way, and are pushed again in each way, until their ids are old."""
    job_ids = pushed(rig, 12, number, expires_s=50.0)
    rig.store.push(pack(number + 1, 3).each()[1:])
    push(rig, pack(number + 1, 3), pack(number + 2, 3, delay_s=60.0, expires_s=5.0))
    session = rig.node()
    taken = rig.get(session, 8)
    rig.begin(session, taken[1])
    rig.store.report_progress(session, [Progress(held(taken[2]), 0.5)])
    rig.store.await_end(job_ids[10])
    complete(rig, session, taken[:3])
    rig.store.finish(
        session, [done(taken[3], b"\x01"), *(Outcome(held(one), OutcomeKind.FAILED, error=BOOM) for one in taken[4:6])]
    )
    rig.store.forget_failed(job_ids[4:5])
    rig.store.cancel(job_ids[9])
    rig.end(session)
    rig.clock.advance(10.0)
    rig.store.promote_due(rig.epoch, 100)
    rig.store.purge("q")
    push(rig, pack(number, 12))
    drain(rig)
    prune_all(rig, 101.0)
    prune_all(rig, 100_000.0)


@pytest.mark.ci
def test_batches_with_old_ids_leave_nothing_behind(rig: Rig):
    """The first times make what a store has once: counters, the queue and what is said of it."""
    all_ways(rig, 1)
    all_ways(rig, 21)
    before = rows(rig)
    all_ways(rig, 11)
    assert len(rows(rig)) == len(before), sorted(set(rows(rig)) ^ set(before))
    assert not [row for row in before if rig.place.name != "redis" and not row.startswith("('notes'")]
