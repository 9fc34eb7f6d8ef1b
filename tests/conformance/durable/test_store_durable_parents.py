"""The end of a child wakes the job that waits for it: at once, and whatever else happens at that moment."""

from __future__ import annotations

import pytest
from durable_rig import Days

import callboard
from callboard.actors.leader import wakeups, workflows
from callboard.core.errors import StoreUnavailable
from callboard.core.kv.kinds import WAKES
from callboard.core.kv.values import InList
from callboard.core.records import JobState

pytestmark = pytest.mark.store_agnostic


@callboard.job(name="parents.child", max_attempts=1)
def child(divisor: int) -> float:
    return 1 / divisor


@callboard.job(name="parents.parent")
def parent(divisor: int) -> float | None:
    try:
        return callboard.current_job().run("child", child.bind(divisor))
    except callboard.JobFailed:
        return None


@pytest.fixture
def days(rig):
    return Days(rig)


def run_ready(days):
    """Run all jobs that are ready, and return their outcomes unreported."""
    days.lead()
    days.rig.assign(days.session, 100)
    return [days.execute(job) for job in days.rig.take(days.session)]


def finish_ready(days):
    days.rig.store.finish(days.session, run_ready(days))


def one_round(days):
    return workflows.advance(days.rig.store, days.rig.epoch, 500, (), days.admission_control)


def calls(days):
    return days.rig.store.read_entries([InList(WAKES)]).entries[0]


@pytest.mark.parametrize(("divisor", "result"), [(2, 0.5), (0, None)])
def test_the_round_after_a_childs_end_wakes_its_parent(days, divisor, result):
    job_id = days.queue.push(parent.bind(divisor))
    finish_ready(days)
    finish_ready(days)
    assert one_round(days).goes_on
    assert (one_round(days).ready, days.rig.state(job_id), calls(days)) == (1, JobState.READY, ())
    assert (days.work(), days.result(job_id)) == (1, result)


def test_many_parents_are_woken_from_the_change_feed(days, monkeypatch):
    monkeypatch.setattr(wakeups, "CALLS_MAX", 4)
    ids = [days.queue.push(parent.bind(1)) for _ in range(11)]
    finish_ready(days)
    finish_ready(days)
    assert [one_round(days).ready for _ in range(2)] == [0, len(ids)]


@pytest.mark.parametrize("options", [{}, {"limit": "key"}, {"tenant": "acme"}])
def test_a_parent_that_falls_asleep_after_its_child_has_ended_is_woken(days, options):
    job_id = days.queue.push(parent.bind(1), **options)
    (asleep,) = run_ready(days)
    finish_ready(days)
    days.lead()
    days.finish(asleep)
    days.lead()
    assert (days.work(2), days.result(job_id), calls(days)) == (1, 1.0, ())


def test_a_childs_end_stays_in_the_change_feed_until_its_parent_is_woken(days, monkeypatch):
    def away(*_):
        raise StoreUnavailable("away")

    job_id = days.queue.push(parent.bind(1))
    finish_ready(days)
    finish_ready(days)
    with monkeypatch.context() as patch:
        one_round(days)
        patch.setattr(wakeups, "_seen", away)
        for _ in range(2):
            with pytest.raises(StoreUnavailable):
                one_round(days)
    assert (days.work(), days.result(job_id)) == (1, 1.0)
