"""The simulator notices when a leader does not keep a queue's opening hours."""

from __future__ import annotations

import math

import pytest
from simmutants import check_apply, each, expect_caught

from callboard.actors.leader import opening_hours, rounds
from callboard.core.leader import dispatch

pytestmark = pytest.mark.weekly


def the_leader_sees_jobs_of_closed_queues(patch):
    patch(rounds, "without_closed", lambda survey, _closed: survey)


def a_closing_is_noticed_only_by_the_next_read(patch):
    patch(opening_hours, "next_change_s", lambda found: 1e6 if list(found) else math.inf)


def a_queue_with_hours_has_a_dispatch_rule(patch):
    direct_dispatch = dispatch.dispatch_rules
    patch(dispatch, "dispatch_rules", lambda survey, own, _but: direct_dispatch(survey, own))


MUTANTS = (
    the_leader_sees_jobs_of_closed_queues,
    a_closing_is_noticed_only_by_the_next_read,
    a_queue_with_hours_has_a_dispatch_rule,
)


@each(MUTANTS)
def test_the_mutant_is_caught(mutant, monkeypatch, cache):
    expect_caught(mutant, monkeypatch, cache)


@pytest.mark.commit
def test_every_mutant_applies():
    check_apply(MUTANTS)
