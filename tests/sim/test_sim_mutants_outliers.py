"""The simulator notices when a broken node keeps getting jobs, or a healthy one is ejected."""

from __future__ import annotations

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.leader.outliers import OutlierDetector
from callboard.core.leader import outliers
from callboard.testing.simulation.outliers import has_outlier

pytestmark = pytest.mark.weekly

CALM_SEEDS = [seed for seed in range(0, 500, 5) if has_outlier(seed)]


def an_ejected_pool_gets_jobs(patch):
    patch(outliers, "without", lambda survey, _held: survey)


def an_ejected_pool_gets_no_trial(patch):
    patch(OutlierDetector, "_due_trials", lambda *_: {})


def any_streak_ejects(patch):
    patch(outliers, "_weigh", lambda suspect, *_: suspect._replace(is_held=True, strikes=outliers.STRIKES))


MUTANTS = (an_ejected_pool_gets_jobs, an_ejected_pool_gets_no_trial, any_streak_ejects)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache, CALM_SEEDS)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
