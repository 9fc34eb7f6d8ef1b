"""On SQL one row holds many jobs: leftovers of batches, the extent of locks, and ranges split concurrently."""

from __future__ import annotations

import random
import threading
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from batchkit import check_counts, complete, give, names, pack, push, pushed, runs, states
from concurrencykit import Background, before_commit, behind, select, sql, was_notified
from notificationkit import Ear
from planting import CheckedPatch
from sqlmutants import edit
from sqlrows import MISPLACED
from storekit import BOOM, WAIT_S, Rig, held, ids
from storeplaces import PLACES, rigs

from callboard.backends.store.sql import changes, leader_wait, node, producer, prune, range_cuts
from callboard.backends.store.sql import tx as tx_retry
from callboard.backends.store.sql.claims import FIRST_ROWS, Choice, LockSizing
from callboard.backends.store.sql.job_locks import JobLocks
from callboard.backends.store.sql.mariadb.dialect import mariadb_dialect, mysql_dialect
from callboard.backends.store.sql.postgresql.dialect import postgresql_dialect
from callboard.core.errors import QueueError
from callboard.core.records import Assignment, FinishReceipt, JobState, NewJobs, Outcome, OutcomeKind, Plan

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

WEEK_S = 8 * 86_400.0
SERVERS = [name for name in ("postgresql", "mariadb", "mysql") if name in PLACES]


def started(place: str, tmp_path: Path, cleanup: ExitStack) -> Rig:
    rig = rigs(PLACES[place], tmp_path, cleanup)
    assert rig.epoch.number == 1
    return rig


@pytest.fixture(params=["sqlite", *SERVERS])
def rig(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Rig]:
    """A rig on each SQL store."""
    with ExitStack() as cleanup:
        yield started(request.param, tmp_path, cleanup)


@pytest.fixture(params=SERVERS)
def server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Rig]:
    """A rig on each store whose transactions go on side by side."""
    with ExitStack() as cleanup:
        yield started(request.param, tmp_path, cleanup)


def rows(rig: Rig) -> list[int]:
    """Rows of `packs`, `waits`, `hands`, `ends` and `lives`."""
    return [
        select(rig, f"SELECT count(*) FROM callboard_{table}")[0]  # noqa: S608 - ours
        for table in ("packs", "waits", "hands", "ends", "lives")
    ]


# Rows -----------------------------------------------------------------------------------------------------------------


def check_a_pack_goes_its_way_in_a_few_rows(rig: Rig) -> None:
    session = rig.node(capacity=500)
    pushed(rig, 500, delay_s=1.0)
    rig.clock.advance(1.0)
    assert (rig.store.promote_due(rig.epoch, 500).moved, rows(rig)) == (500, [1, 1, 0, 0, 0])
    jobs = give(rig, session, 300)
    assert (len(jobs.ranges), rows(rig)) == (1, [1, 1, 1, 0, 0])
    complete(rig, session, jobs[100:200])
    assert rows(rig) == [1, 1, 2, 1, 0]
    assert (rig.store.purge("q"), rows(rig)) == (200, [1, 0, 2, 2, 0])
    assert select(rig, MISPLACED) == []


def check_each_waiting_range_has_an_expiry_entry(rig: Rig) -> None:
    def check(count: int) -> None:
        entries = select(rig, "SELECT id FROM callboard_notes WHERE kind = 'expires'")
        assert sorted(map(int, entries)) == sorted(select(rig, "SELECT pack * 4096 + till - 1 FROM callboard_waits"))
        assert len(entries) == count

    session, all_ids = rig.node(), pushed(rig, 10, delay_s=1.0, expires_s=60.0)
    rig.clock.advance(1.0)
    rig.store.promote_due(rig.epoch, 6)
    check(2)
    rig.store.await_end(all_ids[2])
    rig.store.cancel(all_ids[9])
    check(4)
    give(rig, session, 4)
    check(2)
    rig.clock.advance(60.0)
    assert rig.store.promote_due(rig.epoch, 10).expired == 5
    check(0)


def check_a_pack_goes_with_its_last_run(rig: Rig) -> None:
    session, all_ids = rig.node(), pushed(rig, 6)
    (whole,) = select(rig, "SELECT length(bodies) FROM callboard_packs")
    complete(rig, session, give(rig, session, 3))
    for _ in range(2):
        rig.clock.advance(WEEK_S)
        rig.store.prune(rig.epoch, 10)
    assert (states(rig, all_ids), rows(rig)) == ("---rrr", [1, 1, 0, 0, 0])
    assert select(rig, "SELECT length(bodies) FROM callboard_packs")[0] < whole
    jobs = give(rig, session, 3)
    assert [one.body for one in jobs] == list(pack(1, 6).bodies[3:])
    complete(rig, session, jobs)
    rig.clock.advance(WEEK_S)
    rig.store.prune(rig.epoch, 10)
    assert rows(rig) == [0] * 5


def check_an_empty_pack_stays_as_long_as_its_single_jobs(rig: Rig) -> None:
    whole = pack(1, 3)
    rig.store.push([whole.at(1)])
    rig.clock.advance(WEEK_S)
    assert rig.store.prune(rig.epoch, 10) == 0
    assert push(rig, whole).new == 2
    rig.store.purge("q")
    for _ in range(2):
        rig.clock.advance(WEEK_S)
        rig.store.prune(rig.epoch, 10)
    assert rows(rig) == [0] * 5


def check_a_pack_that_can_not_be_read_fails_alone(rig: Rig) -> None:
    session, spoiled, sound = rig.node(), pushed(rig, 3), pushed(rig, 2, 2)
    with sql(rig.store)._write_tx() as tx:
        tx.do_for("changes.set_bodies", [rig.record(spoiled[0]).ref // 4096], b"\xff" * 7)
    assert rig.record(spoiled[1]).body == b""
    assert ids(give(rig, session, 5)) == sound
    check_counts(rig, spoiled + sound, "FFFRR")
    assert b"DamagedRow" in (rig.record(spoiled[2]).error or b"")


def check_a_run_that_had_its_turn_goes_on_behind_a_heap(rig: Rig) -> None:
    pushed(rig, 1_000, delay_s=1.0)
    few = pushed(rig, 12, 2, "r", delay_s=2.0)
    rig.clock.advance(3.0)
    assert [rig.store.promote_due(rig.epoch, 10).moved for _ in range(5)] == [10] * 5
    assert states(rig, few) == "r" * 12


ROWS = [
    check_a_pack_goes_its_way_in_a_few_rows,
    check_each_waiting_range_has_an_expiry_entry,
    check_a_pack_goes_with_its_last_run,
    check_an_empty_pack_stays_as_long_as_its_single_jobs,
    check_a_pack_that_can_not_be_read_fails_alone,
    check_a_run_that_had_its_turn_goes_on_behind_a_heap,
]


@pytest.mark.ci
@pytest.mark.parametrize("check", ROWS)
def test_rows(rig: Rig, check: Any):
    check(rig)


def test_few_rows_are_asked_for_where_runs_are_long_and_more_where_they_are_not():
    sizing, asked = LockSizing(), []

    def read(line: list[int], jobs: int) -> list[int]:
        asked.clear()
        found = sizing.read(
            "q",
            jobs,
            sizing.rows_for("q", jobs),
            lambda most: asked.append(most) or [(0, 0, till) for till in line[:most]],
        )
        assert sum(row[2] for row in found) >= min(jobs, sum(line))
        return asked

    assert read([500] * 3_000, 2_000) == [FIRST_ROWS]
    assert read([500] * 3_000, 2_000) == [6]
    assert read([1] * 3_000, 2_000) == [6, 48, 384, 2_000]
    assert read([1] * 3_000, 2_000) == read([], 2_000) == [2_000]


# An act waits for a run, which is cut meanwhile -----------------------------------------------------------------------


def check_assign_waits_for_the_first_range(rig: Rig) -> None:
    session, other, first = rig.node(), rig.another(), pushed(rig, 6)
    pushed(rig, 6, 2)
    taken = behind(other, partial(other.cancel, first[2]), partial(give, rig, session, 4))
    assert ids(taken) == [first[at] for at in (0, 1, 3, 4)]


def check_a_leader_that_passed_a_job_by_does_not_sleep(rig: Rig) -> None:
    session, other = rig.node(), rig.another()
    rig.push("a")
    rig.store.assign(rig.epoch, Plan())  # it has seen the job, and is not notified of it again
    before, ear = Ear(rig.store, "leader"), []
    was_notified(rig, before)

    def passing() -> None:
        ear.append(Ear(rig.store, "leader"))
        assert not give(rig, session, 1)

    with before_commit(other, passing):
        other.await_end("a")
    assert was_notified(rig, ear[0])


def check_who_waited_for_a_run_finds_its_piece(rig: Rig) -> None:
    session, other, third, all_ids = rig.node(), rig.another(), rig.another(), pushed(rig, 6)
    late: list[Background] = []

    def meanwhile() -> None:
        late.append(Background(partial(third.cancel, all_ids[0])))
        assert not late[0].is_done(), "the piece is being cut, and is not locked"

    with before_commit(rig.store, meanwhile):
        behind(other, partial(other.cancel, all_ids[4]), partial(rig.store.await_end, all_ids[1]))
    assert late[0].is_done(WAIT_S)
    assert ids(give(rig, session, 6)) == [all_ids[at] for at in (1, 2, 3, 5)]
    assert select(rig, MISPLACED) == []


def check_a_finish_that_waited_completes_all_pieces(rig: Rig) -> None:
    session, other, all_ids = rig.node(), rig.another(), pushed(rig, 6)
    jobs, ear = give(rig, session, 6), Ear(rig.store, f"job-{all_ids[3]}")
    receipt = behind(other, partial(other.await_end, all_ids[3]), partial(rig.store.finish, session, runs(jobs)))
    assert (receipt, was_notified(rig, ear)) == (FinishReceipt(6, (), awaited=True), True)
    check_counts(rig, all_ids, "CCCCCC")


def check_two_finishes_of_one_assignment(rig: Rig) -> None:
    session, other, all_ids = rig.node(), rig.another(), pushed(rig, 6)
    jobs = give(rig, session, 6)
    receipt = behind(
        other, partial(other.finish, session, runs(jobs[2:4])), partial(rig.store.finish, session, runs(jobs[:3]))
    )
    assert receipt == FinishReceipt(3, ())
    check_counts(rig, all_ids, "CCCCRR")
    assert select(rig, MISPLACED) == []


def check_a_mark_that_waited_is_not_refused(rig: Rig) -> None:
    session, other, all_ids = rig.node(), rig.another(), pushed(rig, 6)
    jobs = give(rig, session, 6)
    mark = partial(rig.store.mark_started, session, [held(jobs[1])])
    assert behind(other, partial(other.await_end, all_ids[3]), mark) == ()
    assert [rig.record(one).started_ms is not None for one in all_ids] == [at == 1 for at in range(6)]


def check_node_is_notified_of_pieces_that_its_take_missed(rig: Rig) -> None:
    session, other, all_ids = rig.node(), rig.another(), pushed(rig, 6)
    rig.store.assign(rig.epoch, Plan((Assignment(session, "q", "q", 6),)))
    was_notified(rig, Ear(rig.store, f"session-{session}"))
    ear = Ear(rig.store, f"session-{session}")
    taken = behind(other, partial(other.await_end, all_ids[3]), partial(rig.take, session))
    assert was_notified(rig, ear)
    assert sorted(ids(taken + rig.take(session))) == all_ids


def check_a_rescue_that_waited_releases_all_pieces(rig: Rig) -> None:
    session, other, all_ids = rig.node(), rig.another(), pushed(rig, 6)
    give(rig, session, 6)
    behind(other, partial(other.cancel, all_ids[3]), partial(rig.end, session))
    check_counts(rig, all_ids, "rrrXrr")


def check_a_purge_that_waited_takes_all_pieces(rig: Rig) -> None:
    session, other, all_ids = rig.node(), rig.another(), pushed(rig, 6)
    assert behind(rig.store, partial(give, rig, session, 2), partial(other.purge, "q")) == 4
    check_counts(rig, all_ids, "RR----")


def check_two_who_take_arguments_out_of_one_pack(rig: Rig) -> None:
    session, other, all_ids = rig.node(), rig.another(), pushed(rig, 3)
    rig.store.finish(session, [Outcome(held(one), OutcomeKind.FAILED, error=BOOM) for one in give(rig, session, 2)])
    behind(other, partial(other.forget_failed, all_ids[:1]), partial(rig.store.forget_failed, all_ids[1:2]))
    (left,) = select(rig, "SELECT bodies FROM callboard_packs")
    assert [body in left for body in pack(1, 3).bodies] == [False, False, True]


def check_the_later_of_two_prunings_removes_the_pack(rig: Rig) -> None:
    session, other, epoch = rig.node(), rig.another(), rig.epoch
    pushed(rig, 4)
    for _ in range(2):
        complete(rig, session, give(rig, session, 2))
    rig.store.prune_finished()
    rig.clock.advance(WEEK_S)
    behind(other, partial(other.prune, epoch, 1), partial(rig.store.prune, epoch, 1))
    assert rows(rig) == [0] * 5


def check_a_single_job_waits_for_its_pack(rig: Rig) -> None:
    other, whole = rig.another(), pack(1, 4)
    rig.node()  # its queue is known from now on: nobody waits for that
    assert behind(other, partial(other.push, NewJobs([whole])), partial(rig.store.push, [whole.at(2)])).new == 0
    check_counts(rig, names(whole), "rrrr")


def check_a_pack_waits_for_its_single_job(rig: Rig) -> None:
    other, whole = rig.another(), pack(1, 4)
    rig.node()  # as above
    assert behind(other, partial(other.push, [whole.at(2)]), partial(push, rig, whole)).new == 3
    check_counts(rig, names(whole), "rrrr")


RACES = [
    check_assign_waits_for_the_first_range,
    check_a_leader_that_passed_a_job_by_does_not_sleep,
    check_who_waited_for_a_run_finds_its_piece,
    check_a_finish_that_waited_completes_all_pieces,
    check_two_finishes_of_one_assignment,
    check_a_mark_that_waited_is_not_refused,
    check_node_is_notified_of_pieces_that_its_take_missed,
    check_a_rescue_that_waited_releases_all_pieces,
    check_a_purge_that_waited_takes_all_pieces,
    check_two_who_take_arguments_out_of_one_pack,
    check_the_later_of_two_prunings_removes_the_pack,
    check_a_single_job_waits_for_its_pack,
    check_a_pack_waits_for_its_single_job,
]


@pytest.mark.parametrize("check", RACES)
def test_races(server: Rig, check: Any):
    check(server)


@pytest.mark.parametrize("server", [name for name in SERVERS if name == "postgresql"], indirect=True)
@pytest.mark.parametrize("kind", [OutcomeKind.COMPLETED, OutcomeKind.FAILED])
def test_a_finish_between_two_marks_of_its_batch_is_not_undone(
    server: Rig, kind: OutcomeKind, monkeypatch: pytest.MonkeyPatch
):
    """It would hold the run that the first mark has cut, and the second mark the piece: a deadlock."""
    session, first, second, all_ids = server.node(), server.another(), server.another(), pushed(server, 6)
    jobs, read, late = give(server, session, 6), JobLocks.attempt, []

    def mark_later() -> None:
        if not late:
            late.append(Background(partial(second.mark_started, session, [held(jobs[4])])))
            assert not late[0].is_done()

    flush = node.Completing.flush
    monkeypatch.setattr(tx_retry, "_CLASHES_MAX", 1)
    monkeypatch.setattr(node.Completing, "flush", lambda self: mark_later() or flush(self))
    monkeypatch.setattr(JobLocks, "attempt", lambda *given: (read(*given), mark_later())[0])
    failed = [Outcome(held(one), kind, error=BOOM) for one in jobs[1:3]]
    ends = runs(jobs[1:3]) if kind is OutcomeKind.COMPLETED else failed
    receipt = behind(
        first, partial(first.mark_started, session, [held(jobs[2])]), partial(server.store.finish, session, ends)
    )
    assert (receipt, late[0].is_done(WAIT_S), late[0].result) == (FinishReceipt(2, ()), True, ())
    check_counts(server, all_ids, "RCCRRR" if kind is OutcomeKind.COMPLETED else "RFFRRR")


@pytest.mark.slow
def test_no_job_of_a_batch_is_lost_or_doubled_in_a_crowd(server: Rig):
    session, epoch, over = server.node(capacity=40), server.epoch, threading.Event()
    all_ids = [one for number in range(4) for one in pushed(server, 100, number)]
    completed: list[str] = []

    def lead(store: Any) -> None:
        while not over.is_set():
            store.assign(epoch, Plan((Assignment(session, "q", "q", 17),)))

    def work(store: Any) -> None:
        while not over.is_set():
            jobs = store.take(session, ("q",))
            store.mark_started(session, [held(one) for one in jobs[:1]])
            back = [Outcome(held(one), OutcomeKind.HANDED_BACK) for one in jobs[1:2]]
            assert store.finish(session, [*runs(jobs[2:]), *back, *runs(jobs[:1])]).stale == ()
            completed.extend(ids(jobs[:1] + jobs[2:]))

    def meddle(operation: Callable[[str], object]) -> None:
        for job_id in sorted(random.sample(all_ids, 60), key=all_ids.index):
            operation(job_id)

    def poll(store: Any) -> None:
        while not over.is_set() and any(store.counts(["q"])[0][1:5]):
            assert len(store.job_states(all_ids)) == len(all_ids)

    operations = [
        Background(partial(meddle, server.another().cancel)),
        Background(partial(meddle, server.another().await_end)),
        *(Background(partial(operation, server.another())) for operation in (poll, lead, work, work)),
    ]
    ended = all(operation.is_done(4 * WAIT_S) for operation in operations[:3])
    over.set()
    assert ([operation.is_done(WAIT_S) and operation.result for operation in operations], ended) == (
        [None] * len(operations),
        True,
    )
    found = server.store.job_states(all_ids)
    assert sorted(completed) == sorted(one for one in all_ids if found[one] is JobState.COMPLETED)
    assert (sum(server.counts()[6:8]), select(server, MISPLACED)) == (len(all_ids), [])


# Planted bugs ---------------------------------------------------------------------------------------------------------


def setting(owner: object, name: str, value: object) -> Callable[[pytest.MonkeyPatch], None]:
    return lambda patch: patch.setattr(owner, name, value)


def unlocked(name: str) -> Callable[[pytest.MonkeyPatch], None]:
    def plant(patch: pytest.MonkeyPatch) -> None:
        for dialect in (postgresql_dialect(), mariadb_dialect(), mysql_dialect()):
            edit(dialect, name, "FOR UPDATE", "", patch)

    return plant


def nothing(*_args: object) -> None:
    """Is left out."""


WAIT = leader_wait._wait
PLANTED = {
    "finished one by one": (
        "sqlite",
        check_a_pack_goes_its_way_in_a_few_rows,
        setting(node.Completing, "runs", lambda _self, ended: [one for run in ended for one in run.each()]),
    ),
    "pieces get no note": (
        "sqlite",
        check_each_waiting_range_has_an_expiry_entry,
        setting(range_cuts, "put_expiries", nothing),
    ),
    "pruning leaves bodies": ("sqlite", check_a_pack_goes_with_its_last_run, setting(prune, "drop_bodies", nothing)),
    "single jobs keep no head": (
        "sqlite",
        check_an_empty_pack_stays_as_long_as_its_single_jobs,
        setting(prune, "ids_of", lambda _head: ("", "")),
    ),
    "a run is passed by": ("server", check_assign_waits_for_the_first_range, setting(Choice, "skipped", nothing)),
    "the leader sleeps": (
        "server",
        check_a_leader_that_passed_a_job_by_does_not_sleep,
        setting(leader_wait, "_wait", lambda tx, **given: WAIT(tx, **given | {"dry": ()})),
    ),
    "locked once": (
        "server",
        check_who_waited_for_a_run_finds_its_piece,
        setting(JobLocks, "rows", lambda self, tx: self.attempt(tx, set())[0]),
    ),
    "hands not locked": ("server", check_a_finish_that_waited_completes_all_pieces, unlocked("finding.hands")),
    "a mark looks once": ("server", check_a_mark_that_waited_is_not_refused, setting(node, "split_id", nothing)),
    "no ring for pieces": (
        "server",
        check_node_is_notified_of_pieces_that_its_take_missed,
        setting(changes.Changes, "_cut", lambda _self, row, till, how: how(changes.run_of(row), (row.at, till))),
    ),
    "bodies not locked": ("server", check_two_who_take_arguments_out_of_one_pack, unlocked("changes.lock_bodies")),
    "packs not locked": ("server", check_the_later_of_two_prunings_removes_the_pack, unlocked("prune.lock_packs")),
    "no empty pack": ("server", check_a_single_job_waits_for_its_pack, setting(producer, "claim_heads", nothing)),
}


@pytest.mark.parametrize(
    ("bug", "place"),
    [(bug, place) for bug, (where, *_) in PLANTED.items() for place in (SERVERS if where == "server" else [where])],
)
def test_a_planted_bug_fails_its_test(bug: str, place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    _, check, plant = PLANTED[bug]
    plant(monkeypatch)
    with ExitStack() as cleanup, pytest.raises((AssertionError, QueueError)):
        check(started(place, tmp_path, cleanup))


def test_every_mutant_applies():
    for _, _, plant in PLANTED.values():
        with CheckedPatch.context() as patch:
            plant(patch)
