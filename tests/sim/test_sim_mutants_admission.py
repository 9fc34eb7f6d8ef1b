"""The simulator notices when a rule of limits and shares is left out. `docs/internals/limits.md` has them by number."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.leader.holder_sweep import HolderSweep
from callboard.core.limits import admitter, key_claims, list_choice, start_permits, withdrawals
from callboard.core.limits.admitted_jobs import AdmittedJobs
from callboard.core.limits.admitter import Admitter
from callboard.core.limits.job_changes import JobChanges
from callboard.core.limits.key_capacity import KeyCapacity, RateWindow
from callboard.core.limits.tenant_turns import TenantTurns
from callboard.core.records import ADMITTED, JobState
from callboard.core.storage.key_lists import KEY, TENANT
from callboard.core.storage.permits import Start

pytestmark = pytest.mark.weekly


def rule_1_what_has_ended_holds_its_key(patch):
    patch(AdmittedJobs, "remove", lambda _self, _row: None)


def rule_2_a_key_is_free_though_its_job_may_begin_again_at_any_time(patch):
    on_change = JobChanges.on_change

    def mutant(self, row, state, due_ms, now_ms):
        if state is JobState.DELAYED:
            self._admitted.remove(row)
            return None
        return on_change(self, row, state, due_ms, now_ms)

    patch(JobChanges, "on_change", mutant)


def rule_3_one_key_with_room_is_enough(patch):
    room = KeyCapacity.room
    patch(KeyCapacity, "room", lambda self, key, now_ms: 1 if key == "one" else room(self, key, now_ms))


def rule_6_the_leader_never_polls(patch):
    patch(HolderSweep, "release_ended", lambda self, *_: self._keys.unchecked.clear() or [])


def what_waits_for_a_key_holds_up_others(patch):
    for module in (admitter, key_claims, list_choice, withdrawals):
        patch(module, "wait_list_of", lambda _spec, _key: f"{KEY}besieged")


def tenants_come_in_the_order_of_their_names(patch):
    patch(
        TenantTurns,
        "next_lists",
        lambda self, after_keys, **_: (
            [] if after_keys else [(name, 10) for name in sorted(self._waiting.lengths) if name.startswith(TENANT)][:1]
        ),
    )


def a_rate_counts_nothing(patch):
    patch(RateWindow, "room", lambda *_: None)


def rule_8_a_rate_counts_at_admission(patch):
    admit_or_move = Admitter._admit_or_move

    def counting(self, row, now_ms, **more):
        step = admit_or_move(self, row, now_ms, **more)
        if step.list_name == ADMITTED:
            self._admitted._capacity.count_start(row._replace(position=step.position), now_ms)
        return step

    patch(Admitter, "_admit_or_move", counting)


def rule_9_a_returning_job_starts_without_a_permit(patch):
    patch(start_permits, "start_of", lambda *_, **__: Start.NOW)


def a_holder_costs_one(patch):
    hold = KeyCapacity.hold
    patch(KeyCapacity, "hold", lambda self, key, job_id, flags, _cost=1: hold(self, key, job_id, flags))


def a_start_costs_one(patch):
    spend = RateWindow.spend
    patch(
        RateWindow,
        "spend",
        lambda self, limit, now_ms, _cost, ago_ms, exact: spend(self, limit, now_ms, 1, ago_ms, exact=exact),
    )


MUTANTS = (
    rule_1_what_has_ended_holds_its_key,
    rule_2_a_key_is_free_though_its_job_may_begin_again_at_any_time,
    rule_3_one_key_with_room_is_enough,
    rule_6_the_leader_never_polls,
    what_waits_for_a_key_holds_up_others,
    tenants_come_in_the_order_of_their_names,
    a_rate_counts_nothing,
    rule_8_a_rate_counts_at_admission,
    rule_9_a_returning_job_starts_without_a_permit,
    a_holder_costs_one,
    a_start_costs_one,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
