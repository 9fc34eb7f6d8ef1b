"""The batch tests catch bugs in the handling of ranges, each planted in the memory store or its values."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from types import MethodType
from typing import TYPE_CHECKING, Any

import notificationkit
import pytest
from planting import check_fits
from storeplaces import memory_place, rigs
from suites import suite

from callboard.backends.store.memory import MemoryStore, leader, nodes, table
from callboard.backends.store.memory.rows import JobRow, QueueRow, SessionRow
from callboard.backends.store.memory.table import Table
from callboard.core.errors import QueueError
from callboard.core.lifecycle import Event
from callboard.core.records import AssignedRange, Completed, JobState, NewBatch, Token
from callboard.core.storage import assignments
from callboard.core.storage.ids import split_id

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from mutantkit import Check

going = suite("test_store_batches")
finishing = suite("test_store_batches_finish")
knowing = suite("test_store_batches_ids")
living = suite("test_store_batches_life")
operating = suite("test_store_batches_operators")
notifying = suite("test_store_notifications")

BUGS: list[tuple[Any, str, Callable[..., Any], Check]] = []


def instead_of(owner: Any, name: str, *checks: Check) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """The function is a bug that each of these tests must see; its first argument is what it stands in for."""

    def register(bug: Callable[..., Any]) -> Callable[..., Any]:
        BUGS.extend((owner, name, bug, check) for check in checks)
        return bug

    return register


def head_of(job_id: str) -> str:
    return (split_id(job_id) or (job_id,))[0]


def of_batch(rows: Iterable[JobRow], job_id: str) -> list[JobRow]:
    return [row for row in rows if head_of(row.job.id) == head_of(job_id)]


# Pushed, and in order -------------------------------------------------------------------------------------------------


@instead_of(NewBatch, "at", partial(going.test_bodies_come_back_as_they_were, kind="some empty"))
def all_have_the_first_body(real, pack, place):
    return replace(real(pack, place), body=pack.job.body)


@instead_of(table, "spot_after", going.test_released_jobs_keep_their_positions)
def what_comes_back_goes_behind_its_pack(real, *more, **named):
    spot = real(*more, **named)
    return spot._replace(position=spot.position + 1)


@instead_of(table, "pushed_spot", partial(going.test_jobs_go_by_rank_across_batches_and_singles, step=4))
def batches_go_before_single_jobs(real, job, *more):
    spot = real(job, *more)
    return spot._replace(position=spot.position - bool(split_id(job.id)))


@instead_of(QueueRow, "refuses", going.test_a_depth_counts_jobs_and_refuses_the_whole_push)
def a_depth_counts_rows(real, queue, more):
    return real(queue, min(more, 2))


# Assigned and taken ---------------------------------------------------------------------------------------------------


@instead_of(SessionRow, "free", going.test_capacity_counts_jobs)
def capacity_counts_assignments(real, session, *more):
    return real(session, *more) + len(session.held) - len({head_of(row.job.id) for row in session.held.values()})


@instead_of(SessionRow, "rows", going.test_a_pause_withdraws_what_is_assigned_of_a_batch)
def a_pause_withdraws_one_job_of_a_range(real, session, state, queues=None):
    found = list(real(session, state, queues))
    return found[:1] if len(session.held) > len(found) else found


@instead_of(AssignedRange, "held", going.test_one_plan_shares_a_batch_among_nodes)
def a_range_has_one_token(real, assignment, offset):
    return real(assignment, offset)._replace(token=assignment.job.token)


@instead_of(Table, "give", going.test_each_job_has_a_token_that_is_higher_than_any_before)
def a_token_is_made_of_the_pack(real, found, row, session, token, now_ms):
    real(found, row, session, Token(token.epoch, row.ref), now_ms)


@instead_of(
    MemoryStore, "take", partial(going.test_take_reconciles_the_part_of_an_assignment_that_the_node_omits, named=(3,))
)
def one_name_stands_for_its_range(real, store, session, queues, holding=None):
    return real(store, session, queues, None if holding else holding)


@instead_of(leader, "ByteBudget", partial(going.test_batches_are_assigned_within_the_byte_budget, own=True))
def byte_budget_counts_one_body_per_batch(real):
    budget = real()
    budget.left_bytes *= 16
    return budget


@instead_of(assignments, "_follows", finishing.test_a_run_completes_jobs_at_their_second_attempt)
def a_range_has_jobs_that_differ(_real, before, job):
    return job.ref == before.ref + 1


# Finished -------------------------------------------------------------------------------------------------------------


@instead_of(
    nodes,
    "_may_end",
    finishing.test_a_run_that_names_its_jobs_wrongly_is_stale,
    partial(finishing.test_a_job_that_is_anothers_by_now_is_stale_and_the_rest_of_the_run_completes, place=2),
)
def tokens_are_not_compared(real, row, outcome):
    return real(row, outcome._replace(held=outcome.held._replace(token=row.token)))


@instead_of(nodes, "_may_end", finishing.test_a_run_that_names_its_jobs_wrongly_is_stale)
def only_the_head_of_an_id_is_compared(real, row, outcome):
    alike = head_of(row.job.id) == head_of(outcome.held.id)
    return alike and real(row, outcome._replace(held=outcome.held._replace(id=row.job.id)))


@instead_of(
    nodes,
    "_has_ended",
    finishing.test_a_run_that_is_sent_twice_completes_once,
    finishing.test_runs_that_overlap_in_one_finish_complete_each_job_once,
)
def a_run_that_comes_again_is_stale(_real, _row, _outcome):
    return False


@instead_of(
    Completed, "each", partial(finishing.test_part_of_an_assignment_completes_and_the_rest_runs_on, parts=((1, 3),))
)
def a_run_ends_one_job_more(real, run):
    return real(run._replace(jobs=run.jobs + 1))


@instead_of(
    nodes, "outcomes_in", partial(finishing.test_of_two_ends_of_a_job_in_one_finish_the_first_counts, run_first=False)
)
def runs_go_before_other_ends(real, ends):
    return real(sorted(ends, key=lambda end: not isinstance(end, Completed)))


def forgetting(slot: str, value: object) -> Callable[..., Any]:
    """A run that ends as one row has no place for what one of its jobs had."""

    def bug(real, found, row, outcome, now_ms):
        setattr(row, slot, value)
        return real(found, row, outcome, now_ms)

    bug.__name__ = f"a_run_forgets_{slot}"
    return bug


instead_of(nodes, "_apply", finishing.test_a_run_keeps_the_marks_of_its_jobs)(forgetting("started_ms", None))
instead_of(nodes, "_apply", partial(finishing.test_completed_range_notifies_waiters_of_its_jobs, since="ready"))(
    forgetting("awaited", value=False)
)
instead_of(nodes, "_apply", finishing.test_a_run_completes_jobs_at_their_second_attempt)(forgetting("attempts", 0))


@instead_of(nodes, "outcomes_in", finishing.test_each_job_of_a_run_has_its_own_result_for_its_time)
def results_are_given_out_by_place(real, ends):
    each = real(ends)
    return [one._replace(result=other.result) for one, other in zip(sorted(each), each, strict=True)]


# Rescue, due times, unroutable jobs, expiry ---------------------------------------------------------------------------


@instead_of(Table, "end", partial(living.test_only_marked_jobs_of_an_assignment_are_lost, marked=(0,), own=False))
def a_mark_counts_for_its_range(real, found, session, *more):
    for row in session.held.values():
        row.started_ms = max(one.started_ms or 0 for one in session.held.values()) or None
    return real(found, session, *more)


@instead_of(JobRow, "holding", partial(living.test_only_marked_jobs_of_an_assignment_are_lost, marked=(), own=False))
def a_range_is_released_without_doubts(real, row, **named):
    return real(row, **named)._replace(careful=True)


@instead_of(NewBatch, "at", living.test_a_batch_is_due_at_its_time)
def only_the_first_is_delayed(real, pack, place):
    return replace(real(pack, place), delay_s=0.0 if place else pack.job.delay_s)


@instead_of(
    MemoryStore,
    "promote_due",
    living.test_the_limit_of_a_promotion_counts_jobs,
    partial(living.test_a_batch_expires_and_the_limit_counts_jobs, delay_s=0.0),
)
def a_limit_counts_runs(real, store, epoch, limit):
    return real(store, epoch, limit * 5)


@instead_of(Table, "first_of", living.test_unroutable_jobs_of_a_batch_wait_in_push_order)
def unroutable_jobs_are_in_arrival_order(_real, found, line, limit, _from_position=None):
    return list(found.wait_lists.get(line, {}).values())[:limit]


@instead_of(
    Table,
    "move",
    *(
        partial(living.test_released_part_of_a_half_held_batch_expires, back=back, rest_expires_first=True)
        for back in ("handed back", "rescued")
    ),
)
def a_pack_expires_once(real, found, row, event, *more, **named):
    real(found, row, event, *more, **named)
    for one in of_batch(found.rows.values(), row.job.id) if event is Event.EXPIRE else ():
        if one.session is not None:
            one.expires_ms = None


# Known ids ------------------------------------------------------------------------------------------------------------


@instead_of(
    Table,
    "is_known",
    partial(knowing.test_a_batch_after_some_of_its_jobs_brings_the_others, places=(3,)),
    knowing.test_an_id_beyond_the_end_of_a_batch_is_a_job_of_its_own,
)
def a_head_makes_all_its_ids_known(real, found, job_id):
    return real(found, job_id) or bool(of_batch(found.rows.values(), job_id))


@instead_of(Table, "is_known", partial(knowing.test_single_jobs_after_their_batch_are_known, places=(3,)))
def only_the_first_id_of_a_pack_is_known(real, found, job_id):
    return job_id.endswith("0000") and real(found, job_id)


@instead_of(
    Table,
    "is_known",
    partial(knowing.test_ids_that_were_purged_or_forgotten_are_free_and_the_others_are_not, as_pack=False),
)
def an_id_is_free_only_with_its_whole_pack(real, found, job_id):
    return real(found, job_id) or (job_id in found.remembered and bool(of_batch(found.rows.values(), job_id)))


@instead_of(Table, "is_known", knowing.test_ids_of_a_batch_are_known_until_they_are_old)
def ids_go_with_their_run(_real, found, job_id):
    return job_id in found.by_id


# Operators ------------------------------------------------------------------------------------------------------------


@instead_of(
    MemoryStore,
    "cancel",
    partial(operating.test_one_job_is_cancelled_and_its_batch_goes_on, state="r"),
    finishing.test_only_the_job_that_an_operator_named_is_asked_to_stop,
)
def a_cancel_takes_the_rest_of_its_run(real, store, job_id):
    return [real(store, row.job.id) for row in of_batch(store._table.rows.values(), job_id) if row.job.id >= job_id][0]  # noqa: RUF015 - all are cancelled


@instead_of(MemoryStore, "retry_failed", operating.test_one_failed_job_is_retried_by_its_own_token)
def a_retry_compares_only_the_assignment(real, store, job_id, _token):
    real(store, job_id, None)


@instead_of(
    Table,
    "_remember",
    operating.test_a_forgotten_job_leaves_the_others_their_bodies,
    operating.test_a_purge_counts_jobs_and_leaves_what_runs_or_has_ended,
    operating.test_the_oldest_end_of_a_batch_goes_first_and_what_lives_keeps_its_body,
)
def the_bodies_of_a_pack_go_with_one_job(real, found, row, *more, **named):
    real(found, row, *more, **named)
    for one in of_batch(found.rows.values(), row.job.id):
        one.job = replace(one.job, body=b"")


@instead_of(leader, "_prune", operating.test_the_bound_of_a_number_cuts_a_run)
def pruning_takes_whole_runs(real, found, kept, lane, now_ms):
    lane._excess = {rule: len(kept) * (jobs > 0) for rule, jobs in lane._excess.items()}
    return real(found, kept, lane, now_ms)


@instead_of(Table, "ref_of", partial(operating.test_pages_of_the_newest_jobs_end_within_runs, state=JobState.READY))
def a_page_goes_on_before_its_pack(_real, found, job_id):
    return of_batch(found.rows.values(), job_id)[0].ref


@instead_of(
    MemoryStore, "in_order", partial(operating.test_pages_in_a_states_own_order_end_within_runs, state=JobState.READY)
)
def a_page_goes_on_behind_its_run(real, store, *more):
    page = real(store, *more)
    rows = store._table.rows.values()
    return page._replace(next=page.next and page.next._replace(ref=of_batch(rows, page.jobs[-1].id)[-1].ref))


@pytest.mark.parametrize(("owner", "name", "bug", "check"), BUGS, ids=[bug.__name__ for _, _, bug, _ in BUGS])
def test_a_planted_bug_fails_its_test(owner: Any, name: str, bug: Callable[..., Any], check: Check, tmp_path: Path):
    real = getattr(owner, name)
    with ExitStack() as cleanup, pytest.MonkeyPatch.context() as patch:
        check(rigs(memory_place, tmp_path, cleanup))
        patch.setattr(owner, name, lambda *more, **named: bug(real, *more, **named))
        patch.setattr(notificationkit, "WAIT_S", 0.2)
        with pytest.raises((AssertionError, pytest.fail.Exception, QueueError)):
            check(rigs(memory_place, tmp_path, cleanup))


def test_every_mutant_applies():
    for owner, name, bug, _ in BUGS:
        real = getattr(owner, name)
        check_fits(real, MethodType(bug, real))
