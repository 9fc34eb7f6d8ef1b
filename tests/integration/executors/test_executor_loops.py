"""Whatever a job does to its thread's event loop, the next jobs don't notice."""

from __future__ import annotations

from pathlib import Path

import pytest
from executor_kit import running
from kit import eventually

from callboard.core.execution.result import decode_result

pytestmark = pytest.mark.ci

APP = str(Path(__file__).with_name("loops_app.py"))
KINDS = ("process", "thread", "asyncio")
AFTERWARDS = ["awaits", "runs", "awaits"]


def result(rig, job):
    end = rig.run(job)
    assert end.error is None, end.error.traceback
    return None if end.result is None else decode_result(end.result)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(
    "job", ["leaves_one_running", "sets_a_closed_one", "sets_a_policy", "stops_its_loop", "leaves_a_task_that_exits"]
)
def test_the_next_jobs_do_not_notice(kind, job):
    with running(kind, 1, app=(APP,)) as rig:
        for _ in range(2):
            result(rig, job)
            assert [result(rig, other) for other in AFTERWARDS] == ["awaited"] * 3


@pytest.mark.parametrize("kind", KINDS)
def test_a_process_in_which_a_loop_still_runs_is_replaced(kind):
    with running(kind, 1, app=(APP,)) as rig:
        before = result(rig, "pid")
        token = rig.start("leaves_one_running")
        assert rig.end(token).error is None
        # a plain end is seen in shared memory
        rig.recorder.wait(lambda recorder: recorder.of("job.left_behind"), "what it left")
        (event,) = rig.recorder.of("job.left_behind")
        assert (event.token, event.pid) == (token, before)
        assert "event loop" in event.fields["left"]
        eventually(lambda: result(rig, "pid") != before, 30, "another process")


@pytest.mark.parametrize("kind", KINDS)
def test_state_left_by_a_module_that_a_job_imports_first_is_undone(kind):
    with running(kind, 1, app=(APP,)) as rig:
        assert result(rig, "speaks") == "C.UTF-8"
        assert result(rig, "language") != "C.UTF-8"
