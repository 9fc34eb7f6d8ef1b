"""The simulation holds retries through an outage, and notices if they are not held, tried or paused."""

from __future__ import annotations

from collections import Counter

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.leader.circuit_breakers import CircuitBreakers
from callboard.core.leader.holds import Holds
from callboard.core.records import JobState
from callboard.testing import simulate
from callboard.testing.simulation.locked_jobs import has_locks
from callboard.testing.simulation.run import has_provider

SEEDS = list(filter(has_provider, range(500)))
CALM_SEEDS = [seed for seed in SEEDS if seed % 5 == 0]


@pytest.mark.slow
def test_every_job_outlasts_the_outage():
    simulation = simulate(CALM_SEEDS[0])
    mails = [row for job_id, row in simulation.checks.rows.items() if job_id.startswith("mail")]
    assert {row.state for row in mails} == {JobState.COMPLETED}
    happened = Counter(what for _, _, what, _ in simulation.world.story)
    assert (happened["dispatcher.retries_held"], happened["dispatcher.retries_released"]) == (1, 1)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [seed for seed in SEEDS if seed % 5][:4])
def test_held_jobs_end_despite_other_faults(seed):
    happened = {what for _, _, what, _ in simulate(seed).world.story}
    # Each shows an open breaker. A leader logs none for a write whose reply is lost.
    assert happened & {"dispatcher.retries_held", "dispatcher.retry_tried", "dispatcher.retries_released"}


def nodes_hold_nothing(patch):
    patch(Holds, "outcome_for", lambda *_, **__: None)


def no_job_is_tried(patch):
    patch(CircuitBreakers, "_choose_trial", lambda *_: None)


def a_pause_covers_no_job(patch):
    patch(Holds, "pause_of", lambda *_: None)


MUTANTS = (nodes_hold_nothing, no_job_is_tried, a_pause_covers_no_job)


@pytest.mark.weekly
@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    seeds = list(filter(has_locks, range(500))) if mutant is a_pause_covers_no_job else CALM_SEEDS
    expect_caught(mutant, monkeypatch, cache, seeds)


def test_every_mutant_applies():
    check_apply(MUTANTS)
