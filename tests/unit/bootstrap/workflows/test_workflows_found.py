"""A step that a running job adds to its workflow runs, or the call raises."""

from __future__ import annotations

from collections import Counter

import pytest

import callboard
from callboard import QueueError, Workflow, chain, result, testing

fetched: Counter[int] = Counter()
finds: list[list[int]] = []


@callboard.job(name="foundtest.fetch", result_ttl=0)
def fetch(page: int) -> int:
    fetched[page] += 1
    return page


@callboard.job(name="foundtest.total", max_attempts=1)
def total(numbers: list[int], more: int = 0) -> list[int]:
    del more
    return numbers


@callboard.job(name="foundtest.find", max_attempts=2, retry_after=0)
def find(step: str = "pages") -> None:
    """Each attempt finds what the test says."""
    job = callboard.current_job()
    for page in finds[job.attempt - 1]:
        job.workflow.add(step, [fetch.bind(page)])
    if job.attempt < len(finds):
        raise ConnectionError("again")


@callboard.job(name="foundtest.list", max_attempts=1)
def find_all(pages: list[int], step: str = "pages") -> None:
    callboard.current_job().workflow.add(step, [fetch.bind(page) for page in pages])


@callboard.job(name="foundtest.crawl", max_attempts=1)
def crawl(page: int) -> int:
    fetched[page] += 1
    if page < 4:
        callboard.current_job().workflow.add("pages", [crawl.bind(2 * page), crawl.bind(2 * page + 1)])
    return page


@callboard.job(name="foundtest.alone", max_attempts=2, retry_after=0)
def add_alone(names: list[str]) -> None:
    job = callboard.current_job()
    for name in names:
        job.workflow.add(name, fetch.bind(job.attempt))
    job.workflow.add("flow", chain(fetch.bind(10 * job.attempt), fetch.bind(10 * job.attempt)))
    if job.attempt == 1:
        raise ConnectionError("again")


@pytest.fixture
def queue():
    fetched.clear()
    finds.clear()
    with testing.as_default(testing.memory_queue()) as queue:
        yield queue


def collected(queue):
    """A workflow whose step `pages` gets its jobs while it runs; the id."""
    flow = Workflow("crawl").add("pages", [fetch.bind(0)]).add("find", find.bind())
    return queue.push(flow.add("sum", total.bind(numbers=result("pages")), after="find"))


def test_declared_step_gets_additions_whose_results_are_passed_on(queue):
    finds.append([1, 2, 3, 2])
    flow_id = collected(queue)
    testing.drain(queue)
    assert queue.result(flow_id, 0) == [0, 1, 2, 3, 2]
    steps = queue.steps(flow_id)
    assert list(steps) == ["pages", "find", "sum"]
    assert (steps["pages"].state, steps["pages"].jobs, steps["pages"].done) == ("done", 5, 5)
    assert steps["pages"].result() == [0, 1, 2, 3, 2]
    assert steps["sum"].after == ("find", "pages")


def test_a_second_attempt_adds_only_what_it_finds_more(queue):
    finds.extend([[1, 2, 2], [4, 2, 1, 2, 3]])
    flow_id = collected(queue)
    testing.drain(queue, delayed=True)
    assert queue.result(flow_id, 0) == [0, 1, 2, 2, 4, 3]
    assert fetched == {0: 1, 1: 1, 2: 2, 3: 1, 4: 1}


def test_late_addition_is_refused(queue):
    flow = Workflow().add("pages", [fetch.bind(0)]).add("find", find_all.bind([1]))
    flow_id = queue.push(flow.add("sum", total.bind(numbers=result("pages"))))
    report = testing.drain(queue, delayed=True)
    assert "step 'sum' waits for 'pages' and not for 'find'" in report.failed[0].error.message
    assert queue.job(flow_id).state == "failed"
    assert fetched == {0: 1}


def test_jobs_side_by_side_add_to_one_step(queue):
    """None of them knows of the others: the leader hears of all of them at once."""
    flow = Workflow().add("find", [find_all.bind([number, 7], "found") for number in range(3)])
    flow_id = queue.push(flow.add("sum", total.bind(numbers=[]), after="find"))
    testing.drain(queue)
    assert queue.job(flow_id).state == "completed"
    assert fetched == {0: 1, 1: 1, 2: 1, 7: 3}
    assert queue.steps(flow_id)["found"].jobs == 6


def test_a_step_s_own_jobs_add_to_it(queue):
    flow_id = queue.push(Workflow().add("pages", [crawl.bind(1)]).add("sum", total.bind(numbers=result())))
    testing.drain(queue)
    assert sorted(queue.result(flow_id, 0)) == [1, 2, 3, 4, 5, 6, 7]


@pytest.mark.slow
def test_ten_thousand_are_added_at_once(queue):
    flow = Workflow().add("pages", []).add("find", find_all.bind(list(range(4_000)) * 2 + [1] * 2_000))
    flow_id = queue.push(flow)
    testing.drain(queue, max_jobs=2)
    assert queue.steps(flow_id)["pages"].jobs == 10_000
    assert queue.stats().pending_jobs == 10_000, "one is done, and the workflow waits"


def test_a_single_job_or_a_workflow_is_the_same_by_its_name(queue):
    flow_id = queue.push(Workflow().add("add", add_alone.bind(["a", "b"])))
    testing.drain(queue, delayed=True)
    assert queue.job(flow_id).state == "completed"
    assert fetched == {1: 2, 10: 2}


@pytest.mark.parametrize(
    ("names", "message"),
    [
        (["a", "a"], "step 'a' is added twice in this run"),
        (["add"], "the workflow has a step 'add' already"),
    ],
)
def test_a_single_job_of_a_name_that_is_taken_is_refused(queue, names, message):
    queue.push(Workflow().add("add", add_alone.bind(names)))
    assert message in testing.drain(queue, delayed=True).failed[0].error.message


def test_a_job_of_no_workflow_adds_nothing(queue):
    find_all.push([1])
    with pytest.raises(QueueError, match="belongs to no workflow"):
        raise testing.drain(queue, delayed=True).failed[0].exception
    with pytest.raises(QueueError, match="no job runs here"):
        callboard.current_job()


def test_results_that_a_later_step_takes_are_kept_whatever_the_job_says(queue):
    inner = Workflow().add("one", fetch.bind(7))
    flow = Workflow().add("in", inner).add("many", [fetch.bind(1), fetch.bind(2)])
    flow_id = queue.push(flow.add("sum", total.bind(numbers=result("many"), more=result("in"))))
    testing.drain(queue)
    assert queue.result(flow_id, 0) == [1, 2]
    assert queue.steps(flow_id)["in/one"].result() == 7
    alone = queue.push(chain(fetch.bind(3), fetch.bind(4)))
    testing.drain(queue)
    assert queue.steps(alone)["foundtest.fetch"].result() is None, "nobody takes it"
