"""What a job leaves running goes on after it, and is not taken for the next job's."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from executor_kit import CLOCK, lasting_hosts, lines, running
from kit import eventually

from callboard.backends.executors.pools import watchdog
from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind

APP = str(Path(__file__).with_name("tasks_app.py"))
KINDS = ("process", "thread", "asyncio")
hosts = lasting_hosts(app=(APP,))


@pytest.fixture(params=KINDS)
def rig(hosts, request):
    with hosts.running(request.param, slots=1) as made:
        yield made


def test_a_task_goes_on_while_no_job_runs(rig, tmp_path):
    notes, go = tmp_path / "notes", tmp_path / "go"
    assert rig.run("leaves_task", path=str(notes), go=str(go)).kind is EndKind.COMPLETED
    assert rig.run("pid").kind is EndKind.COMPLETED
    go.touch()
    eventually(lambda: lines(notes) == ["sent"], 10, "the task has ended")


def test_a_timer_fires_while_no_job_runs(rig, tmp_path):
    rig.run("leaves_timer", path=str(tmp_path / "notes"))
    eventually(lambda: lines(tmp_path / "notes") == ["sent"], 10, "the timer has fired")


def test_a_backlog_of_plain_jobs_does_not_freeze_a_task(rig, tmp_path):
    notes = str(tmp_path / "notes")
    first = rig.job("leaves_task", path=notes, go=str(tmp_path), pause_s=0.05)
    *_, last = rig.submit(first, *(rig.job("has_note", path=notes) for _ in range(60)))
    assert decode_result(rig.end(last).result) is True


@pytest.mark.ci
@pytest.mark.parametrize("kind", KINDS)
def test_a_task_of_a_start_hook_goes_on_and_does_not_delay_a_stop(kind, tmp_path):
    notes = tmp_path / "notes"
    for is_due in (False, True):
        with running(kind, 1, app=(APP,), variables={"HOOK_NOTES": str(notes)}) as rig:
            rig.run("pid")
            if is_due:
                (tmp_path / "notes.go").touch()
                eventually(lambda: lines(notes) == ["sent"], 10, "the task has ended")
            rig.pool.stop(CLOCK.boot_s() + 30)
            assert not rig.recorder.of("child.tasks_cancelled")


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_tasks_get_time_before_the_stop_hooks_and_the_rest_is_cancelled(kind, tmp_path):
    notes, go = tmp_path / "notes", tmp_path / "go"
    with running(kind, 1, app=(APP,), variables={"STOP_NOTES": str(notes)}) as rig:
        rig.run("leaves_task", path=str(notes), go=str(go), pause_s=0.5)
        rig.run("leaves_task", path=str(notes), go=str(tmp_path / "never"))
        go.touch()
        rig.pool.stop(CLOCK.boot_s() + 30)
        assert lines(notes) == ["sent", "cancelled", "stop hook"]
        assert [event.fields for event in rig.recorder.of("child.tasks_cancelled")] == [{"tasks": 1, "names": "notify"}]
        assert not rig.recorder.of("child.killed")


@pytest.mark.slow
def test_a_process_whose_loop_a_task_blocks_is_replaced(rig, tmp_path, monkeypatch):
    before = rig.run("pid").result
    rig.run("leaves_blocking_task", path=str(tmp_path / "notes"))
    eventually(lambda: lines(tmp_path / "notes"), 10, "the task blocks")
    monkeypatch.setattr(watchdog, "_NO_RUN_MAX_S", 1.0)
    began_s = time.monotonic()
    end = rig.run("pid", timeout_s=5)
    assert time.monotonic() - began_s >= 5, "the task may be a warm-up, which gets as long as the job would"
    assert (end.kind, end.result != before) == (EndKind.COMPLETED, True)
    assert "a task blocks its event loop" in rig.recorder.of("child.killed")[0].fields["reason"]


def test_a_task_that_blocks_one_thread_leaves_the_others_their_jobs(hosts, tmp_path):
    with hosts.running("thread", slots=2) as rig:
        before = rig.run("pid").result
        rig.run("leaves_blocking_task", path=str(tmp_path / "notes"))
        eventually(lambda: lines(tmp_path / "notes"), 10, "the task blocks")
        assert [rig.run("pid").result for _ in range(3)] == [before] * 3


@pytest.mark.parametrize("how", ["thread", "program"])
def test_a_line_of_what_an_earlier_job_has_left_belongs_to_no_job(rig, tmp_path, how):
    go, done = tmp_path / "go", tmp_path / "done"
    rig.run("leaves_printer", go=str(go), how=how)
    second = rig.start("prints_and_waits", go=str(go), done=str(done))
    rig.recorder.wait(lambda _: "of the first" in rig.output(), "the first job's line")
    done.touch()
    rig.end(second)
    (event,) = [one for one in rig.recorder.of("job.output") if one.fields["line"] == "of the first"]
    assert (event.token, event.fields.get("of_job"), rig.output(second)) == (None, None, ["of the second"])
