"""Eager assignment: a notified leader assigns jobs before it polls."""

from __future__ import annotations

from assignmentkit import session, surveys
from hypothesis import given

from callboard.core.leader.direct_dispatch import ASSIGNMENTS_MAX, eager_plan
from callboard.core.records import Assignment, IsolatedJob, SessionId, Survey

POOL = {"a": 2, "b": 1}


def test_alone_each_queue_may_fill_the_slots():
    plan = eager_plan(Survey((session(1, (POOL, 4, 20, 0)),), {}), SessionId(1))
    assert plan.assignments == (Assignment(SessionId(1), "a", "a", 4), Assignment(SessionId(1), "a", "b", 4))


def test_among_others_one_job_goes_to_the_emptiest_and_first_to_the_leaders_own():
    empty, own, busy = (session(number, ({"a": 1}, 4, 20, held)) for number, held in ((1, 0), (2, 0), (3, 1)))
    among = eager_plan(Survey((empty, own, busy), {}), SessionId(2))
    assert among.assignments == (Assignment(SessionId(2), "a", "a", 1),)
    assert eager_plan(Survey((empty, busy), {}), SessionId(3)).assignments == (Assignment(SessionId(1), "a", "a", 1),)


def test_a_full_pool_is_asked_for_what_may_have_ended_since():
    plan = eager_plan(Survey((session(1, ({"a": 1}, 1, 1, 1)),), {}), SessionId(1))
    assert plan.assignments == (Assignment(SessionId(1), "a", "a", 1),)


def test_many_queues_use_a_poll_instead_of_an_assignment_each():
    for queues, assignments in ((ASSIGNMENTS_MAX, ASSIGNMENTS_MAX), (ASSIGNMENTS_MAX + 1, 0)):
        pool = {f"q{number}": 1 for number in range(queues)}
        assert len(eager_plan(Survey((session(1, (pool, 4, 20, 0)),), {}), SessionId(1)).assignments) == assignments


@given(surveys)
def test_only_open_pools_get_jobs_of_their_queues(survey):
    plan = eager_plan(survey, SessionId(1))
    assert not survey.isolated or plan.empty
    views = {view.session: view for view in survey.sessions}
    for order in plan.assignments:
        view = views[order.session]
        assert not view.draining
        assert not view.isolating
        report = next(pool.report for pool in view.pools if pool.report.name == order.pool)
        assert report.capacity > 0
        assert 0 < order.jobs <= report.slots
        assert order.queue in {share.queue for share in report.queues}
    assert len({order.queue for order in plan.assignments}) == len(plan.assignments)


def test_nothing_where_a_job_waits_to_run_alone():
    survey = Survey((session(1, ({"a": 1}, 4, 20, 0)),), {}, (IsolatedJob(1, "i1", "a"),))
    assert eager_plan(survey, SessionId(1)).empty
