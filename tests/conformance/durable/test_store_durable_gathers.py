"""Children that begin together share their writes, and their parent is not replayed for each."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager, nullcontext

import pytest
from durable_rig import DAY_S, Days

import callboard
from callboard.backends.durable import child_batches, run_state
from callboard.core import tags
from callboard.core.definitions.hooks import hooks
from callboard.core.durable import events
from callboard.core.durable.dependents import dependents_among
from callboard.core.durable.events import all_awaited_by
from callboard.core.durable.gathers import SLEEP_MAX_S
from callboard.core.execution.result import RESULT_MAX_BYTES
from callboard.core.kv.kinds import AWAITS
from callboard.core.kv.values import Drop
from callboard.core.records import JobState, QueueLimits

pytestmark = pytest.mark.store_agnostic

RAN = []


@callboard.job(name="gathers.child", max_attempts=1)
def child(value):
    RAN.append(value)
    if value == "fails":
        raise ValueError(value)
    return bytes(RESULT_MAX_BYTES + 1) if value == "large" else value


@callboard.job(name="gathers.parent", max_attempts=1, strict=True)
async def parent(values: list, how: str = "gather", options: dict | None = None):
    async def followed(call):
        RAN.append(f"after {await call}")

    job = callboard.current_job()
    calls = [job.arun(f"child {n}", child.bind(value), **options or {}) for n, value in enumerate(values)]
    if how == "task group":
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(call) for call in calls]
        return [task.result() for task in tasks]
    if how == "race":
        done, _ = await asyncio.wait(map(asyncio.create_task, calls), return_when=asyncio.FIRST_COMPLETED)
        return done.pop().result()
    if how == "first two":
        ends = iter(asyncio.as_completed(tasks := list(map(asyncio.create_task, calls))))
        winners = [await next(ends), await next(ends)]
        for task in tasks:
            task.cancel()
        return winners
    found = await asyncio.gather(
        *(map(followed, calls) if how == "followed" else calls), return_exceptions=how == "errors"
    )
    return [type(one).__name__ if isinstance(one, Exception | bytes) else one for one in found]


@pytest.fixture
def days(rig):
    RAN.clear()
    return Days(rig)


@pytest.fixture
def writes(days, monkeypatch):
    """The number of jobs that each write of a history has pushed."""
    found, apply_changes = [], days.rig.store.apply_changes

    def recording(changes, *args, **options):
        if options.get("durable"):
            found.append(len(changes[0].jobs))
        return apply_changes(changes, *args, **options)

    monkeypatch.setattr(days.rig.store, "apply_changes", recording)
    return found


def start(days, *args):
    """Run a parent until it sleeps. Return its id, and the unreported outcomes of its children in their order."""
    job_id = days.queue.push(parent.bind(*args))
    days.finish(days.execute(days.take()))
    return job_id, [days.execute(job) for job in iter(days.take, None)]


def replays_after(days, outcomes):
    replays = 0
    for outcome in outcomes:
        days.finish(outcome)
        replays += days.work(0.01)
    return replays


@pytest.mark.parametrize("how", ["gather", "task group"])
def test_gathered_children_take_one_push_and_one_replay(days, writes, how):
    job_id, outcomes = start(days, values := list(range(8)), how)
    assert (writes, values) == ([16, 0], RAN)
    assert (replays_after(days, outcomes), days.result(job_id)) == (1, values)
    assert writes == [16, 0, 0, 0]
    assert [days.queue.result(job_id, step=f"child {n}", timeout=0) for n in values] == values


@pytest.mark.ci
@pytest.mark.parametrize("how", ["gather", "followed", "race"])
def test_children_beyond_the_limit_of_wake_ups_are_polled(days, monkeypatch, how):
    monkeypatch.setattr(events, "AWAITED_MAX", 3)
    job_id, outcomes = start(days, list(range(8)), how)
    assert len(all_awaited_by(days.rig.store, [job_id], 100)[job_id]) == 3
    days.finish(outcomes.pop(6))
    assert (days.work(0.01), days.work(SLEEP_MAX_S + 1)) == (0, 1)
    replays_after(days, outcomes)
    days.work(SLEEP_MAX_S + 1)
    assert days.result(job_id) == {"gather": list(range(8)), "followed": [None] * 8, "race": 6}[how]


@pytest.mark.slow
def test_children_that_end_in_reverse_order_take_few_replays(days):
    job_id, outcomes = start(days, values := list(range(60)))
    assert replays_after(days, outcomes[::-1]) <= 12
    assert days.result(job_id) == values


@pytest.mark.slow
def test_thousand_children_take_few_writes(days, writes):
    job_id = days.queue.push(parent.bind(values := list(range(1_000))))
    while days.rig.state(job_id) in (JobState.READY, JobState.DELAYED):
        days.rig.assign(days.session, 100)
        jobs = days.rig.take(days.session)
        assert jobs
        days.rig.store.finish(days.session, [days.execute(job) for job in jobs])
        days.lead()
    assert (days.result(job_id), writes[:2]) == (values, [1_000, 1_000])
    assert len(writes) <= 8


@pytest.mark.parametrize("end", ["failure", "cancel"])
def test_any_other_end_of_a_gathered_child_wakes_the_parent(days, end):
    job_id, outcomes = start(days, [0, "fails", 2, 3, 4])
    if end == "failure":
        days.finish(outcomes[1])
    else:
        days.rig.store.cancel(outcomes[1].held.id.partition("~")[0])
    assert (days.work(), days.rig.state(job_id)) == (1, JobState.FAILED)


@pytest.mark.parametrize("how", ["followed", "race"])
def test_a_completion_that_the_jobs_code_awaits_wakes_it(days, how):
    job_id, outcomes = start(days, list(range(5)), how)
    assert replays_after(days, outcomes[1:2]) == 1
    assert (days.result(job_id) == 1) if how == "race" else (RAN[-1] == "after 1")


def test_the_winners_among_completed_children_are_the_first_and_are_stored(days):
    job_id, outcomes = start(days, list(range(5)), "first two")
    for outcome in outcomes[::-1]:
        days.rig.clock.advance(1)
        days.finish(outcome)
        days.lead()
    days.work()
    assert (days.result(job_id), days.queue.result(job_id, step="child 3", timeout=0)) == ([4, 3], 3)


def test_a_completion_shows_at_once_and_reaches_the_history_within_a_minute(days):
    job_id, outcomes = start(days, list(range(6)))
    assert replays_after(days, outcomes[:1]) == 0
    assert days.queue.result(job_id, step="child 0", timeout=0) == 0
    awaited = all_awaited_by(days.rig.store, [job_id], 10)[job_id]
    assert sorted(one.name for one in awaited) == [f"child {n}" for n in range(1, 6)]
    assert (days.work(SLEEP_MAX_S), days.work(10 * SLEEP_MAX_S)) == (1, 0)
    assert replays_after(days, outcomes[1:2]) == 1


def cancel_after(days, job_id, outcomes, completed):
    """Complete these children without waking their parent, and cancel all else. Return a time between the two."""
    assert replays_after(days, [outcomes[n] for n in completed]) == 0
    between_ms = days.rig.store.store_now_ms()
    days.work(1)
    days.queue.cancel(job_id)
    for n, outcome in enumerate(outcomes):
        if n not in completed:
            days.rig.store.cancel(outcome.held.id.partition("~")[0])
            days.finish(outcome)
    days.work()
    RAN.clear()
    return between_ms


@pytest.mark.ci
@pytest.mark.parametrize("is_pruned", [True, False])
def test_a_fork_has_the_results_that_its_cancelled_original_slept_through(days, is_pruned):
    job_id, outcomes = start(days, [0, "large", None, 3, 4])
    between_ms = cancel_after(days, job_id, outcomes, [0, 1, 2])
    if is_pruned:
        assert days.rig.store.prune_finished(until_ms=between_ms) == 6
        days.work(DAY_S)
    fork_id = days.queue.fork(job_id)
    days.rig.store.prune_finished()
    days.work(DAY_S)
    assert (RAN, days.result(fork_id)) == ([3, 4], [0, "bytes", None, 3, 4])


@pytest.mark.parametrize("is_pruned", [True, False])
def test_such_a_child_is_done_among_its_parents_steps(days, monkeypatch, is_pruned):
    monkeypatch.setattr("callboard.reads.steps._CHILDREN_MAX", 1)
    job_id, outcomes = start(days, list(range(4)))
    between_ms = cancel_after(days, job_id, outcomes, [1, 2])
    if is_pruned:
        days.rig.store.prune_finished(until_ms=between_ms)
    assert [(step.state, step.result()) for step in days.queue.steps(job_id).values()] == [
        ("failed", None),
        ("done", 1),
        ("done", 2),
        ("failed", None),
    ]


def test_such_a_result_stays_as_long_as_its_parent(days):
    job_id, outcomes = start(days, list(range(5)))
    days.rig.store.prune_finished(until_ms=cancel_after(days, job_id, outcomes, [1]))
    days.work(DAY_S)
    assert days.queue.result(job_id, step="child 1", timeout=0) == 1
    days.rig.store.prune_finished()
    days.work(DAY_S)
    assert not days.rig.store.read_entries([], lengths_of="result").lengths


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize("action", ["fork", "rerun"])
def test_a_restart_from_such_a_child_keeps_those_that_completed_before_it(days, action):
    job_id, outcomes = start(days, values := list(range(5)))
    if action == "fork":
        cancel_after(days, job_id, outcomes, [2, 1, 0])
        job_id = days.queue.fork(job_id, "child 1")
    else:
        replays_after(days, outcomes[2::-1])
        RAN.clear()
        days.queue.rerun(job_id, "child 1")
        replays_after(days, outcomes[3:])
    days.work()
    assert (RAN, days.result(job_id)) == ([0, 1, 3, 4] if action == "fork" else [0, 1], values)


@pytest.mark.ci
@pytest.mark.parametrize("action", ["fork", "rerun"])
@pytest.mark.parametrize(("completed", "warnings"), [([2, 1, 0], ["child_order_unknown"]), ([1], [])])
def test_a_restart_from_a_pruned_child_repeats_no_other_pruned_child(days, action, completed, warnings):
    job_id, outcomes = start(days, values := list(range(5)))
    unfinished = [n for n in values if n not in completed]
    if action == "fork":
        days.rig.store.prune_finished(until_ms=cancel_after(days, job_id, outcomes, completed))
        job_id = days.queue.fork(job_id, "child 1")
    else:
        replays_after(days, [outcomes[n] for n in completed])
        days.rig.store.prune_finished()
        RAN.clear()
        days.queue.rerun(job_id, "child 1")
        replays_after(days, [outcomes[n] for n in unfinished])
    days.work()
    assert (RAN, days.result(job_id)) == (sorted([1, *unfinished]) if action == "fork" else [1], values)
    assert [warning.code for warning in days.queue.job(job_id).warnings] == warnings


def test_each_child_keeps_its_own_outcome(days):
    job_id = days.queue.push(parent.bind([None, "large", "fails", {"a": [1]}, 0], "errors"))
    days.work()
    assert days.result(job_id) == [None, "bytes", "JobFailed", {"a": [1]}, 0]


def test_only_the_children_beyond_a_full_queue_get_its_error(days):
    days.rig.store.set_queue("q", limits=QueueLimits(max_depth=4))
    job_id = days.queue.push(parent.bind([0, 1, 2, 3], "errors"))
    days.work()
    assert days.result(job_id) == [0, 1, "QueueFull", "QueueFull"]


def test_children_of_one_serial_key_run_in_the_order_of_their_calls(days, writes, monkeypatch):
    monkeypatch.setattr(child_batches, "JOBS_MAX", 10)
    days.queue.push(parent.bind(values := list(range(7)), "gather", {"serial": "key"}))
    days.work()
    assert (writes[:2], values) == ([10, 4], RAN)


@pytest.mark.parametrize("lost", ["request", "reply"])
def test_a_lost_push_starts_each_child_once_and_keeps_their_order(days, monkeypatch, lost):
    apply_changes = days.rig.store.apply_changes

    def failing(changes, *args, **options):
        monkeypatch.setattr(days.rig.store, "apply_changes", apply_changes)
        if lost == "reply":
            apply_changes(changes, *args, **options)
        raise callboard.StoreUnavailable("no answer")

    monkeypatch.setattr(days.rig.store, "apply_changes", failing)
    monkeypatch.setattr(run_state, "_PAUSE_S", 0.0)
    job_id, outcomes = start(days, values := [0, 1, 2, 3], "gather", {"parent_close_policy": "cancel"})
    bound = dependents_among(days.rig.store, flows := [one.held.id.partition("~")[0] for one in outcomes])
    assert [bound[flow].number for flow in flows] == [1, 2, 3, 4]
    replays_after(days, outcomes)
    assert days.result(job_id) == values == RAN


@pytest.mark.parametrize("has_hook", [False, True])
def test_children_are_in_the_tag_index(days, monkeypatch, has_hook):
    monkeypatch.setattr(hooks, "around_push", [nullcontext] if has_hook else [])
    _, outcomes = start(days, [0, 1], "gather", {"tags": ["page"]})
    assert tags.all_ids(days.rig.store, "page")[0] == {outcomes[0].held.id, outcomes[1].held.id}


def test_a_push_hook_surrounds_the_write_of_each_child(days, monkeypatch):
    stored = []

    @contextmanager
    def hook(push):
        yield
        stored.append(days.rig.store.job(push.ids[0]) is not None)

    monkeypatch.setattr(hooks, "around_push", [hook])
    start(days, [0, 1, 2])
    assert stored == [True] * 4


def test_a_child_s_end_does_not_delete_a_wait_that_has_replaced_its_own(days, rig, monkeypatch):
    """The parent may be woken and fall asleep again between the leader's read and its write."""
    job_id, outcomes = start(days, list(range(8)))
    write, replays = rig.store.apply_changes, []

    def overtaken(changes, *args, **options):
        if any(isinstance(one, Drop) and one.kind == AWAITS for change in changes for one in change.writes):
            monkeypatch.setattr(rig.store, "apply_changes", write)
            rig.clock.advance(SLEEP_MAX_S + 1)
            rig.store.promote_due(rig.epoch, 10)
            replays.append(days.execute(days.take()))
            days.finish(replays[0])
        return write(changes, *args, **options)

    days.finish(outcomes[3])
    monkeypatch.setattr(rig.store, "apply_changes", overtaken)
    days.lead()
    assert (len(replays), len(all_awaited_by(rig.store, [job_id], 100)[job_id])) == (1, 7)
