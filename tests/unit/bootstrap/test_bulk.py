"""Forks, reruns and cancels in memory: what they keep, what they refuse, and the selection of many jobs."""

from __future__ import annotations

import asyncio
import itertools
from datetime import timedelta

import pytest

import callboard
from callboard import current_job, testing
from callboard.cli.main import run
from callboard.core.errors import Conflict
from callboard.core.monitoring.changes import read_changes, words_of
from callboard.monitoring.why import reason_of

LOG = []


@pytest.fixture
def queue():
    LOG.clear()
    with testing.as_default(queue := testing.memory_queue(cron=False)):
        yield queue


def count(name):
    LOG.append(name)
    return LOG.count(name)


def reserve():
    current_job().compensate("release", program.bind("wait"))


@callboard.job(name="bulk.program", max_attempts=1, permanent=ValueError)
def program(text):
    job = current_job()
    calls = {
        "wait": lambda: job.receive("wait"),
        "ask": lambda: job.receive("ask"),
        "undo": reserve,
        "child": lambda: job.run("child", program.bind("inner ask wait")),
        "fail": lambda: job.step("fail", int, ""),
        "nested": lambda: job.step("nested", reserve),
        "save": lambda: job.state.update(saved=True),
    }
    return [calls[word]() if word in calls else job.step(word, count, word) for word in text.split()]


@callboard.job(name="bulk.program", version="2")
async def race():
    job = current_job()
    timer, step = asyncio.create_task(job.asleep("limit", 60)), asyncio.create_task(job.astep("quote", count, "quote"))
    done, _ = await asyncio.wait([timer, step], return_when=asyncio.FIRST_COMPLETED)
    timer.cancel()
    return step.result() if step in done else "too late"


def ran(queue, text, **options):
    job_id = queue.push(program.bind(text), **options)
    testing.drain(queue)
    return job_id


def send(queue, job_id, *names):
    for name in names:
        assert queue.send(job_id, name, count(name))
        testing.drain(queue)


def test_fork_without_a_step_continues_a_cancelled_job(queue):
    send(queue, job_id := ran(queue, "a ask wait b"), "ask")
    queue.cancel(job_id)
    send(queue, fork := asyncio.run(queue.afork(job_id)), "wait")
    assert queue.result(fork, 0) == [1, 1, 1, 1]


def test_fork_starts_from_the_step_that_failed_the_job(queue):
    report = queue.fork_all(ids=[ran(queue, "a fail")], from_step="fail")
    assert (report.kept, report.steps) == ({"a": 1}, {"fail": 1})


def test_fork_takes_the_result_of_a_child_that_completed_after_the_cancel(queue):
    queue.cancel(job_id := ran(queue, "child"))
    with pytest.raises(Conflict, match="its child 'child' would start again"):
        queue.fork(job_id)
    send(queue, queue.children(job_id)[0].job_id, "ask", "wait")
    fork = queue.fork(job_id)
    testing.drain(queue)
    assert queue.result(fork, 0) == [[1, 1, 1]]


def test_rerun_of_a_child_does_not_reuse_the_answer_sent_to_its_parent(queue):
    send(queue, job_id := ran(queue, "child"), "ask")
    asyncio.run(queue.arerun(queue.children(job_id)[0].job_id, "inner"))
    testing.drain(queue)
    send(queue, job_id, "ask", "wait")
    assert queue.result(job_id, 0) == [[2, 2, 1]]


def test_a_timer_that_lost_against_the_step_starts_again(queue):
    job_id = race.push()
    testing.drain(queue)
    queue.store.clock.advance(600)
    fork = queue.fork(job_id, "quote")
    testing.drain(queue)
    assert queue.result(fork, 0) == 2


def test_rerun_removes_the_later_pages_of_a_long_history(queue):
    job_id = ran(queue, " ".join([*map(str, range(150)), "wait"]))
    queue.rerun(job_id, "10")
    send(queue, job_id, "wait")
    assert queue.result(job_id, 0) == [1] * 10 + [2] * 140 + [1]


@pytest.mark.parametrize(
    ("action", "text", "options", "reason"),
    [
        ("fork", "a wait", {}, "has not ended"),
        ("rerun", "a", {}, "completed: fork it"),
        ("fork", "a undo fail", {}, "compensations have begun"),
        ("rerun", "a undo fail", {}, "compensations have begun"),
        ("fork", "a save", {"serial": "k"}, "saved job.state"),
        ("rerun", "a fail", {"unique": "u"}, "unique key"),
        ("rerun", "a child", {}, "callboard cancel run-of-job"),
    ],
)
def test_an_unsafe_restart_is_refused_with_its_reason(queue, action, text, options, reason):
    job_id = ran(queue, text, **options)
    jobs = queue.jobs()
    with pytest.raises(Conflict, match=reason):
        getattr(queue, action)(job_id, "a")
    assert queue.jobs() == jobs


def test_fork_refuses_an_unknown_step_and_the_id_of_another_job(queue):
    with pytest.raises(callboard.NotFound, match="did you mean 'amount'"):
        queue.fork(job_id := ran(queue, "amount"), "amont")
    with pytest.raises(Conflict, match="is taken"):
        queue.fork(job_id, id=ran(queue, "amount"))


def test_fork_warns_of_a_compensation_that_no_replay_registers(queue):
    fork = queue.fork(ran(queue, "nested a"), "a")
    assert [warning[:2] for warning in queue.job(fork).warnings] == [("compensation_not_copied", "release")]


def test_jobs_are_found_by_each_condition(queue):
    old = ran(queue, "a fail", tenant="acme", tags=["x"])
    queue.store.clock.advance(600)
    versioned, new = race.push(), ran(queue, "a wait", tenant="Acme")

    def ids(**conditions):
        return [job.id for job in queue.jobs(**conditions)]

    assert ids(tenant="acme") == ids(until="5m") == ids(step="fail", step_state="failed") == [old]
    assert ids(tag="x", step="a") == [old]
    assert ids(step="wait", step_state="open") == ids(step="a", result=lambda n: n > 1) == ids(ids=[new, "x"]) == [new]
    assert ids(name="bulk.program", version="2") == [versioned]
    assert ids(since=timedelta(minutes=5)) == [new, versioned]
    assert ids(step="wait", step_state="done") == ids(step="wait", result="null") == []
    assert [job.step.result() for job in asyncio.run(queue.ajobs(step="a"))] == [2, 1]


def test_bulk_action_needs_a_known_condition(queue):
    for conditions in ({}, {"tenant": None}, {"name": "x", "tennant": "acme"}):
        with pytest.raises(callboard.InvalidArgument):
            queue.cancel_all(**conditions)


def test_dry_run_reports_the_same_and_only_the_action_is_audited(queue):
    done, asleep, undone = ran(queue, "a b"), ran(queue, "a b wait"), ran(queue, "b undo fail")
    preview, seen = queue.fork_all(step="b", dry_run=True), []
    assert asyncio.run(queue.afork_all(step="b", on_progress=seen.append)) == preview
    assert ([*preview.done], [*preview.skipped], [*preview.refused], len(seen)) == ([done], [asleep], [undone], 3)
    assert [words_of(one).did for one in read_changes(queue.store).changes] == ["forked 1 job in {}"]


def test_command_reports_a_refused_job_and_fails_though_it_forks_the_others(queue, capsys, monkeypatch):
    monkeypatch.setattr("callboard.cli.selection.client_of", lambda _: callboard.Client())  # the store in memory
    ran(queue, "b")
    undone = ran(queue, "b undo fail")
    assert run(["fork", "--all", "--step", "b", "--yes"]) == 1
    out, err = capsys.readouterr()
    assert "1 job forked; 1 refused" in out
    assert undone in err


def test_async_twins_rerun_and_cancel_only_what_matches(queue):
    matching, other = ran(queue, "a wait"), ran(queue, "b wait")
    assert list(asyncio.run(queue.arerun_all(step="a")).done) == [matching]
    testing.drain(queue)
    assert LOG == ["a", "b", "a"]
    assert list(asyncio.run(queue.acancel_all(step="b", dry_run=True)).done) == [other]
    assert list(asyncio.run(queue.acancel_all(step="a")).done) == [matching]
    assert [queue.job(job_id).state for job_id in (matching, other)] == ["cancelled", "delayed"]


def test_async_twin_reads_a_key_s_state(queue):
    queue.push(program.bind("save"), serial="account:7")
    testing.drain(queue)
    assert [asyncio.run(queue.astate(key)) for key in ("account:7", "account:8")] == [{"saved": True}, {}]


def repair(queue, **options):
    queue.rerun_all(step="b", **options)
    queue.fork_all(step="b", **options)
    testing.drain(queue)


@pytest.mark.ci
@pytest.mark.parametrize("writes", range(8))
def test_repeating_an_interrupted_repair_does_nothing_twice(queue, monkeypatch, writes):
    def interrupted(*args, **kwargs):
        if next(numbers) == writes:
            raise KeyboardInterrupt
        return apply(*args, **kwargs)

    asleep, *_ = [ran(queue, text) for text in ("a b wait", "a b fail", "a b", "a b")]
    apply, numbers = queue.store.apply_changes, itertools.count()
    monkeypatch.setattr(queue.store, "apply_changes", interrupted)
    with pytest.raises(KeyboardInterrupt):
        repair(queue)
    testing.drain(queue)
    for job in queue.jobs(state="waiting"):
        assert reason_of(callboard.Client(), queue.store.job(job.id)).code == "fork"
    repair(queue)
    send(queue, asleep, "wait")
    repair(queue)
    assert (LOG.count("a"), LOG.count("b"), len(queue.jobs())) == (4, 8, 6)


def test_a_new_label_repairs_the_fork_and_not_its_original(queue):
    ran(queue, "b")
    for label in ("", "second", "", "second"):
        repair(queue, label=label)
    assert LOG == ["b"] * 3


def test_repeated_cancel_spares_the_compensations_of_the_first(queue):
    job_id, _ = ran(queue, "undo wait", tenant="acme"), ran(queue, "wait")
    assert list(queue.cancel_all(tenant="acme").done) == [job_id]
    testing.drain(queue)
    report = queue.cancel_all(tenant="acme")
    assert (report.done, len(report.skipped)) == ({}, 2)
