"""A job moves from table to table while another operation names it: nothing misses it, and no flag is lost."""

from __future__ import annotations

import random
import threading
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from concurrencykit import Background, before_commit, behind, give, sql, was_notified
from notificationkit import Ear
from sqlrows import MISPLACED
from storekit import BOOM, WAIT_S, Rig, held, ids
from storeplaces import PLACES, rigs

from callboard.core.durable import state
from callboard.core.kv.kinds import PROGRESS, STATE
from callboard.core.kv.values import ByIds, Change, Expect, Move, Put
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import CancelResult, JobState, Outcome, OutcomeKind, Progress

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from callboard.core.ports import JobStore
    from callboard.core.records import SessionId, TakenJob

BATCH = 9
"""Outcomes of a finish that takes the short way."""


@pytest.fixture(params=[name for name in ("postgresql", "mariadb", "mysql") if name in PLACES])
def rig(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Rig]:
    """A rig whose leader has begun its term, on each store whose transactions go on side by side."""
    with ExitStack() as cleanup:
        rig = rigs(PLACES[request.param], tmp_path, cleanup)
        assert rig.epoch.number == 1
        yield rig


def running(rig: Rig, session: SessionId, count: int) -> tuple[TakenJob, ...]:
    """The first is "a"."""
    rig.push("a", *(f"other-{number}" for number in range(count - 1)))
    return rig.run(session, count)


def ends(jobs: tuple[TakenJob, ...], kind: OutcomeKind = OutcomeKind.COMPLETED) -> list[Outcome]:
    """The first ends so, the others complete."""
    return [Outcome(held(one), kind if one is jobs[0] else OutcomeKind.COMPLETED, error=BOOM) for one in jobs]


# The job moves first --------------------------------------------------------------------------------------------------


def is_assigned(rig: Rig, session: SessionId) -> Callable[[], Any]:
    rig.push("a")
    return partial(give, rig, session)


def is_promoted(rig: Rig, _session: SessionId) -> Callable[[], Any]:
    rig.push("a", delay_s=1.0)
    rig.clock.advance(1.0)
    return partial(rig.store.promote_due, rig.epoch, 10)


def comes_back(rig: Rig, session: SessionId) -> Callable[[], Any]:
    return partial(rig.store.finish, session, ends(running(rig, session, 1), OutcomeKind.RETRY))


def is_rescued(rig: Rig, _session: SessionId) -> Callable[[], Any]:
    doomed = rig.node("doomed")
    running(rig, doomed, 1)
    return partial(rig.end, doomed)


def is_retried(rig: Rig, session: SessionId) -> Callable[[], Any]:
    rig.store.finish(session, ends(running(rig, session, 1), OutcomeKind.FAILED))
    return partial(rig.store.retry_failed, "a", None)


MOVES = [is_assigned, is_promoted, comes_back, is_rescued]
CANCELS = {
    "operator": lambda store: store.cancel("a"),
    "note": lambda store: store.apply_changes([Change(moves=[Move("a", Event.CANCEL)])]),
}


def check_who_waited_for_a_job_has_locked_it(rig: Rig, move: Any = comes_back, by: str = "operator") -> None:
    session, other, third = rig.node(), rig.another(), rig.another()
    epoch, first = rig.epoch, move(rig, session)
    got: list[Any] = []

    def meanwhile() -> None:
        leader = Rig(rig.place, rig.clock, rig.make, [third], epoch)
        got.append(give(leader, session).assigned)

    with before_commit(other, meanwhile):
        behind(rig.store, first, partial(CANCELS[by], other))
    assert got == [{}], "a job that is being cancelled was given away"
    counts = rig.counts()
    assert (rig.state("a"), counts.cancelled, counts.ready, counts.assigned) == (JobState.CANCELLED, 1, 0, 0)
    assert (rig.record("a").attempts, rig.record("a").losses) == (move is comes_back, move is is_rescued)


@pytest.mark.parametrize("by", CANCELS)
@pytest.mark.parametrize("move", MOVES)
def test_operation_that_waited_for_a_job_holds_its_lock(rig: Rig, move: Any, by: str):
    if move is is_assigned:  # the third one's assign would wait for nothing but the session
        session = rig.node()
        behind(rig.store, move(rig, session), partial(CANCELS[by], rig.another()))
        assert (rig.state("a"), rig.counts().assigned, rig.take(session)) == (JobState.CANCELLED, 0, ())
    else:
        check_who_waited_for_a_job_has_locked_it(rig, move, by)


def test_a_move_finds_a_job_that_an_operator_retries(rig: Rig):
    check_who_waited_for_a_job_has_locked_it(rig, is_retried, "note")


@pytest.mark.parametrize("move", MOVES)
def test_new_waiter_of_a_moving_job_is_notified(rig: Rig, move: Any):
    session, other, ear = rig.node(), rig.another(), Ear(rig.store, "job-a")
    record = behind(rig.store, move(rig, session), partial(other.await_end, "a"))
    assert record.state in LIVE
    rig.push(*(f"more-{number}" for number in range(BATCH)))
    give(rig, session, BATCH)
    rig.store.finish(session, ends(rig.take(session)))
    assert rig.state("a") is JobState.COMPLETED
    assert was_notified(rig, ear)


@pytest.mark.parametrize("count", [1, BATCH])
def test_operation_behind_a_finish_sees_the_outcome(rig: Rig, count: int):
    session, other, third = rig.node(), rig.another(), rig.another()
    jobs = running(rig, session, count)

    def both() -> list[Any]:
        operations = [Background(partial(other.await_end, "a")), Background(partial(third.cancel, "a"))]
        return [operation.is_done(WAIT_S) and operation.result for operation in operations]

    outcomes = ends(jobs)
    outcomes[-1] = outcomes[-1]._replace(progress=(1.0, ""))  # else PostgreSQL commits in the same round trip
    record, answer = behind(rig.store, partial(rig.store.finish, session, outcomes), both)
    assert (record.state, answer) == (JobState.COMPLETED, CancelResult.TOO_LATE)


def test_a_finish_behind_a_write_of_its_state_is_stale(rig: Rig):
    def write(data: bytes) -> None:
        version = state.load(rig.store, "a", "k").version
        rig.store.apply_changes([Change([Put(STATE, "k", data)], [Expect(STATE, "k", version)])])

    session = rig.node()
    (job,) = running(rig, session, 1)
    rig.store.await_end("a")  # like an admitted job, it now has a row for its flags
    write(b"read")
    save = state.save_with_outcome((job.id, job.token), state.load(rig.store, job.id, "k"), b"the job's", b"")
    finish = partial(rig.another().finish, session, [Outcome(job.held, OutcomeKind.COMPLETED, state=save)])
    assert behind(rig.store, partial(write, b"another's"), finish).stale == (job.held,)
    assert (state.load(rig.store, job.id, "k").data, rig.state("a")) == (b"another's", JobState.RUNNING)


def test_a_purge_takes_a_job_that_is_assigned_meanwhile(rig: Rig):
    session = rig.node()
    assert behind(rig.store, is_assigned(rig, session), partial(rig.another().purge, "q")) == 1
    assert (rig.state("a"), rig.counts().assigned, rig.take(session)) == (None, 0, ())


# The flag comes first -------------------------------------------------------------------------------------------------


def check_a_finish_that_waited_sees_the_request_to_stop(rig: Rig, count: int = 1) -> None:
    session, other = rig.node(), rig.another()
    outcomes = ends(running(rig, session, count), OutcomeKind.RETRY)
    behind(other, partial(other.cancel, "a"), partial(rig.store.finish, session, outcomes))
    assert rig.state("a") is JobState.CANCELLED


def check_blocked_finish_notifies_waiters(rig: Rig, count: int = BATCH) -> None:
    session, other, ear = rig.node(), rig.another(), Ear(rig.store, "job-a")
    outcomes = ends(running(rig, session, count))
    behind(other, partial(other.await_end, "a"), partial(rig.store.finish, session, outcomes))
    assert was_notified(rig, ear)
    assert (rig.state("a"), rig.record("a").attempts) == (JobState.COMPLETED, 1)


def test_new_waiter_of_a_job_that_ends_meanwhile_sees_its_end(rig: Rig):
    session, other = rig.node(), rig.another()
    finish = partial(rig.store.finish, session, ends(running(rig, session, 1), OutcomeKind.FAILED))
    assert behind(rig.store, finish, partial(other.await_end, "a")).state is JobState.FAILED


def check_blocked_finish_keeps_the_entries_flag(rig: Rig, count: int = BATCH) -> None:
    session, other = rig.node(), rig.another()
    jobs = running(rig, session, count)
    behind(
        other,
        partial(other.report_progress, session, [Progress(held(jobs[0]), 0.5)]),
        partial(rig.store.finish, session, ends(jobs)),
    )
    assert (rig.record("a").progress.fraction, rig.record("a").attempts) == (0.5, 1)
    assert rig.store.prune_finished() == count
    assert rig.store.read_entries([ByIds(PROGRESS, ("a",))]).entries == ((),)


@pytest.mark.parametrize("count", [1, BATCH])
@pytest.mark.parametrize(
    "check",
    [
        check_a_finish_that_waited_sees_the_request_to_stop,
        check_blocked_finish_notifies_waiters,
        check_blocked_finish_keeps_the_entries_flag,
    ],
)
def test_a_finish_that_waited_sees_the_flag(rig: Rig, check: Any, count: int):
    check(rig, count)


def check_a_rescue_that_waited_sees_the_request_to_stop(rig: Rig) -> None:
    session, other = rig.node(), rig.another()
    running(rig, session, 1)
    behind(other, partial(other.cancel, "a"), partial(rig.end, session))
    assert rig.state("a") is JobState.CANCELLED


def test_a_rescue_that_waited_sees_the_request_to_stop(rig: Rig):
    check_a_rescue_that_waited_sees_the_request_to_stop(rig)


def test_two_flags_at_once_are_both_kept(rig: Rig):
    session, other, ear = rig.node(), rig.another(), Ear(rig.store, "job-a")
    jobs = running(rig, session, 1)
    behind(other, partial(other.await_end, "a"), partial(rig.store.cancel, "a"))
    rig.store.finish(session, ends(jobs, OutcomeKind.RETRY))
    assert rig.state("a") is JobState.CANCELLED
    assert was_notified(rig, ear)


def check_job_awaited_in_its_wait_list_notifies(rig: Rig) -> None:
    session, ear = rig.node(), Ear(rig.store, "job-a")
    rig.push("a", *(f"other-{number}" for number in range(BATCH - 1)))
    rig.store.await_end("a")
    rig.store.finish(session, ends(rig.run(session, BATCH)))
    assert was_notified(rig, ear)


def test_job_awaited_in_its_wait_list_notifies(rig: Rig):
    check_job_awaited_in_its_wait_list_notifies(rig)


# All at once ----------------------------------------------------------------------------------------------------------


class Crowd:
    """Jobs that go round and round, while others cancel them, await them and look at them."""

    def __init__(self, rig: Rig, jobs: int) -> None:
        self.rig, self.session, self.epoch = rig, rig.node(capacity=30), rig.epoch
        self.ids = [f"job-{number}" for number in range(jobs)]
        self.listeners = {job_id: Ear(rig.store, f"job-{job_id}") for job_id in self.ids}
        self.awaited: set[str] = set()
        self.cancelled: dict[str, CancelResult] = {}
        self.over = threading.Event()
        rig.push(*self.ids)

    def lead(self, store: JobStore) -> None:
        leader = Rig(self.rig.place, self.rig.clock, self.rig.make, [store], self.epoch)
        while not self.over.is_set():
            give(leader, self.session, 12)

    def work(self, store: JobStore) -> None:
        """A job completes only once it is awaited, and never if it is to be cancelled."""
        while not self.over.is_set():
            store.finish(
                self.session,
                [
                    Outcome(
                        held(one),
                        OutcomeKind.COMPLETED
                        if one.id in self.awaited and one.id not in self.ids[::2]
                        else random.choice((OutcomeKind.RETRY, OutcomeKind.HANDED_BACK)),
                        error=BOOM,
                    )
                    for one in store.take(self.session, ("q",))
                ],
            )

    def cancel(self, store: JobStore) -> None:
        for job_id in self.ids[::2]:
            self.cancelled[job_id] = store.cancel(job_id)

    def wait(self, store: JobStore) -> None:
        for job_id in reversed(self.ids):
            record = store.await_end(job_id)
            assert record is not None
            if record.state in LIVE:
                self.awaited.add(job_id)

    def poll(self, store: JobStore) -> None:
        """Until all have ended, which they do only if no request to stop is lost."""
        for _ in range(5_000):
            states = store.job_states(self.ids)
            assert (len(states), sorted(ids(store.records(self.ids)))) == (len(self.ids), sorted(self.ids))
            with sql(store)._database.read() as (connection, _):
                assert connection.run(MISPLACED).fetchall() == []
            if not LIVE.intersection(states.values()) or self.over.is_set():
                return
        pytest.fail("some jobs never end")


@pytest.mark.slow
def test_nothing_is_lost_in_a_crowd(rig: Rig):
    crowd = Crowd(rig, 60)
    operations = [
        Background(partial(operation, rig.another()))
        for operation in (crowd.poll, crowd.lead, crowd.work, crowd.cancel, crowd.wait)
    ]
    ended = operations[0].is_done(4 * WAIT_S)
    crowd.over.set()
    assert [operation.is_done(WAIT_S) and operation.result for operation in operations] == [None] * len(operations)
    assert ended, "some jobs never end"
    assert CancelResult.TOO_LATE not in crowd.cancelled.values()
    assert rig.counts()[1:8] == (0, 0, 0, 0, 0, 30, 30)
    assert [job_id for job_id in crowd.awaited if not crowd.listeners[job_id].wait_notified()] == []
