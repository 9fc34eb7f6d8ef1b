"""Limits by key and fair shares as programs write them, run in this process by `callboard.testing`."""

from __future__ import annotations

import pytest

import callboard
from callboard import Tenant, Workflow, testing
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.records import JobState, KeyLimit

ran: list[str] = []


@callboard.job(name="limittest.charge", max_attempts=2, retry_after=30, limit=["stripe"])
def charge(what: str) -> None:
    ran.append(what)
    if what.startswith("fails") and callboard.current_job().attempt == 1:
        raise ValueError(what)
    if what.startswith("late") and ran.count(what) == 1:
        raise callboard.Throttled(after=60)


@callboard.job(name="limittest.plain")
def plain(what: str) -> None:
    ran.append(what)


class Mail(callboard.Job):
    to: str
    job_name = "limittest.mail"
    job_limit = "mail"
    limit = 100
    """Of its own: no option."""

    def handle(self):
        ran.append(f"mail {self.to} {self.limit}")


@pytest.fixture
def queue():
    ran.clear()
    with testing.as_default(testing.memory_queue()) as queue:
        yield queue


def test_a_limited_job_runs_and_another_waits_while_it_is_tried_again(queue):
    queue.push(charge.bind("fails"))
    queue.push(charge.bind("b"))
    queue.push(plain.bind("c"))
    testing.drain(queue)
    assert sorted(ran) == ["b", "c", "fails"]
    assert ran.index("fails") < ran.index("b")
    assert [job.state for job in queue.jobs()] == ["completed", "completed", "delayed"]
    testing.drain(queue, delayed=True)
    assert ran[3:] == ["fails"]


def test_throttled_job_holds_back_its_key(queue):
    queue.push(charge.bind("late"))
    queue.push(charge.bind("b"))
    queue.push(charge.bind("c"), limit="other")
    testing.drain(queue)
    assert sorted(ran) == ["c", "late"]
    queue.store.clock.advance(61)
    testing.drain(queue)
    assert sorted(ran) == ["b", "c", "late", "late"]


@callboard.job(name="limittest.hook", limit=["egress", "hook:{endpoint}"])
def hook(endpoint: str, event: str, throttles: str = "", *, in_step: bool = False) -> None:
    def post():
        ran.append(endpoint + event)
        if throttles and ran.count(endpoint + event) == 1:
            raise callboard.Throttled(60, key=throttles)

    if in_step:
        callboard.current_job().step("post", post)
    else:
        post()


@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize(
    ("key", "go_on"), [("hook:a", ["b1"]), ("egress", []), ("hook:b", ["a2", "b1"])], ids=["own", "shared", "foreign"]
)
def test_throttled_job_holds_back_only_the_key_that_it_names(queue, key, go_on, in_step):
    queue.push(hook.bind("a", "1", key, in_step=in_step))
    testing.drain(queue)
    queue.push_many([hook.bind("a", "2"), hook.bind("b", "1")])
    testing.drain(queue)
    assert sorted(ran) == ["a1", *go_on]
    queue.store.clock.advance(61)
    testing.drain(queue)
    assert sorted(ran) == ["a1", "a1", "a2", "b1"]


@callboard.job(name="limittest.misnamed", limit="hook:{endpoint}", max_attempts=1)
def misnamed(endpoint: str, *, as_limit: bool) -> None:
    key = callboard.Limit(f"hook:{endpoint}", running=1) if as_limit else "hook:{endpoint}"
    raise callboard.Throttled(60, key=key)


@pytest.mark.parametrize("as_limit", [False, True])
def test_throttled_refuses_what_is_no_key(queue, as_limit):
    job_id = queue.push(misnamed.bind("a", as_limit=as_limit))
    testing.drain(queue)
    with pytest.raises(callboard.JobFailed, match=r"takes the text of one limit key .* this job has 'hook:a'"):
        queue.result(job_id, timeout=0)


def test_a_rate_spreads_jobs_over_time(queue):
    set_key_limit(queue.store, "stripe", KeyLimit(running=None, rate=2, per_s=60.0))
    for number in range(5):
        queue.push(charge.bind(str(number)))
    testing.drain(queue)
    assert ran == ["0", "1"]
    testing.drain(queue, delayed=True)
    assert ran == ["0", "1", "2", "3", "4"]


def test_delays_hold_and_classes_and_pushes_can_set_limits(queue):
    queue.push(Mail("ada"))
    queue.push(plain.bind("x"), limit=["a", "b"], delay=10)
    assert [job.state for job in queue.jobs()] == ["delayed", "waiting"]
    testing.drain(queue)
    assert ran == ["mail ada 100"]
    testing.drain(queue, delayed=True)
    assert ran[1:] == ["x"]


def test_a_step_of_a_workflow_may_be_limited(queue):
    flow = Workflow().add("first", [charge.bind("a"), charge.bind("b")]).add("then", charge.bind("c"), after="first")
    flow_id = queue.push(flow)
    testing.drain(queue)
    assert ran == ["a", "b", "c"]
    assert queue.job(flow_id).state == "completed"


@pytest.mark.ci
def test_a_tenant_has_its_share_beside_a_flood(queue):
    queue.push_many([plain.bind(f"big{number}") for number in range(200)], tenant="big")
    queue.push(plain.bind("small"), tenant=Tenant("small"))
    for _ in range(50):
        testing.drain(queue, max_jobs=1)
        queue.store.clock.advance(0.01)
    assert "small" in ran
    testing.drain(queue)
    assert len(ran) == 201


def test_a_cancelled_or_failed_one_frees_its_key(queue):
    first = queue.push(charge.bind("a"))
    queue.push(charge.bind("b"))
    queue.store.cancel(first)
    testing.drain(queue)
    assert ran == ["b"]


@callboard.job(name="limittest.bad", max_attempts=1, limit="bad")
def bad() -> None:
    ran.append("bad")
    raise ValueError


def test_a_retry_of_a_failed_job_waits_for_its_key_again(queue):
    job_id = queue.push(bad.bind())
    testing.drain(queue)
    queue.failed.retry(job_id)
    assert queue.store.job(job_id).state is JobState.WAITING
    testing.drain(queue)
    assert ran == ["bad", "bad"]
