"""The suite sees the bugs that the Redis store could have: each is planted in its scripts, and fails a named test."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest
from luamutants import Patch, fresh_scripts, in_lua  # noqa: F401 - the former is a fixture
from planting import CheckedPatch
from storekit import Rig
from storeplaces import redis_place, rigs
from suites import suite

from callboard.backends.store.redis import RedisStore
from callboard.core.errors import StaleEpoch
from callboard.core.records import OutcomeKind, PushReceipt, UniqueUntil

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.weekly

assigning = suite("test_store_assign")
awaiting = suite("test_store_await")
changes = suite("test_store_changes")
expiry = suite("test_store_expiry")
finishing = suite("test_store_finish")
idle = suite("test_store_idle_calls")
losses = suite("test_store_losses")
notifying = suite("test_store_notifications")
operators = suite("test_store_operators")
pushing = suite("test_store_push")
races = suite("test_store_races")
sessions = suite("test_store_sessions")
taking = suite("test_store_take")
terms = suite("test_store_terms")
unique = suite("test_store_unique")
unroutable = suite("test_store_unroutable")
woken = suite("test_store_durable_woken")
lines = suite("test_store_wait_lists")

GAP_S = 0.02
"""A mutant's pause between its check and its write: longer than a call takes."""


def pause_after_check() -> None:
    """Let others go on."""
    threading.Event().wait(GAP_S)


def fence_read_in_a_call_of_its_own(patch: Patch) -> None:
    """The epoch is compared first, and the script compares it no more."""
    assign = RedisStore.assign

    def mutant(self: RedisStore, epoch: Any, *rest: Any) -> Any:
        fence = self.fence()
        if (fence.epoch, fence.owner) != epoch:
            raise StaleEpoch("not the store's epoch")
        for _ in range(20):
            pause_after_check()
            if self.fence() != fence:  # the other one is in between: let it read what it will
                pause_after_check()
                break
        return assign(self, epoch, *rest)

    in_lua("assign", "if not leads(A[Arg.epoch], A[Arg.owner]) then return stale() end", "")(patch)
    patch.setattr(RedisStore, "assign", mutant)


def unique_checked_before_the_insert(patch: Patch) -> None:
    """The unique key is looked up first, and the script does not check it again."""
    push = RedisStore.push

    def mutant(self: RedisStore, jobs: Any) -> PushReceipt:
        held = [job.id for job in self.jobs(1, None, 1_000) if job.unique == jobs[0].unique is not None]
        pause_after_check()
        return PushReceipt(tuple(held), 0, notified=False) if held else push(self, jobs)

    in_lua("insert", "keys and holders_of(group, held)", "{}")(patch)
    patch.setattr(RedisStore, "push", mutant)


Check = Callable[[Rig], None]


def sees(what: str) -> Check:
    """The leader that reads what changed sees this."""
    return partial(changes.test_leader_sees_the_changes_of_each_operation, what=what)


def race(check: Callable[[Any], None]) -> Check:
    """A racing test on a rig of two clients."""

    def run(rig: Rig) -> None:
        other = rig.another()
        check([(number, rig, other) for number in range(races.ROUNDS)])

    run.__name__ = check.__name__
    return run


MUTANTS: dict[str, tuple[Callable[[Patch], None], Check]] = {
    "match by id only": (
        in_lua("finish", "not has_token(r, {EPOCHS[i], tonumber(ASSIGNMENTS[i]), r.first})", "false"),
        finishing.test_a_token_of_an_older_run_is_stale,
    ),
    "a hand of another epoch": (
        in_lua("finish", " and assignment[Held.epoch] == EPOCHS[i]", ""),
        finishing.test_a_token_that_never_was_is_stale,
    ),
    "match by token only": (
        in_lua(
            "finish",
            "shared_assignment(assignments[i], range)",
            "assignments[i] and shared_assignment(assignments[i], read_assignment(assignments[i])[Held.range])",
        ),
        finishing.test_a_token_that_never_was_is_stale,
    ),
    "no epoch check": (
        in_lua("base", "tonumber(STORE[Store.epoch]) == epoch", "true"),
        partial(terms.test_an_epoch_from_the_future_is_refused, operation_names=["assign"]),
    ),
    "no epoch check at the end of a session": (
        in_lua("release", "if A[Arg.epoch] > 0 and not leads(A[Arg.epoch], A[Arg.owner]) then return stale() end", ""),
        partial(terms.test_a_deposed_leader_is_refused, operation_names=["end_session"]),
    ),
    "no owner check": (
        in_lua("base", "STORE[Store.owner] == owner", "true"),
        partial(terms.test_an_epoch_of_another_owner_is_refused, operation_names=["assign"]),
    ),
    "fence read in a call of its own": (
        fence_read_in_a_call_of_its_own,
        race(races.test_a_deposed_leader_changes_nothing_once_the_new_term_has_begun),
    ),
    "unique checked before the insert": (
        unique_checked_before_the_insert,
        race(races.test_two_pushes_of_one_unique_key),
    ),
    "non-atomic move: still in the queue": (
        in_lua("writes", "CALL('ZREMRANGEBYRANK'", "CALL('ZCOUNT'"),
        assigning.test_survey_forgets_a_queue_that_is_empty,
    ),
    "non-atomic move: an ended session keeps its rows": (
        in_lua("release", "if r.session == session", "if false and r.session == session"),
        partial(sessions.test_session_end_releases_rows_atomically, own=False),
    ),
    "lost bell": (
        in_lua(
            "queues", "if STORE[Store.leader_waiting] ~= '1' then return false end", "if true then return false end"
        ),
        notifying.test_push_notifies_only_after_an_empty_assign,
    ),
    "token reused": (
        in_lua("assign", "SET.hand = exactly(LAST_ASSIGNMENT)", ""),
        assigning.test_each_token_is_higher_than_any_before,
    ),
    "losses not counted": (
        in_lua("change", "r.losses = r.losses + 1", "r.losses = r.losses"),
        losses.test_losses_are_counted_and_bounded,
    ),
    "no isolation": (
        in_lua("placement", "return losses >= ISOLATE_AT", "return false"),
        losses.test_after_two_losses_a_job_is_isolated,
    ),
    "capacity ignored": (
        in_lua("assign", "local n = found.capacity", "local n = 1000"),
        assigning.test_capacity_is_never_exceeded,
    ),
    "assigned to the dead": (
        in_lua("release", "CALL('DEL', key, key", "CALL('DEL', key .. 'x', key"),
        assigning.test_an_ended_session_gets_nothing,
    ),
    "no healing": (
        in_lua("take", "A[Arg.running] and {RUNNING, ASSIGNED}", "false"),
        taking.test_a_lost_reply_heals_itself,
    ),
    "forgets ids": (
        in_lua("prune", " and end_row[End.finished] < NOW - A[Arg.id_age_ms]", ""),
        pushing.test_a_pruned_id_is_remembered,
    ),
    "holders of keys not looked at": (
        in_lua("keys", "return (not r or keeps_key(r)) and id or nil", "return id"),
        partial(unique.check_the_next_one_is_a_job, form=UniqueUntil.DONE, end=unique.ask_to_stop),
    ),
    **{
        f"{script} deletes newer jobs": (
            in_lua(script, "A[Arg.pushed_until] >= 0", "false"),
            partial(pushing.test_a_purge_spares_jobs_that_were_pushed_after_its_time, tenant=tenant),
        )
        for script, tenant in (("purge", None), ("purge_tenant", "acme"))
    },
    "purged ids stay": (
        in_lua("change", "forget(r, NOW, true)", "forget(r, NOW)"),
        partial(pushing.check_it_can_be_pushed_again, how=pushing.purge),
    ),
    "an operator's retry not compared": (
        in_lua("retry", "if A[Arg.token] and", "if false and"),
        operators.test_retry_of_a_job_that_ran_again_is_a_conflict,
    ),
    "what its node does not know is due at once": (
        in_lua("change", "if due == 2 and delay <= 0", "if due >= 2 and delay <= 0"),
        unroutable.check_nobody_else_is_given_it,
    ),
    "a shelf is not compared": (
        in_lua("assign", "local from = 0\n", "local from = 0\n  wait_list = wait_lists_of(LIST_UNROUTABLE)[1]\n"),
        unroutable.check_unroutable_list_per_queue_and_name,
    ),
    "what a session holds is not noted": (
        in_lua("writes", "if STORE[Store.tracked_since] then mark_holders_changed() end", ""),
        sees("a job ends"),
    ),
    "another pool is not noted": (in_lua("pools", "  mark_changed(session)", ""), sees("a beat tells of another pool")),
    "a job that is put off has run": (
        in_lua("change", "event == E_PUT_OFF or ", ""),
        partial(expiry.test_job_that_got_no_permit_has_not_run, at_most_once=False),
    ),
    "a job that is handed back keeps its start mark": (
        in_lua("change", " or (event == E_RELEASE and err == '')", ""),
        partial(expiry.test_job_that_is_returned_after_its_start_mark_has_not_run, kind=OutcomeKind.HANDED_BACK),
    ),
    "an unmarked job of a lost node has run": (
        in_lua("release", "is_unstarted and '' or err", "err"),
        expiry.test_unmarked_at_most_once_job_of_a_lost_node_has_not_run,
    ),
    "releases displace the only run": (
        in_lua("change", "is_only_run and 2 or 1", "1"),
        partial(expiry.test_a_full_history_still_tells_whether_the_job_has_run, has_run=True),
    ),
    "a woken job that is put off loses its position": (
        in_lua("change", " and r.done ~= DONE_PUT_OFF", ""),
        woken.test_woken_job_keeps_its_position_if_it_is_put_off,
    ),
    "an expired term is renewed": (
        in_lua("renew_term", " or term[Entry.position] <= NOW", ""),
        idle.test_a_renewal_needs_the_terms_version_and_comes_before_its_end,
    ),
    "other pools are no change for the poll": (
        in_lua("heartbeat", "  wrote()", "  wrote_quietly()"),
        idle.test_the_first_poll_after_a_quiet_time_sees_each_change,
    ),
    "a drain is not noted": (in_lua("drain", "mark_changed(session)", ""), sees("the node is drained")),
    "a session opened again is not noted": (
        in_lua("open_session", "mark_changed(held)", ""),
        sees("the session is opened again"),
    ),
    "what an order gave is not noted": (
        in_lua(
            "push_single",
            "if STORE[Store.tracked_since] then redis.pcall('ZADD', P .. 'changed', WRITES + 1, to.session) end",
            "",
        ),
        sees("a push carries an order out"),
    ),
    "what an order gave to a special job's node is not noted": (
        in_lua(
            "insert_or_dispatch",
            "if STORE[Store.tracked_since] then put('ZADD', P .. 'changed', WRITES + 1, to.session) end",
            "",
        ),
        sees("a push of more than the usual carries an order out"),
    ),
    "how many live is not told": (in_lua("survey", "CALL('HLEN', P .. 'sessions')", "3"), sees("the session ends")),
    "notes from before they began count": (
        in_lua("survey", "and known >= tracked_since", "and known > 0"),
        changes.test_survey_without_a_cache_reads_all_sessions,
    ),
    "a plain finish overlooks a life": (
        in_lua("finish", "(lives[i] or assignment[Held.result_ttl] < 0)", "assignment[Held.result_ttl] < 0"),
        awaiting.check_each_end_notifies,
    ),
    "the notes of a job stay behind": (
        in_lua("kv_changes", "rare[Rare.run] and rare[Rare.run][Execution.owns_entries]", "false"),
        partial(lines.test_run_entries_are_deleted_with_their_job, how="pruned", said="meanwhile"),
    ),
    "the progress at its end stays behind": (
        in_lua("finish", "r.flags = with(r.flags, HAS_ENTRIES)", ""),
        partial(lines.test_run_entries_are_deleted_with_their_job, how="purged", said="at its end"),
    ),
    "a job is looked for in its first line": (
        in_lua("placement", "and {r.wait_list}", "and false"),
        lines.test_unroutable_and_isolated_jobs_have_their_own_wait_lists,
    ),
    "pause leaves what is assigned": (
        in_lua("set_queue", "if A[Arg.paused] then", "if false then"),
        operators.test_pausing_withdraws_what_is_assigned_uncharged,
    ),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_a_planted_bug_fails_its_test(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    plant, check = MUTANTS[name]
    with ExitStack() as cleanup:
        check(rigs(redis_place, tmp_path, cleanup))  # green before
        plant(monkeypatch)
        with pytest.raises((AssertionError, pytest.fail.Exception)):
            check(rigs(redis_place, tmp_path, cleanup))


@pytest.mark.commit
def test_every_mutant_applies():
    for plant, _ in MUTANTS.values():
        with CheckedPatch.context() as patch:
            plant(patch)
