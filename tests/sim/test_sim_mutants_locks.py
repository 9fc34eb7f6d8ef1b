"""The simulator notices when a limit stops working as a lock, or a unique key or a command does not hold."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.admin import commands
from callboard.backends.store.memory.table import Table, UniqueKeys
from callboard.core.commands import recalls
from callboard.core.leader import placement
from callboard.core.limits import withdrawals
from callboard.core.limits.admitted_jobs import AdmittedJobs
from callboard.core.limits.prefetch_rules import PrefetchRules
from callboard.testing.simulation.locked_jobs import LIMITS, has_locks

pytestmark = pytest.mark.weekly

SEEDS = tuple(filter(has_locks, range(0, 2_000, 5)))  # calm ones: the operator is enough


def a_job_is_prefetched_for_a_lock(patch):
    patch(PrefetchRules, "is_exclusive", lambda *_: False)


def followers_are_assigned_in_reverse(patch):
    place_batches = placement._place_batches
    patch(placement, "_place_batches", lambda *args: place_batches(*args)[::-1])


def a_job_that_gives_up_its_key_goes_to_the_back(patch):
    take_back = AdmittedJobs.take_back
    patch(AdmittedJobs, "take_back", lambda *args: take_back(*args) + 5_000)


def a_job_that_waits_for_new_code_gives_up_its_lock(patch):
    patch(withdrawals, "DEPLOY_MAX_MS", 0)


def a_limit_is_never_lowered(patch):
    override_limit = commands.override_limit

    def mutant(store, key, limit):
        if limit.running == max(LIMITS[key]):
            override_limit(store, key, limit)

    patch(commands, "override_limit", mutant)


def a_unique_key_is_free_once_a_node_has_the_job(patch):
    take = Table.take

    def mutant(self, row, now_ms):
        take(self, row, now_ms)
        self.unique.free(row.job)

    patch(Table, "take", mutant)


def a_unique_key_outlasts_its_job(patch):
    patch(UniqueKeys, "free", lambda *_: None)


def a_pause_recalls_nothing(patch):
    patch(recalls, "recall_paused", lambda *_: recalls.Recalled())


def a_stop_recalls_nothing(patch):
    patch(recalls, "recall_stopped", lambda *_: recalls.Recalled())


MUTANTS = {
    a_job_is_prefetched_for_a_lock: "starts before the end of",
    followers_are_assigned_in_reverse: "has a smaller token",
    a_job_that_gives_up_its_key_goes_to_the_back: "overtakes",
    a_job_that_waits_for_new_code_gives_up_its_lock: "overtakes",
    a_limit_is_never_lowered: "exceed the limit",
    a_unique_key_is_free_once_a_node_has_the_job: "has lost its unique key",
    a_unique_key_outlasts_its_job: "has kept its unique key",
    a_pause_recalls_nothing: "starts despite SetPaused",
    a_stop_recalls_nothing: "starts despite StopKey",
}
"""Each with the words of the invariant that must catch it."""


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache, SEEDS, MUTANTS[mutant])


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
