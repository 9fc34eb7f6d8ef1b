"""When a node with `--burst` is done, and when it gives up."""

import pytest

from callboard.core.monitoring.burst import LEADER_S, QUIET_CHECKS, Burst, BurstEnd
from callboard.core.monitoring.due_work import DueWork
from callboard.core.records import NodeInfo, PoolReport, PoolView, SessionView

NOTHING = DueWork()
JOBS = DueWork(frozenset({"mail"}))


def session(name, counter=0, held=0):
    return SessionView(name, NodeInfo(name, name), counter, 10, (PoolView(PoolReport("mail", (), 1, 1), held),))


def end_of(work=lambda _: NOTHING, others=lambda _: [], leader="own", *, may_lead=True):
    """Check once a second, and return the second and the end."""
    burst = Burst("own", 10, 0, may_lead=may_lead)
    ends = ((now, burst.idle(work(now), [session("own"), *others(now)], leader, now)) for now in range(1, 1000))
    return next((now, end) for now, end in ends if end is not None)


def test_it_is_done_after_quiet_checks_in_a_row():
    assert end_of() == (QUIET_CHECKS, BurstEnd())
    assert end_of(lambda now: JOBS if now == 2 else NOTHING) == (2 + QUIET_CHECKS, BurstEnd())


def test_jobs_that_end_between_checks_keep_it_going():
    assert end_of(lambda now: DueWork(progress=(min(now, 100),))) == (99 + QUIET_CHECKS, BurstEnd())


def test_it_waits_for_the_jobs_of_a_dead_node_and_not_for_those_of_a_live_one():
    assert end_of(others=lambda now: [session("dead", held=1)] * (now <= 30)) == (30 + QUIET_CHECKS, BurstEnd())
    assert end_of(others=lambda now: [session("live", now, held=1)], leader="live") == (1 + QUIET_CHECKS, BurstEnd())


@pytest.mark.parametrize(("work", "words"), [(JOBS, "queue mail"), (DueWork(needs_leader=True), "work left")])
def test_what_a_live_leader_does_not_start_is_left_with_a_warning(work, words):
    now, end = end_of(lambda _: work)
    assert (now, end.error) == (LEADER_S, "")
    assert words in end.warning


def test_without_a_live_leader_it_fails_unless_it_is_a_worker_with_nothing_due():
    assert "after 61 s: no node leads" in end_of(others=lambda _: [session("dead")], leader="dead")[1].error
    assert "no node leads" in end_of(lambda _: JOBS, leader="", may_lead=False)[1].error
    assert end_of(leader="", may_lead=False)[1] == BurstEnd()
