"""Process state that a job leaves behind does not reach the next job."""

from __future__ import annotations

from pathlib import Path

import pytest
from executor_kit import lasting_hosts
from kit import eventually

from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind

APP = str(Path(__file__).with_name("leftover_state_app.py"))
hosts = lasting_hosts(app=(APP,))
EVERYWHERE = ["folder", "umask", "variables", "timeouts", "alarm", "language"]


def result(rig, job):
    end = rig.run(job)
    assert end.error is None, end.error.traceback
    return None if end.result is None else decode_result(end.result)


@pytest.mark.ci
@pytest.mark.parametrize("job", [*EVERYWHERE, "output", "handlers"])
def test_the_next_job_of_a_process_finds_all_as_it_was(hosts, job):
    with hosts.running("process", 1) as rig:
        before, worker_pid = result(rig, "snapshot"), result(rig, "pid")
        result(rig, job)
        assert result(rig, "snapshot") == before
        assert result(rig, "pid") == worker_pid


@pytest.mark.parametrize("kind", ["thread", "asyncio"])
def test_next_job_of_a_thread_starts_clean_too(hosts, kind):
    with hosts.running(kind, 1) as rig:
        before = result(rig, "snapshot")
        for job in EVERYWHERE:
            result(rig, job)
            assert result(rig, "snapshot") == before, job


def test_a_folder_that_a_job_adds_to_the_path_comes_last(hosts):
    with hosts.running("process", 1) as rig:
        before = result(rig, "snapshot")["path"]
        result(rig, "path")
        assert result(rig, "snapshot")["path"] == [*before, "/nowhere"]


def test_a_seed_is_the_jobs_own(hosts):
    with hosts.running("process", 1) as rig:
        drawn = set()
        for _ in range(2):
            result(rig, "seed")
            drawn.add(result(rig, "draw"))
        assert len(drawn) == 2


@pytest.mark.parametrize("job", ["nicer", "fewer_files", "takes_output_apart"])
def test_a_process_that_can_not_be_restored_is_replaced(hosts, job):
    with hosts.running("process", 1) as rig:
        worker_pid = result(rig, "pid")
        tokens = rig.submit(*map(rig.job, [job, "pid", "pid"]))
        first, *others = [rig.end(token) for token in tokens]
        assert first.kind == EndKind.COMPLETED
        assert {decode_result(end.result) for end in others} != {worker_pid}
        assert len({decode_result(end.result) for end in others}) == 1
        assert [event.token for event in rig.recorder.of("job.left_behind")] == tokens[:1]


@pytest.mark.parametrize("kind", ["thread", "asyncio"])
@pytest.mark.parametrize("job", ["nicer", "awaits_nicer"])
def test_shared_process_is_replaced_once_its_jobs_have_ended(hosts, kind, job):
    with hosts.running(kind, 2) as rig:
        worker_pid = result(rig, "pid")
        token = rig.start(job)
        assert rig.end(token).kind == EndKind.COMPLETED
        (event,) = rig.recorder.of("job.left_behind")
        assert (event.token, event.fields) == (token, {"left": "what os.nice changed"})
        eventually(lambda: result(rig, "pid") != worker_pid, 30, "another process")


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["process", "thread", "asyncio"])
def test_a_loop_that_a_job_closed_or_stopped_is_replaced(hosts, kind):
    jobs = ["awaits", "runs", "awaits", "runs_in_its_thread", "runs_in_its_thread", "awaits", "runs"]
    with hosts.running(kind, 1) as rig:
        assert [result(rig, job) for job in jobs] == ["awaited"] * len(jobs)
        rig.run("stops_its_loop")
        assert result(rig, "awaits") == "awaited"
