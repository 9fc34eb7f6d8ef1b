"""The simulator notices when a rule of key prefetching is left out. `docs/internals/limits.md` numbers them."""

from __future__ import annotations

from simmutants import each, expect_caught

from callboard.actors.pool.start_permits import StartPermits
from callboard.core.limits import start_permits
from callboard.core.limits.handover import PoolKeys
from callboard.core.limits.permits import PREFETCHED, Start
from callboard.core.limits.prefetch import KeyPrefetch
from callboard.testing.simulation.run import has_prefetching

SEEDS = tuple(filter(has_prefetching, range(400)))


def rule_17_a_prefetched_job_starts_at_once(patch):
    start_of = start_permits.start_of
    patch(
        start_permits, "start_of", lambda flags, **more: Start.NOW if flags == PREFETCHED else start_of(flags, **more)
    )


def rule_17_any_key_will_do(patch):
    follows = PoolKeys.follows
    patch(PoolKeys, "follows", lambda self, token, _key, now_s: follows(self, token, "two", now_s))


def rule_18_a_handover_is_not_reported(patch):
    patch(StartPermits, "store_handovers", lambda _self: None)


def rule_18_the_giver_keeps_its_permit(patch):
    patch(start_permits, "without_permit", lambda flags: flags)


def rule_19_the_leader_does_not_read_who_has_taken_over(patch):
    patch(KeyPrefetch, "ids", ())


MUTANTS = (
    rule_17_a_prefetched_job_starts_at_once,
    rule_17_any_key_will_do,
    rule_18_a_handover_is_not_reported,
    rule_18_the_giver_keeps_its_permit,
    rule_19_the_leader_does_not_read_who_has_taken_over,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch):
    expect_caught(mutant, monkeypatch, SEEDS)
