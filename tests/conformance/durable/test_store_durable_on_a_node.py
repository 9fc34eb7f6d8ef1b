"""The shortcuts that durable functions take only in a node's worker process give what the long ways give."""

from __future__ import annotations

from contextvars import Context

import pytest
from durable_rig import Days

import callboard
from callboard.backends.durable import child_waits, run_state, step_history
from callboard.backends.executors.stop_signal import NodeStopSignal
from callboard.core.durable import slot_wait
from callboard.core.execution.result import RESULT_MAX_BYTES
from callboard.core.execution.stop_signal import put_up, take_down
from callboard.core.kv.kinds import STEP
from callboard.core.records import JobState, OutcomeKind
from callboard.core.workflows import workflow_results

DONE = []


@callboard.job(name="on_a_node.child", max_attempts=1)
def child(what: str):
    if what == "adds":
        callboard.current_job().workflow.add("more", child.bind("nothing"))
    return {"nothing": None, "large": bytes(RESULT_MAX_BYTES + 1), "adds": 1, "plain": {"n": [1]}}[what]


@callboard.job(name="on_a_node.parent")
def parent(what: str, options: dict):
    try:
        found = callboard.current_job().run("child", child.bind(what), **options)
    except callboard.JobFailed:
        return "failed"
    return len(found) if what == "large" else found


@callboard.job(name="on_a_node.steps")
def steps(name: str):
    callboard.current_job().step("one", DONE.append, name)


class Node(NodeStopSignal):
    """A node that does something else whenever a job pauses."""

    def __init__(self):
        self.meanwhile = lambda: pytest.fail("the job was not to wait in its slot")
        self.stopping, self.in_worker_process = False, True
        self.has_sigterm = False

    def seen(self, _timeout_s):
        Context().run(self.meanwhile)
        return self.stopping


@pytest.fixture
def node(monkeypatch):
    DONE.clear()
    child_waits.slot_wait_of.cache_clear()
    monkeypatch.setattr(slot_wait, "WAIT_MAX_S", 60.0)
    monkeypatch.setattr(step_history, "CLOCK_MAX_AGE_NS", 10**12)
    put_up(made := Node())
    yield made
    take_down()


@pytest.fixture
def days(rig):
    return Days(rig)


def run_next(days):
    days.finish(outcome := days.execute(days.take()))
    return outcome.kind


@pytest.mark.ci
@pytest.mark.parametrize("leads", [False, True], ids=["leader behind", "leader ahead"])
@pytest.mark.parametrize(
    ("what", "result"), [("plain", {"n": [1]}), ("nothing", None), ("large", RESULT_MAX_BYTES + 1)]
)
def test_a_parent_has_a_short_childs_result_without_sleeping(days, node, what, result, leads):
    node.meanwhile = lambda: (run_next(days), leads and days.lead())
    job_id = days.queue.push(parent.bind(what, {}))
    assert (run_next(days), days.result(job_id)) == (OutcomeKind.COMPLETED, result)
    assert (days.work(), [one.state for one in days.queue.children(job_id)]) == (0, ["completed"])


@pytest.mark.ci
@pytest.mark.parametrize("leads", [False, True], ids=["leader behind", "leader ahead"])
@pytest.mark.parametrize(
    ("what", "options", "result"), [("fails", {}, "failed"), ("adds", {}, 1), ("plain", {"result_ttl": 0}, None)]
)
def test_the_leader_decides_on_any_other_end_of_a_child(days, node, what, options, result, leads):
    node.meanwhile = lambda: (run_next(days), leads and days.lead())
    job_id = days.queue.push(parent.bind(what, options))
    kind = run_next(days)
    assert kind is (OutcomeKind.COMPLETED if leads and what != "adds" else OutcomeKind.ASLEEP)
    days.work()
    assert days.result(job_id) == result


@pytest.mark.ci
@pytest.mark.parametrize("leads", [False, True], ids=["leader behind", "leader ahead"])
def test_a_child_that_was_cancelled_as_it_ran_has_no_result(days, node, leads):
    def cancel_and_end():
        outcome = days.execute(days.take())
        days.rig.store.cancel(days.queue.children(job_id)[0].id)
        days.finish(outcome)
        if leads:
            days.lead()

    node.meanwhile = cancel_and_end
    job_id = days.queue.push(parent.bind("plain", {}))
    days.work()
    assert days.result(job_id) == "failed"


@callboard.job(name="on_a_node.saga")
def saga(count: int, gives_up: bool):  # noqa: FBT001 - a job's argument
    job = callboard.current_job()
    job.compensate("undo", steps.bind("undone"))
    for number in range(count):
        job.run(f"child {number}", child.bind("plain"))
    if gives_up:
        raise callboard.PermanentError("declined")


@pytest.mark.parametrize("gives_up", [False, True])
def test_a_saga_has_its_short_children_s_results_in_one_run(days, node, gives_up):
    node.meanwhile = lambda: run_next(days)
    job_id = days.queue.push(saga.bind(15, gives_up))
    assert run_next(days) is (OutcomeKind.FAILED if gives_up else OutcomeKind.COMPLETED)
    days.work(2)
    assert ([one.state for one in days.queue.children(job_id)], DONE) == (["completed"] * 15, ["undone"] * gives_up)


def test_a_parent_sleeps_if_the_change_feed_may_hide_something(days, node, monkeypatch):
    monkeypatch.setattr(workflow_results, "_CHANGES_MAX", 1)
    node.meanwhile = lambda: run_next(days)
    days.queue.push(parent.bind("adds", {}))
    assert run_next(days) is OutcomeKind.ASLEEP


@pytest.mark.ci
def test_a_parent_sleeps_when_its_node_stops_and_the_next_one_does_not_try(days, node):
    fails, node.meanwhile, node.stopping = node.meanwhile, lambda: None, True
    ids = [days.queue.push(parent.bind("plain", {})) for _ in range(2)]
    assert run_next(days) is OutcomeKind.ASLEEP
    node.meanwhile = fails
    days.work()
    assert [days.result(job_id) for job_id in ids] == [{"n": [1]}] * 2


@pytest.mark.ci
@pytest.mark.usefixtures("node")
def test_no_parent_waits_that_may_cancel_its_child_or_may_not_sleep(days):
    cancels = days.queue.push(parent.bind("plain", {"parent_close_policy": "cancel"}))
    once = days.queue.push(parent.bind("plain", {}), at_most_once=True)
    days.work()
    assert (days.result(cancels), days.rig.state(once)) == ({"n": [1]}, JobState.FAILED)


def test_no_parent_waits_outside_a_worker_process(days, node):
    node.in_worker_process = False
    days.queue.push(parent.bind("plain", {}))
    assert run_next(days) is OutcomeKind.ASLEEP


@pytest.fixture
def reads(days, monkeypatch):
    """The jobs whose steps were read."""
    found, read_entries = [], days.rig.store.read_entries

    def recording(asks, *args, **options):
        found.extend(ask.list_name for ask in asks if ask.kind == STEP)
        return read_entries(asks, *args, **options)

    monkeypatch.setattr(days.rig.store, "read_entries", recording)
    return found


@pytest.mark.usefixtures("node")
def test_a_first_run_reads_no_steps_while_the_stores_time_is_known(days, reads, monkeypatch):
    generated = f"{days.rig.store.store_now_ms():012x}{0:019}"  # by the store's clock, which is a fake
    ids = [days.queue.push(steps.bind(name), id="reusable" if name == "c" else generated + name) for name in "abcd"]
    for _ in "abc":
        run_next(days)
    monkeypatch.setattr(step_history, "CLOCK_MAX_AGE_NS", 0)
    run_next(days)
    assert (reads, DONE) == ([ids[0], *ids[2:]], list("abcd"))


@pytest.mark.ci
@pytest.mark.usefixtures("node")
@pytest.mark.parametrize("kind", [OutcomeKind.HANDED_BACK, OutcomeKind.LOST, OutcomeKind.RETRY, None])
def test_any_later_run_reads_its_steps(days, kind):
    job_id = days.queue.push(steps.bind("a"))
    outcome = days.execute(job := days.take())
    assert job.first_run
    if kind is None:
        days.rig.end(days.session)
        days.session = days.rig.node("n2")
    else:
        days.finish(outcome._replace(kind=kind))
    assert (days.work(60), days.rig.state(job_id), DONE) == (1, JobState.COMPLETED, ["a"])


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize("lost", ["nothing", "request", "reply"])
def test_one_write_links_and_pushes_a_child_once(rig, node, monkeypatch, lost):
    engine, pushed, apply_changes = Days(rig), [], rig.store.apply_changes

    def recording(changes, *args, **options):
        pushed.append(len(changes[0].jobs))
        fault = lost if len(pushed) == 1 else "nothing"
        written = None if fault == "request" else apply_changes(changes, *args, **options)
        if fault != "nothing":
            raise callboard.StoreUnavailable("no answer")
        return written

    node.meanwhile = lambda: run_next(engine)
    job_id = engine.queue.push(parent.bind("plain", {}))
    monkeypatch.setattr(rig.store, "apply_changes", recording)
    monkeypatch.setattr(run_state, "_PAUSE_S", 0.0)
    assert run_next(engine) is OutcomeKind.COMPLETED
    assert pushed == [2, 0] or lost != "nothing"
    assert (engine.work(), engine.result(job_id), len(engine.queue.children(job_id))) == (0, {"n": [1]}, 1)
