"""The simulator notices when a rule of key prefetching is left out. `docs/internals/limits.md` numbers them."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.pool import permit_reports
from callboard.core.limits import handover, start_permits
from callboard.core.limits.handover import PoolKeys
from callboard.core.limits.key_capacity import KeyCapacity
from callboard.core.limits.prefetch import KeyPrefetch
from callboard.core.limits.prefetch_rules import PrefetchRules
from callboard.core.storage.key_spec import KeySpec
from callboard.core.storage.permits import Start, is_prefetched
from callboard.testing.simulation.run import has_prefetching

pytestmark = pytest.mark.weekly

SEEDS = tuple(filter(has_prefetching, range(400)))


def rule_17_a_prefetched_job_starts_at_once(patch):
    start_of = start_permits.start_of
    patch(
        start_permits, "start_of", lambda flags, **more: Start.NOW if is_prefetched(flags) else start_of(flags, **more)
    )


def rule_17_any_key_will_do(patch):
    follows = PoolKeys.follows
    patch(
        PoolKeys, "follows", lambda self, token, _spec, *times_s: follows(self, token, KeySpec("a", ("two",)), *times_s)
    )


def rule_18_a_handover_is_not_reported(patch):
    patch(permit_reports, "hand_over", lambda *_: None)


def rule_18_the_giver_keeps_its_permit(patch):
    patch(start_permits, "without_permit", lambda flags: flags)


def rule_19_the_leader_does_not_read_who_has_taken_over(patch):
    patch(KeyPrefetch, "ids", ())


def a_prefetched_job_counts_against_no_rate(patch):
    expect_start = KeyCapacity.expect_start

    def only_holders(self, key, job_id, flags, cost):
        if not is_prefetched(flags):
            expect_start(self, key, job_id, flags, cost)

    patch(KeyCapacity, "expect_start", only_holders)


def a_job_starts_before_its_rate_has_room(patch):
    patch(PrefetchRules, "not_before_ms", lambda *_: 0)


def a_job_takes_over_from_a_cheaper_one(patch):
    patch(handover, "_covers", lambda held, needs: dict(needs).keys() <= dict(held).keys())


MUTANTS = (
    a_job_takes_over_from_a_cheaper_one,
    a_job_starts_before_its_rate_has_room,
    a_prefetched_job_counts_against_no_rate,
    rule_17_a_prefetched_job_starts_at_once,
    rule_17_any_key_will_do,
    rule_18_a_handover_is_not_reported,
    rule_18_the_giver_keeps_its_permit,
    rule_19_the_leader_does_not_read_who_has_taken_over,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache, SEEDS)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
