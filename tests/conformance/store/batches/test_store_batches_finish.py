"""Runs that have completed: each is exactly the outcomes of its jobs, whatever the node says and however often."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from batchkit import check_counts, complete, counting_id, done, drain, give, pushed, runs, states
from notificationkit import Ear, await_end, silent
from storekit import BOOM, Rig, held, ids, pools

from callboard.core.kv.kinds import OF_A_JOB
from callboard.core.kv.values import InList
from callboard.core.records import (
    Completed,
    FinishReceipt,
    Held,
    JobState,
    Outcome,
    OutcomeKind,
    Progress,
    Token,
    outcomes_in,
)
from callboard.core.storage.batches import JOB_BATCH_MAX_BYTES, SHARES_MAX_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.records import SessionId, TakenJob


def assigned_batch(rig: Rig, jobs: int = 6, **options: object) -> tuple[SessionId, tuple[TakenJob, ...]]:
    """A node that has a whole batch."""
    pushed(rig, jobs, **options)
    session = rig.node(capacity=jobs)
    return session, tuple(rig.get(session, jobs))


def test_a_whole_run_completes_each_of_its_jobs(rig: Rig):
    pushed(rig, 4)
    session, began_ms = rig.node(), rig.store.store_now_ms()
    rig.assign(session, 4)
    rig.clock.advance(1.0)
    taken = rig.take(session)
    rig.clock.advance(2.0)
    complete(rig, session, taken)
    check_counts(rig, ids(taken), "CCCC")
    for one in taken:
        seen = rig.record(one.id)
        assert (seen.token, seen.node, seen.attempts, seen.body, seen.result, seen.error, seen.history) == (
            one.token,
            "n1",
            1,
            one.body,
            None,
            None,
            (),
        )
        assert (seen.assigned_ms, seen.taken_ms, seen.started_ms, seen.finished_ms, seen.result_until_ms) == (
            began_ms,
            began_ms + 1_000,
            None,
            began_ms + 3_000,
            began_ms + 3_603_000,
        )


@pytest.mark.ci
@pytest.mark.parametrize("parts", [((0, 2), (2, 4), (4, 6)), ((4, 6), (2, 4), (0, 2)), ((2, 3), (4, 5), (0, 2))])
def test_part_of_an_assignment_completes_and_the_rest_runs_on(rig: Rig, parts: tuple[tuple[int, int], ...]):
    session, taken = assigned_batch(rig)
    expected, ended_ms = ["R"] * 6, [None] * 6
    for first, till in parts:
        rig.clock.advance(1.0)
        complete(rig, session, taken[first:till])
        for place in range(first, till):
            expected[place], ended_ms[place] = "C", rig.store.store_now_ms()
        check_counts(rig, ids(taken), "".join(expected))
    assert [(seen.token, seen.finished_ms) for seen in map(rig.record, ids(taken))] == [
        (one.token, at_ms) for one, at_ms in zip(taken, ended_ms, strict=True)
    ]


def test_one_finish_takes_ranges_and_other_outcomes_in_any_order(rig: Rig):
    job_ids = pushed(rig, 8) + pushed(rig, 3, 2) + list(rig.push("a").ids)
    session = rig.node(capacity=20)
    taken = rig.get(session, 3) + rig.get(session, 9)
    ends = [
        *runs(taken[9:]),
        Outcome(held(taken[5]), OutcomeKind.FAILED, error=BOOM),
        *runs(taken[6:9]),
        done(taken[4], b"4"),
        Outcome(held(taken[0]), OutcomeKind.RETRY, 5.0, BOOM),
        *runs(taken[2:4]),
    ]
    assert rig.store.finish(session, ends) == FinishReceipt(11, ())
    check_counts(rig, job_ids, "dRCCCFCCCCCC")
    assert [(seen.error, seen.result) for seen in map(rig.record, job_ids[3:7])] == [
        (None, None),
        (None, b"4"),
        (BOOM, None),
        (None, None),
    ]


def test_a_run_that_is_sent_twice_completes_once(rig: Rig):
    session, taken = assigned_batch(rig)
    complete(rig, session, taken[:4])
    before = list(map(rig.record, ids(taken)))
    rig.clock.advance(1.0)
    for again in (taken[:4], taken[1:3], taken[3:4]):
        complete(rig, session, again)
    assert list(map(rig.record, ids(taken))) == before
    check_counts(rig, ids(taken), "CCCCRR")


def test_a_run_may_reach_over_jobs_that_have_completed(rig: Rig):
    session, taken = assigned_batch(rig)
    assert rig.store.finish(session, [done(taken[2], b"first")]) == FinishReceipt(1, ())
    complete(rig, session, taken[1:5])
    check_counts(rig, ids(taken), "RCCCCR")
    assert rig.record(taken[2].id).result == b"first"


def test_runs_that_overlap_in_one_finish_complete_each_job_once(rig: Rig):
    session, taken = assigned_batch(rig)
    assert rig.store.finish(session, [*runs(taken[2:5]), *runs(taken[:4]), *runs(taken[:4])]) == FinishReceipt(11, ())
    check_counts(rig, ids(taken), "CCCCCR")


@pytest.mark.parametrize("run_first", [True, False])
def test_of_two_ends_of_a_job_in_one_finish_the_first_counts(rig: Rig, *, run_first: bool):
    session, taken = assigned_batch(rig, 3)
    failed = [Outcome(held(taken[1]), OutcomeKind.FAILED, error=BOOM)]
    receipt = rig.store.finish(session, [*runs(taken), *failed] if run_first else [*failed, *runs(taken)])
    assert receipt == FinishReceipt(3, (held(taken[1]),))
    check_counts(rig, ids(taken), "CCC" if run_first else "CFC")


@pytest.mark.parametrize("place", [0, 2, 4])
def test_a_job_that_is_anothers_by_now_is_stale_and_the_rest_of_the_run_completes(rig: Rig, place: int):
    session, taken = assigned_batch(rig, 5)
    rig.succeed(session, taken[place], OutcomeKind.HANDED_BACK)
    again = rig.get_one(rig.node("n2"))
    assert rig.store.finish(session, runs(taken)) == FinishReceipt(4, (held(taken[place]),))
    check_counts(rig, ids(taken), "C" * place + "R" + "C" * (4 - place))
    assert rig.record(again.id).token == again.token


@pytest.mark.parametrize("given_again", [False, True])
def test_the_run_of_a_node_that_was_given_up_is_stale(rig: Rig, *, given_again: bool):
    session, taken = assigned_batch(rig, 4)
    complete(rig, session, taken[:1])
    rig.end(session)
    if given_again:
        rig.get(rig.node("n2"), 3)
    receipt = rig.store.finish(session, runs(taken))
    assert (receipt.applied, sorted(receipt.stale)) == (1, [held(one) for one in taken[1:]])
    check_counts(rig, ids(taken), "CRRR" if given_again else "Crrr")


def test_a_run_that_was_not_taken_does_not_complete(rig: Rig):
    job_ids = pushed(rig, 3)
    session = rig.node()
    rig.assign(session, 3)
    named = [Held(seen.ref, seen.id, seen.token) for seen in map(rig.record, job_ids)]
    assert rig.store.finish(session, [Completed(named[0], 3)]).applied == 0
    check_counts(rig, job_ids, "aaa")
    assert rig.store.finish(session, [Outcome(named[1], OutcomeKind.HANDED_BACK)]) == FinishReceipt(1, ())
    assert list(map(held, rig.take(session))) == named[::2]


WRONG: dict[str, Callable[[Held], Held]] = {
    "id of another pack": lambda one: one._replace(id=counting_id(2, 1)),
    "id of no pack": lambda one: one._replace(id=counting_id(9, 1)),
    "id of the next job": lambda one: one._replace(id=counting_id(1, 2)),
    "ref of the next job": lambda one: one._replace(ref=one.ref + 1),
    "ref of no job": lambda one: one._replace(ref=one.ref + (1 << 30)),
    "token of the next job": lambda one: one._replace(token=Token(one.token.epoch, one.token.seq + 1)),
    "token of a later hand": lambda one: one._replace(token=Token(one.token.epoch, one.token.seq + (1 << 20))),
    "token of another epoch": lambda one: one._replace(token=Token(one.token.epoch + 1, one.token.seq)),
}


def test_a_run_that_names_its_jobs_wrongly_is_stale(rig: Rig):
    job_ids = pushed(rig, 5) + pushed(rig, 5, 2)
    session = rig.node()
    taken = rig.get(session, 10)
    for expected in ("R" * 10, "C" * 10):
        for what, change in WRONG.items():
            run = Completed(change(held(taken[1])), 3)
            receipt = rig.store.finish(session, [run])
            assert (receipt.applied, sorted(receipt.stale)) == (0, [one.held for one in run.each()]), what
        check_counts(rig, job_ids, expected)
        complete(rig, session, taken)


@pytest.mark.ci
@pytest.mark.parametrize(("jobs", "more"), [(7, 2), (4, 1), (4, 5_000)])
def test_overlong_range_ends_no_job_beyond_its_assignment(rig: Rig, jobs: int, more: int):
    job_ids = pushed(rig, jobs) + pushed(rig, 2, 2)
    session = rig.node()
    *ends, last = runs(rig.get(session, 4))
    receipt = rig.store.finish(session, [*ends, last._replace(jobs=last.jobs + more)])
    assert (receipt.applied, len(receipt.stale)) == (4, more)
    check_counts(rig, job_ids, "CCCC" + "r" * (jobs - 2))


def test_a_run_of_one_job_or_of_none(rig: Rig):
    job_ids = [*pushed(rig, 2), *rig.push("a").ids]
    session = rig.node()
    taken = rig.get(session, 3)
    assert rig.store.finish(session, [Completed(held(taken[0]), 0)]) == FinishReceipt(0, ())
    assert rig.store.finish(session, [Completed(held(one), 1) for one in taken[1:]]) == FinishReceipt(2, ())
    check_counts(rig, job_ids, "RCC")


def test_completed_range_makes_room_and_notifies_the_leader(rig: Rig):
    pushed(rig, 5)
    session = rig.node(capacity=3)
    taken = give(rig, session, 3)
    ear = Ear(rig.store, "leader")
    rig.poll()
    complete(rig, session, taken[1:])
    assert ear.wait_notified()
    assert len(give(rig, session, 9)) == 2


# Over jobs that differ from their batch -------------------------------------------------------------------------------


@pytest.mark.commit("postgresql")
def test_a_run_keeps_the_marks_of_its_jobs(rig: Rig):
    session, taken = assigned_batch(rig)
    began_ms = rig.store.store_now_ms()
    rig.begin(session, taken[0], taken[3])
    rig.clock.advance(1.0)
    rig.begin(session, *taken[2:4], taken[5])
    complete(rig, session, taken)
    assert [rig.record(one.id).started_ms for one in taken] == [
        began_ms,
        None,
        began_ms + 1_000,
        began_ms,
        None,
        began_ms + 1_000,
    ]
    check_counts(rig, ids(taken), "CCCCCC")
    assert rig.store.mark_started(session, [held(taken[1])]) == (held(taken[1]),)


@pytest.mark.ci
@pytest.mark.parametrize("since", ["delayed", "ready", "assigned", "running"])
def test_completed_range_notifies_waiters_of_its_jobs(rig: Rig, since: str):
    job_ids = pushed(rig, 5, delay_s=1.0)
    session, listeners = rig.node(), []
    rig.clock.advance(1.0)
    steps = {
        "delayed": lambda: rig.store.promote_due(rig.epoch, 10),
        "ready": lambda: rig.assign(session, 5),
        "assigned": lambda: rig.take(session),
        "running": lambda: None,
    }
    for state, step in steps.items():
        if state == since:
            listeners = [await_end(rig, job_ids[place])[0] for place in (1, 4)]
        step()
    taken = sorted(rig.take(session, holding=()), key=lambda one: one.id)
    complete(rig, session, taken[:4])
    assert listeners[0].wait_notified()
    assert silent(rig, listeners[1])
    complete(rig, session, taken)
    assert listeners[1].wait_notified()


def test_only_the_job_that_an_operator_named_is_asked_to_stop(rig: Rig):
    session, taken = assigned_batch(rig, 5)
    for place in (1, 3):
        rig.store.cancel(taken[place].id)
    assert sorted(rig.store.beat(session, pools("q")).cancels) == [(one.id, one.token) for one in taken[1::2]]
    complete(rig, session, taken[:3])
    assert rig.store.beat(session, pools("q")).cancels == ((taken[3].id, taken[3].token),)
    rig.store.finish(session, [Outcome(held(one), OutcomeKind.RETRY, error=BOOM) for one in taken[3:]])
    check_counts(rig, ids(taken), "CCCXr")


def test_progress_and_steps_are_of_one_job_and_go_with_it(rig: Rig):
    session, taken = assigned_batch(rig, 5)
    rig.store.report_progress(session, [Progress(held(taken[1]), 0.5, "half")])
    assert rig.store.remember(taken[2].id, taken[2].token, b"steps")
    assert not rig.store.remember(taken[0].id, taken[1].token, b"of its neighbour")
    ends = [*runs(taken[:3]), done(taken[3])._replace(progress=(1.0, "all")), done(taken[4])]
    assert rig.store.finish(session, ends) == FinishReceipt(5, ())
    assert [seen.progress and seen.progress.message for seen in map(rig.record, ids(taken))] == [
        None,
        "half",
        None,
        "all",
        None,
    ]
    assert [rig.store.remembered(one.id) for one in taken] == [None, None, b"steps", None, None]
    assert rig.store.prune_finished() == 5
    assert not any(rig.store.read_entries([InList(kind, one.id) for kind in OF_A_JOB for one in taken]).entries)


def test_a_run_completes_jobs_at_their_second_attempt(rig: Rig):
    session, taken = assigned_batch(rig, 4)
    kinds = OutcomeKind.HANDED_BACK, OutcomeKind.RETRY, OutcomeKind.LOST, OutcomeKind.HANDED_BACK
    rig.store.finish(session, [Outcome(held(one), kind, error=BOOM) for one, kind in zip(taken, kinds, strict=True)])
    again = rig.get(session, 4)
    assert [(one.attempt, one.losses) for one in again] == [(1, 0), (2, 0), (1, 1), (1, 0)]
    assert rig.store.finish(session, list(map(done, again))) == FinishReceipt(4, ())
    assert [(seen.attempts, seen.losses, len(seen.history)) for seen in map(rig.record, ids(taken))] == [
        (1, 0, 1),
        (2, 0, 1),
        (1, 1, 1),
        (1, 0, 1),
    ]
    check_counts(rig, ids(taken), "CCCC")


def test_a_failed_step_that_completes_leaves_its_job_failed(rig: Rig):
    session, taken = assigned_batch(rig, 4, has_failed_hook=True)
    rig.store.finish(session, [Outcome(held(one), OutcomeKind.FAILED, error=BOOM) for one in taken[1:3]])
    complete(rig, session, taken[::3])
    assert ids(drain(rig)) == ids(taken[1:3])
    check_counts(rig, ids(taken), "CFFC")


# Results --------------------------------------------------------------------------------------------------------------


def test_each_job_of_a_run_has_its_own_result_for_its_time(rig: Rig):
    session, taken = assigned_batch(rig, 8, result_ttl_s=10.0)
    results = [b"0", None, b"\x00\x00", None, None, b"", bytes(SHARES_MAX_BYTES + 1), b"7"]
    ends = [done(one, result) for one, result in zip(taken, results, strict=True)]
    ends[3:5] = runs(taken[3:5])
    assert rig.store.finish(session, ends[::-1]) == FinishReceipt(8, ())
    until_ms = rig.store.store_now_ms() + 10_000
    rig.clock.advance(9.5)
    assert rig.store.finish(session, [done(one, b"again") for one in taken]) == FinishReceipt(8, ())
    rig.store.prune(rig.epoch, 100)
    assert [(seen.result or None, seen.result_until_ms) for seen in map(rig.record, ids(taken))] == [
        (result or None, until_ms) for result in results
    ]
    assert [one.result or None for one in rig.store.jobs(JobState.COMPLETED, None, 10)] == [
        result or None for result in results[::-1]
    ]
    rig.clock.advance(0.5)
    for _ in range(2):
        assert {(seen.result, seen.result_until_ms) for seen in map(rig.record, ids(taken))} == {(None, until_ms)}
        assert rig.store.prune(rig.epoch, 100) == 0


def test_more_results_than_one_row_takes(rig: Rig):
    session, taken = assigned_batch(rig, 3 * JOB_BATCH_MAX_BYTES // 1_900)
    results = {one.id: place.to_bytes(2) * 950 for place, one in enumerate(taken)}
    rig.store.finish(session, [done(one, results[one.id]) for one in taken])
    assert {seen.id: seen.result for seen in rig.store.records(ids(taken))} == results


def test_a_batch_may_want_no_results_kept(rig: Rig):
    session, taken = assigned_batch(rig, 3, result_ttl_s=0.0)
    rig.store.finish(session, [done(one, b"\x2a") for one in taken])
    assert {(seen.result, seen.result_until_ms) for seen in map(rig.record, ids(taken))} == {(None, None)}


def test_results_stay_with_their_jobs_where_a_part_of_the_run_is_stale_or_marked(rig: Rig):
    session, taken = assigned_batch(rig, 7)
    rig.succeed(session, taken[1], OutcomeKind.HANDED_BACK)
    rig.begin(session, taken[4])
    ends = [one._replace(result=one.held.id[-1:].encode()) for one in outcomes_in(runs(taken))]
    assert rig.store.finish(session, ends) == FinishReceipt(6, (held(taken[1]),))
    assert [rig.record(one.id).result for one in taken] == [b"0", None, b"2", b"3", b"4", b"5", b"6"]
    assert states(rig, ids(taken)) == "CrCCCCC"
