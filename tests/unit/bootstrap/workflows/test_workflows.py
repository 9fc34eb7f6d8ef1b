"""Workflows as programs write them, run in this process by `callboard.testing`."""

from __future__ import annotations

import pytest

import callboard
from callboard import InvalidArgument, JobFailed, Workflow, chain, chord, group, result, testing
from callboard.core.records import JobState

ran: list[str] = []
broken: set[str] = set()


@callboard.job(name="flowtest.fetch", max_attempts=1)
def fetch(page: int) -> int:
    ran.append(f"fetch {page}")
    if f"fetch {page}" in broken:
        raise ValueError(page)
    return page * 10


@callboard.job(name="flowtest.total", max_attempts=1)
def total(numbers: list[int], extra: int = 0) -> int:
    ran.append(f"total {numbers}")
    return sum(number or 0 for number in numbers) + extra


@callboard.job(name="flowtest.double", max_attempts=1)
def double(number: int) -> int:
    return 2 * number


@callboard.job(name="flowtest.tell", max_attempts=1)
def tell(of: object = None) -> None:
    ran.append(f"tell {of}")


class Report(callboard.Job):
    number: int
    job_name = "flowtest.report"

    def handle(self):
        return f"report {self.number}"


@callboard.job(name="flowtest.more", max_attempts=2, retry_after=0)
def more(count: int) -> int:
    job = callboard.current_job()
    job.workflow.add("found", [fetch.bind(page) for page in range(count)])
    ran.append(f"more {job.workflow.id == job.job_id.partition('~')[0]}")
    if job.attempt == 1:
        raise ValueError("again")
    return count


@pytest.fixture
def queue():
    ran.clear()
    broken.clear()
    with testing.as_default(testing.memory_queue()) as queue:
        yield queue


def test_a_chord_hands_over_what_its_jobs_returned(queue):
    flow_id = queue.push(chord([fetch.bind(page) for page in range(3)], total.bind(numbers=result(), extra=1)))
    assert queue.job(flow_id).state == "waiting"
    testing.drain(queue)
    assert queue.result(flow_id, 0) == 31
    assert ran[-1] == "total [0, 10, 20]"
    assert queue.job(flow_id).state == "completed"


def test_chain_passes_each_result_on(queue):
    flow_id = queue.push(
        chain(fetch.bind(2), double.bind(number=result()), double.bind(number=result()), Report(number=result()))
    )
    testing.drain(queue)
    assert queue.result(flow_id, 0) == "report 80"


def test_a_group_returns_a_list_also_of_none(queue):
    assert _result(queue, group(fetch.bind(page) for page in (3, 1))) == [30, 10]
    assert _result(queue, group([])) == []
    assert _result(queue, chord([], total.bind(numbers=result()))) == 0


def _result(queue, flow):
    flow_id = queue.push(flow)
    testing.drain(queue)
    return queue.result(flow_id, 0)


def test_named_steps_wait_for_what_they_take(queue):
    flow = Workflow("import")
    flow.add("a", fetch.bind(1)).add("b", fetch.bind(2), delay=5)
    flow.add("both", total.bind([0], extra=result("a")), after=["b"])
    flow.add("tell", tell.bind(of=result("both")), after="*", always=True)
    flow_id = queue.push(flow)
    testing.drain(queue)
    assert ran == ["fetch 1"]
    testing.drain(queue, delayed=True)
    assert ran == ["fetch 1", "fetch 2", "total [0]", "tell 10"]
    assert queue.result(flow_id, 0) == 10, "of the last step that is no `always` one"


def test_a_list_step_counts_cancelled_jobs_apart_and_gives_the_errors_of_failed_ones(queue):
    broken.update({"fetch 1", "fetch 3"})
    flow_id = queue.push(Workflow().add("pages", [fetch.bind(page) for page in range(5)]))
    assert queue.job(flow_id).progress == (0.0, "0 of 5 jobs completed")
    queue.cancel(f"{flow_id}~pages~2")
    testing.drain(queue)
    pages = queue.steps(flow_id)["pages"]
    assert (pages.done, pages.failed, pages.cancelled) == (2, 2, 1)
    assert {index: (error.kind, error.message) for index, error in pages.failures().items()} == {
        1: ("ValueError", "1"),
        3: ("ValueError", "3"),
    }
    assert queue.job(flow_id).progress == (0.4, "2 of 5 jobs completed")


def test_a_workflow_that_tolerated_a_failure_shows_as_finished(queue):
    broken.add("fetch 1")
    flow_id = queue.push(Workflow().add("pages", [fetch.bind(0), fetch.bind(1)], may_fail=1))
    testing.drain(queue)
    assert queue.job(flow_id).progress == (1.0, "1 of 2 jobs completed")


def test_failure_is_reported_and_a_retry_resumes_there(queue):
    broken.add("fetch 1")
    flow = Workflow().add("pages", [fetch.bind(0), fetch.bind(1)]).add("sum", total.bind(numbers=result()))
    flow.add("tell", tell.bind(of=result("sum")), always=True)
    flow_id = queue.push(flow)
    testing.drain(queue)
    assert ran == ["fetch 0", "fetch 1", "tell None"]
    with pytest.raises(JobFailed, match=r"step pages: 1 of 2 jobs did not complete, first \w+~pages~1"):
        queue.result(flow_id, 0)
    steps = queue.steps(flow_id)
    assert {name: (step.state, step.jobs, step.done, step.failed) for name, step in steps.items()} == {
        "pages": ("failed", 2, 1, 1),
        "sum": ("blocked", 1, 0, 0),
        "tell": ("done", 1, 1, 0),
    }
    assert steps["pages"].result() == [0, None]
    broken.clear()
    queue.failed.retry(flow_id)
    testing.drain(queue)
    assert queue.result(flow_id, 0) == 10
    assert ran[3:] == ["fetch 1", "total [0, 10]", "tell 10"]


def test_a_workflow_in_another_one_is_flat(queue):
    inner = Workflow().add("get", [fetch.bind(1), fetch.bind(2)]).add("sum", total.bind(numbers=result("get")))
    flow = Workflow().add("first", fetch.bind(9)).add("in", inner, after="first")
    flow.add("end", double.bind(number=result("in")))
    flow_id = queue.push(flow)
    assert queue.job(f"{flow_id}~in/get~1").state == "waiting"
    testing.drain(queue)
    assert ran[0] == "fetch 9"
    assert queue.result(flow_id, 0) == 60


def test_a_running_job_adds_steps(queue):
    flow = Workflow().add("list", more.bind(2)).add("end", double.bind(number=result("list")))
    flow_id = queue.push(flow)
    testing.drain(queue, delayed=True)
    assert ran == ["more True", "more True", "fetch 0", "fetch 1"]
    assert queue.result(flow_id, 0) == 4


def test_a_key_is_held_by_one_workflow_until_it_is_done(queue):
    first = queue.push(chain(fetch.bind(1), tell.bind()), unique="nightly")
    assert queue.push(chain(fetch.bind(2)), unique="nightly") == first
    testing.drain(queue)
    assert ran == ["fetch 1", "tell None"]
    assert queue.push(chain(fetch.bind(2)), unique="nightly") != first


def test_cancelling_it_ends_all_but_the_cleaning_up(queue):
    flow = Workflow().add("a", fetch.bind(1)).add("b", fetch.bind(2), after="a")
    flow_id = queue.push(flow.add("clean", tell.bind(), after="*", always=True))
    queue.store.cancel(flow_id)
    testing.drain(queue)
    assert ran == ["tell None"]
    assert queue.store.job(f"{flow_id}~b").state is JobState.CANCELLED


def test_inline_runs_all_of_it_at_the_push():
    ran.clear()
    with testing.inline() as queue:
        flow_id = queue.push(chord([fetch.bind(1)], total.bind(numbers=result())))
        assert queue.result(flow_id, 0) == 10


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda: Workflow().add("a", fetch.bind(1)).add("a", fetch.bind(1)), "has a step 'a' already"),
        (lambda: Workflow().add("a", fetch.bind(1), after="b"), "no step 'b'"),
        (lambda: Workflow().add("alpha", fetch.bind(1)).add("b", fetch.bind(1), after="alpa"), "did you mean 'alpha'"),
        (lambda: Workflow().add("a", fetch.bind(page=result())), "the step before returns, and there is none"),
        (lambda: Workflow().add("a~b", fetch.bind(1)), "a step's name must be"),
        (lambda: Workflow().add("a" * 101, fetch.bind(1)), "up to 100 characters"),
        (lambda: Workflow().add("a", fetch.bind(1), unique="x"), r"queue.push\(flow, unique=...\)"),
        (lambda: Workflow().add("a", [fetch.bind(1)] * 10_001), "up to 10,000 jobs"),
        (lambda: Workflow().add("a", fetch), r"function.bind"),
    ],
)
def test_invalid_workflow_is_refused_at_once(build, message):
    with pytest.raises(InvalidArgument, match=message):
        build()


@pytest.mark.slow
def test_a_push_of_it_takes_options_of_a_workflow(queue):
    flow = chain(fetch.bind(1))
    with pytest.raises(InvalidArgument, match="a workflow takes no timeout="):
        queue.push(flow, timeout=5)
    flow_id = queue.push(flow, queue="other", priority=5, headers={"x": "y"}, id="mine")
    assert flow_id == "mine"
    job = queue.job("mine~flowtest.fetch")
    assert (job.queue, job.priority, job.headers) == ("other", 5, {"x": "y"})
