"""Steps that are done once more, that expire, and that stand in columns: real jobs' code on each store."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard import JobFailed, NotFound, ResultTimeout, Workflow, chain, chord, event, result
from callboard.core.errors import Conflict

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic

DONE: list[object] = []
BROKEN: set[object] = set()


@pytest.fixture
def days(rig: Rig) -> Days:
    DONE.clear()
    BROKEN.clear()
    return Days(rig)


@callboard.job(name="reruns.load", max_attempts=1)
def load(what: object = "load") -> int:
    if what in BROKEN:
        raise ValueError(what)
    callboard.current_job().step("note", DONE.append, what)
    return len(DONE)


@callboard.job(name="reruns.tell", max_attempts=1)
def tell(of: object = None) -> object:
    callboard.current_job().step("note", DONE.append, ("tell", of))
    return of


@callboard.job(name="reruns.find")
def find() -> None:
    callboard.current_job().workflow.add("pages", [tell.bind("page")])


def nightly() -> Workflow:
    return Workflow().add("load", load.bind()).add("report", tell.bind(result("load")), always=True)


@pytest.mark.ci
@pytest.mark.parametrize("options", [{}, {"tenant": "acme", "unique": "one"}], ids=["plain", "gated"])
def test_a_step_is_done_once_more_with_all_that_follows_and_nothing_else(days: Days, options):
    flow = Workflow().add("first", load.bind("first")).add("load", load.bind(), after="first")
    flow_id = days.queue.push(flow.add("tell", tell.bind(result("load"))), **options)
    days.work()
    days.queue.rerun(flow_id, "load")
    with pytest.raises(ResultTimeout):
        days.result(flow_id)
    days.lead()
    waits = days.queue.job(f"{flow_id}~tell")
    assert (waits.state, waits.attempts, waits.result) == ("waiting", 0, None)
    assert days.queue.steps(flow_id)["tell"].result() is None
    assert days.work() == 2
    assert DONE == ["first", "load", ("tell", 2), "load", ("tell", 4)]
    assert days.result(flow_id) == 4
    (counts,) = days.rig.store.counts()
    assert (counts.ready, counts.delayed, counts.running, counts.failed) == (0, 0, 0, 0)


def test_rerun_includes_failed_and_cancelled_steps(days: Days):
    BROKEN.add("load")
    flow = Workflow().add("load", load.bind()).add("tell", tell.bind(result()))
    flow_id = days.queue.push(flow)
    days.rig.store.cancel(f"{flow_id}~tell")
    days.work()
    BROKEN.clear()
    days.queue.rerun(flow_id, "load")
    days.work()
    assert days.result(flow_id) == 1
    assert not days.queue.failed.list()


def test_rerun_awaits_its_event_again_and_accepts_an_immediate_one(days: Days):
    flow_id = days.queue.push(chain(event("ok", timeout=DAY_S), tell.bind(result())))
    days.work()
    with pytest.raises(Conflict, match="is under way"):
        days.queue.rerun(flow_id, "ok")
    days.work(DAY_S)
    days.queue.rerun(flow_id, "ok")
    days.work()
    assert days.queue.send(flow_id, "ok", 1)
    days.work()
    days.queue.rerun(flow_id, "ok")
    assert days.queue.send(flow_id, "ok", 2)
    days.work()
    assert DONE == [("tell", None), ("tell", 1), ("tell", 2)]


@pytest.mark.parametrize("retried", ["", "~load"], ids=["the workflow", "its job"])
def test_failure_handler_runs_again_after_a_retry(days: Days, retried):
    BROKEN.add("load")
    flow_id = days.queue.push(nightly())
    days.work()
    BROKEN.clear()
    days.queue.failed.retry(flow_id + retried)
    days.work()
    assert DONE == [("tell", None), "load", ("tell", 2)]
    assert days.result(flow_id) == 2


def test_also_if_it_still_runs_at_the_retry(days: Days):
    BROKEN.add("load")
    flow_id = days.queue.push(nightly())
    days.lead()
    days.finish(days.execute(days.take()))
    days.lead()
    reported = days.execute(days.take())
    BROKEN.clear()
    days.queue.failed.retry(f"{flow_id}~load")
    days.work()
    days.finish(reported)
    days.work()
    assert DONE == [("tell", None), "load", ("tell", 2)]
    assert days.result(flow_id) == 2


def test_failure_handler_runs_again_after_a_retry_of_one_of_two_failed_jobs(days: Days):
    BROKEN.update("ab")
    flow = Workflow().add("load", [load.bind("a"), load.bind("b")])
    flow_id = days.queue.push(flow.add("report", tell.bind(), after="load", always=True))
    days.work()
    BROKEN.clear()
    days.queue.failed.retry(f"{flow_id}~load~0")
    days.work()
    assert DONE == [("tell", None), "a", ("tell", None)]


def test_impossible_rerun_is_refused(days: Days):
    flow_id = days.queue.push(Workflow().add("find", find.bind()))
    days.work()
    with pytest.raises(Conflict, match="has added jobs"):
        days.queue.rerun(flow_id, "find")
    with pytest.raises(NotFound, match="did you mean 'pages'"):
        days.queue.rerun(flow_id, "page")
    with pytest.raises(NotFound, match="no workflow"):
        days.queue.rerun("other", "pages")
    days.queue.rerun(flow_id, "pages")
    assert days.work() == 1
    cancelled = days.queue.push(nightly())
    days.rig.store.cancel(cancelled)
    with pytest.raises(Conflict, match="was cancelled"):
        days.queue.rerun(cancelled, "load")


@pytest.mark.parametrize("options", [{}, {"limit": "key"}], ids=["plain", "gated"])
@pytest.mark.parametrize(("late_s", "state"), [(590, "completed"), (610, "cancelled")])
def test_a_step_expires_counted_from_when_it_may_begin(days: Days, late_s, state, options):
    flow = Workflow().add("draft", load.bind(), delay=3_600)
    flow_id = days.queue.push(flow.add("ask", tell.bind(), after="draft", expires=600, **options))
    days.work(3_000)
    assert days.rig.store.job(f"{flow_id}~ask").expires_ms is None
    days.rig.clock.advance(600)
    days.lead()
    days.finish(days.execute(days.take()))
    days.lead()
    left_ms = days.rig.store.job(f"{flow_id}~ask").expires_ms - days.rig.store.store_now_ms()
    assert 595_000 < left_ms <= 600_000
    days.work(late_s)
    assert days.queue.job(f"{flow_id}~ask").state == state


def test_a_deadline_that_ends_a_workflow_says_so(days: Days):
    flow_id = days.queue.push(chain(event("never")), expires=60)
    days.work()
    days.work(61)
    with pytest.raises(JobFailed, match="its steps were not all done by its deadline"):
        days.result(flow_id)


def test_chains_side_by_side_go_on_without_those_that_may_fail(days: Days):
    BROKEN.add("b")
    chains = [chain(load.bind(name), tell.bind({"n": [result()]})) for name in "abc"]
    flow_id = days.queue.push(chord(chains, tell.bind(result()), may_fail=1))
    days.work()
    first, none, last = days.result(flow_id)
    assert (DONE[first["n"][0] - 1], none, DONE[last["n"][0] - 1]) == ("a", None, "c")
