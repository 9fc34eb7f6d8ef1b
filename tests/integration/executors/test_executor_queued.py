"""A job that is queued in a worker process moves on when the jobs before it turn out to be slow."""

from __future__ import annotations

import pytest
from executor_kit import CLOCK, lasting_hosts, lines, pids
from kit import eventually

from callboard.core.execution.runs import EndKind

hosts = lasting_hosts(kill_grace_s=0.5, replace_grace_s=0.5)


@pytest.fixture
def rig(hosts):
    with hosts.running("process") as made:
        eventually(lambda: made.pool.readiness().ready == 2, 20, "both slots are ready")
        yield made


def start_blocked(rig, name, folder):
    """Start a job that runs until a file exists. Return its token, that file, and its worker process."""
    go, started = folder / f"go-{name}", folder / f"started-{name}"
    token = rig.start(name, path=str(go), started=str(started))
    (pid,) = eventually(lambda: pids(started), 20, f"{name} runs")
    return token, go, next(link for link in rig.pool.processes.links if link.pid == pid)


def test_job_behind_one_that_has_long_been_slow_moves_to_a_free_slot(rig, tmp_path):
    rig.pool.jobs.expectations.add("usually_fast", 1, 0.002)
    rig.pool.jobs.expectations.add("nothing", 100, 60.0)  # so slow on average that the pool does not poll for ends
    slow, _, link = start_blocked(rig, "usually_fast", tmp_path)
    eventually(lambda: link.polls.limit is not None, 20, "its next check is at its time limit")
    _, go, _ = start_blocked(rig, "gate", tmp_path)
    quick = rig.start("nothing")
    go.touch()
    assert rig.end(quick).kind is EndKind.COMPLETED
    assert slow not in rig.recorder.ends


def test_jobs_behind_many_that_are_a_little_slow_move_to_a_free_slot(rig, tmp_path):
    _, go, other = start_blocked(rig, "gate", tmp_path)
    rig.pool.jobs.expectations.add("record", 1, 0.000_01)
    path = tmp_path / "ran"
    rig.submit(*(rig.job("record", path=str(path), text="x", seconds=0.005) for _ in range(1_000)))
    go.touch()
    eventually(lambda: other.work.ended > 1 or len(lines(path)) == 1_000, 60, "they run")
    assert other.work.ended > 1


@pytest.mark.parametrize("kind", ["process", "thread", "asyncio"])
def test_recall_reaches_jobs_that_are_queued_in_a_process(hosts, kind, tmp_path):
    with hosts.running(kind, slots=1) as rig:
        rig.pool.jobs.expectations.add("usually_fast", 1, 0.000_01)
        rig.pool.watch._stalled = lambda *_: None  # else they would leave the process by themselves
        slow, go, _ = start_blocked(rig, "usually_fast", tmp_path)
        queued = rig.submit(*(rig.job("usually_fast") for _ in range(5)))
        rig.pool.recall()
        assert rig.kinds(queued) == [EndKind.NOT_STARTED] * 5
        go.touch()
        assert rig.end(slow).kind is EndKind.COMPLETED


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["process", "thread", "asyncio"])
def test_job_that_expires_while_it_waits_does_not_start(hosts, kind, tmp_path):
    with hosts.running(kind, slots=1) as rig:
        _, go, _ = start_blocked(rig, "gate", tmp_path)
        path, now_s = tmp_path / "ran", CLOCK.boot_s()
        tokens = rig.submit(
            rig.job("record", path=str(path), text="late")._replace(start_by_s=now_s + 0.001),
            rig.job("record", path=str(path), text="in time")._replace(start_by_s=now_s + 600),
        )
        eventually(lambda: CLOCK.boot_s() > now_s + 0.001, 5, "the first has expired")
        go.touch()
        assert rig.kinds(tokens) == [EndKind.NOT_STARTED, EndKind.COMPLETED]
        assert lines(path) == ["in time"]
