"""Dispatch rules: the pools that a waiting leader chooses, and how jobs are spread over them."""

from __future__ import annotations

import pytest
from assignmentkit import session, surveys
from hypothesis import given

from callboard.core.leader.dispatch_rules import (
    POOLS_MAX,
    RULES_MAX,
    PoolLoad,
    dispatch_rules,
    sharing_pools_with,
    spread,
)
from callboard.core.records import DirectDispatch, IsolatedJob, Survey


def survey_of(*held, slots=4, queues=("a",)):
    pools = [(dict.fromkeys(queues, 1), slots, 5 * slots, jobs) for jobs in held]
    return Survey(tuple(session(number, pool) for number, pool in enumerate(pools, 1)), {})


def test_each_queue_may_fill_the_slots_but_not_the_prefetch():
    assert dispatch_rules(survey_of(0, queues="ab"), 1) == ((1, "a", "a", 4), (1, "a", "b", 4))


def test_the_leaders_node_comes_first_and_the_load_changes_no_rule():
    rules = dispatch_rules(survey_of(0, 0, 0), 2)
    assert [rule.session for rule in rules] == [2, 1, 3]
    assert dispatch_rules(survey_of(3, 20, 1), 2) == rules


def test_in_a_large_cluster_the_least_loaded_pools_fill_up_only_to_the_load_of_the_others():
    rules = dispatch_rules(survey_of(3, 1, *[0] * POOLS_MAX), 1)
    assert [(rule.session, rule.most) for rule in rules] == [(number, 2) for number in range(3, POOLS_MAX + 3)]


@pytest.mark.parametrize(("queues", "rules"), [(RULES_MAX, RULES_MAX), (RULES_MAX + 1, 0)])
def test_the_number_of_rules_is_bounded(queues, rules):
    assert len(dispatch_rules(survey_of(0, 0, queues=[f"q{number}" for number in range(queues)]), 1)) == rules


def test_no_rule_for_an_excluded_queue_or_while_a_job_must_run_alone():
    survey = survey_of(0, queues="ab")
    assert [rule.queue for rule in dispatch_rules(survey, 1, {"a"})] == ["b"]
    assert not dispatch_rules(survey._replace(isolated=(IsolatedJob(1, "j", "a"),)), 1)


def test_a_queue_that_shares_a_pool_with_a_backlog_is_excluded():
    survey = Survey((session(1, ({"a": 1, "b": 1}, 4, 4, 0)), session(2, ({"c": 1}, 4, 4, 0))), {})
    assert [sharing_pools_with(survey, backlogged) for backlogged in ((), "a", "ab", "c")] == [
        set(),
        {"b"},
        set(),
        set(),
    ]


@pytest.mark.ci
@given(surveys)
def test_only_open_pools_get_rules_for_their_queues(survey):
    views = {view.session: view for view in survey.sessions}
    for rule in dispatch_rules(survey, 1):
        view = views[rule.session]
        assert not view.draining
        assert not view.isolating
        report = next(pool.report for pool in view.pools if pool.report.name == rule.pool)
        assert rule.queue in dict(report.queues)
        assert report.capacity > 0
        assert 0 < rule.most <= report.slots


@pytest.mark.parametrize(
    ("jobs", "loads", "shares"),
    [
        (1, [(0, 9), (0, 9)], {1: 1}),
        (1, [(1, 9), (1, 9)], {2: 1}),
        (5, [(0, 9), (0, 9)], {1: 1, 2: 4}),
        (99, [(1, 9), (0, 3)], {1: 1, 2: 3}),
        (1, [(5, 9), (0, 0)], {}),
    ],
)
def test_jobs_go_to_the_least_loaded_pool_with_room(jobs, loads, shares):
    rules = [DirectDispatch(1, "a", "a", 2), DirectDispatch(2, "a", "a", 8)]
    assignments = spread(jobs, rules, [PoolLoad(*load) for load in loads])
    assert {assignment.session: assignment.jobs for assignment in assignments} == shares
