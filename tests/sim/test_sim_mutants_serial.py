"""The simulator notices when a rule of serial keys is left out. `docs/internals/limits.md` has them by number."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.pool.start_permits import StartPermits
from callboard.core.durable import state
from callboard.core.limits import stored_admission as admission
from callboard.core.limits.admitter import Admitter
from callboard.core.limits.handover import PoolTurns
from callboard.core.limits.job_changes import JobChanges
from callboard.core.limits.list_choice import ListChoice
from callboard.core.records import FinishReceipt, Outcome, OutcomeKind
from callboard.core.storage import placement
from callboard.core.storage.key_lists import NO_TICKET, SERIAL, spec_of
from callboard.testing.simulation.run import has_entities

pytestmark = pytest.mark.weekly

SEEDS = tuple(filter(has_entities, range(1_000)))


def rule_1_priority_counts(patch):
    first_list = placement.first_wait_list
    patch(
        placement,
        "first_wait_list",
        lambda key_spec, delay_ms: (
            first_list(key_spec, delay_ms)[0],
            delay_ms or NO_TICKET - 60_000 * spec_of(key_spec).priority,
        ),
    )


def rule_1_a_delayed_job_joins_the_head(patch):
    await_turn = ListChoice.await_turn
    patch(ListChoice, "await_turn", lambda self, row, key, _asked_ms: await_turn(self, row, key, 1))


def rule_2_a_new_leader_reads_no_tickets(patch):
    patch(admission, "tickets_in", lambda *_: ())


def rule_2_a_delayed_job_needs_no_ticket(patch):
    admit_or_move = Admitter._admit_or_move

    def mutant(self, row, now_ms, **more):
        spec = spec_of(row.key_spec)
        if spec.serial and row.id not in self._serial.ids:
            return self._try_keys(row, spec, row.position, now_ms)
        return admit_or_move(self, row, now_ms, **more)

    patch(Admitter, "_admit_or_move", mutant)


def rule_3_a_pause_ends_the_turn(patch):
    on_change = JobChanges.on_change

    def passing(self, row, *more):
        step = on_change(self, row, *more)
        if step is not None:
            self._serial.release(row.id)
        return step

    patch(JobChanges, "on_change", passing)


def rule_3_an_end_during_a_pause_keeps_the_turn(patch):
    patch(JobChanges, "pass_turn", lambda *_: None)


def rule_4_any_end_starts_the_follower(patch):
    confirmed = StartPermits.confirmed
    patch(
        StartPermits,
        "confirmed",
        lambda self, batch, *more: confirmed(self, [Outcome(one.held, OutcomeKind.COMPLETED) for one in batch], *more),
    )


def rule_4_a_follower_does_not_wait_for_the_store(patch):
    def start_followers(self, runs):
        outcomes = [Outcome(run, OutcomeKind.COMPLETED) for run in runs]
        return self.confirmed(outcomes, FinishReceipt(0, ()), 0.0), frozenset()

    patch(StartPermits, "hand_over", start_followers)


def rule_5_a_follower_never_returns(patch):
    patch(PoolTurns, "stranded", lambda *_: [])


def rule_5_a_follower_returns_to_the_back(patch):
    patch(
        ListChoice,
        "await_turn",
        lambda self, row, key, asked_ms: self._waiting.move(row, SERIAL + key, NO_TICKET + asked_ms),
    )


def _saving(patch, spoil):
    change = state.save_change
    patch(state, "save_change", lambda *args, **more: spoil(change(*args, **more)))


def rule_6_any_run_saves_the_state(patch):
    _saving(patch, lambda change: change._replace(run=None, owner=change.run[0]))


def rule_7_the_state_is_saved_without_the_result(patch):
    _saving(patch, lambda change: change._replace(writes=change.writes[:1]))


def rule_8_a_state_that_has_changed_is_written_over(patch):
    _saving(patch, lambda change: change._replace(expects=()))


MUTANTS = [mutant for name, mutant in globals().items() if name.startswith("rule_")]


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache, SEEDS)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
