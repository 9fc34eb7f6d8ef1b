"""A fork server whose only worker process is healthy frees its memory, and nothing else changes."""

from __future__ import annotations

import os
import select
import signal
import sys
import threading
from pathlib import Path

import commandhost
import pytest
from executor_kit import CLOCK, alive, pids, running
from kit import eventually

from callboard.backends.executors.hosts import fork_host
from callboard.backends.executors.hosts.guard import SHELL
from callboard.core.execution.runs import EndKind


@pytest.fixture(params=["thread", "asyncio"])
def kind(request, monkeypatch):
    monkeypatch.setattr(fork_host, "UNLOAD_AFTER_S", (0.0, 0.0))
    return request.param


def program(pid):
    return Path(f"/proc/{pid}/cmdline").read_text()


def guards(rig):
    """Return whether the fork server has become a guard."""
    return "guard.py" in program(rig.host.fork_server_pid)


def rests(rig):
    eventually(lambda: guards(rig), 30, "the fork server is unloaded")
    return rig.host.fork_server_pid


@pytest.mark.ci
def test_unloaded_fork_server_is_small_and_its_process_continues(kind):
    with running(kind) as rig:
        worker_pid = eventually(lambda: rig.recorder.of("child.started"), 30, "its worker process")[0].pid
        size = Path(f"/proc/{rests(rig)}/statm")
        eventually(lambda: int(size.read_text().split()[1]) * 4096 < 10 << 20, 10, "10 MiB at most")
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert alive(worker_pid)
        assert not rig.recorder.of("template.died")


@pytest.mark.slow
def test_a_process_that_dies_is_replaced_by_another_fork_server_s_and_leaves_nothing(kind, tmp_path):
    with running(kind) as rig:
        first = rests(rig)
        rig.start("grandchildren", path=str(tmp_path / "pids"), gate_path=str(tmp_path / "never"), how="daemon")
        (grandchild,) = eventually(lambda: pids(tmp_path / "pids"), 30, "the daemon of a job")
        assert rig.run("exits_hard", status=3).kind == EndKind.NEIGHBOUR_DIED
        assert not alive(grandchild)
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert [event.fields for event in rig.recorder.of("child.died")] == [{"status": "ended with exit status 3"}]
        assert not rig.recorder.of("template.died")
        assert rests(rig) != first


@pytest.mark.slow
def test_a_job_that_runs_too_long_is_stopped_while_the_next_process_serves(kind, tmp_path):
    with running(kind, slots=1, kill_grace_s=0.1, replace_grace_s=0.1) as rig:
        rests(rig)
        token = rig.start("hangs", path=str(tmp_path / "seen"), how="stubborn", timeout_s=0.2)
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert rig.end(token).kind == EndKind.TIMED_OUT


@pytest.mark.slow
def test_a_job_that_reaches_its_limit_has_the_next_fork_server_made_ready(kind, tmp_path):
    with running(kind, slots=1, kill_grace_s=1e6) as rig:
        rests(rig)
        rig.start("hangs", path=str(tmp_path / "seen"), how="stubborn", timeout_s=0.2)
        rig.recorder.wait(lambda recorder: len(recorder.of("template.started")) == 2, "another fork server")
        assert len(rig.recorder.of("child.started")) == 1


@pytest.mark.slow
@pytest.mark.skipif(not Path(SHELL).exists(), reason=f"there is no {SHELL}")
def test_a_guard_that_is_asleep_wakes_to_reap_what_jobs_leave_behind(kind, tmp_path, monkeypatch):
    monkeypatch.setattr(fork_host, "_ORPHANS_POLL_S", 0.01)
    with running(kind) as rig:
        guard = rests(rig)
        assert program(guard).startswith(SHELL)
        rig.start("grandchildren", path=str(tmp_path / "pids"), gate_path=str(tmp_path / "never"), how="daemon")
        (daemon,) = eventually(lambda: pids(tmp_path / "pids"), 30, "the daemon of a job")
        eventually(lambda: program(guard).startswith(sys.executable), 30, "it is Python again")
        os.kill(daemon, signal.SIGKILL)
        eventually(lambda: not Path(f"/proc/{daemon}").exists(), 30, "it has reaped the daemon")
        assert rig.run("exits_hard", status=3).kind == EndKind.NEIGHBOUR_DIED
        assert [event.fields for event in rig.recorder.of("child.died")] == [{"status": "ended with exit status 3"}]


def test_a_guard_leaves_sigterm_to_the_node(kind):
    with running(kind) as rig:
        os.kill(rests(rig), signal.SIGTERM)
        assert "exit status 3" in rig.run("exits_hard", status=3).error.message
        assert not rig.recorder.of("template.died")


@pytest.mark.ci
def test_a_guard_that_is_killed_takes_its_process_along_and_both_are_replaced(kind):
    with running(kind) as rig:
        worker_pid = eventually(lambda: rig.recorder.of("child.started"), 30, "its worker process")[0].pid
        os.kill(rests(rig), signal.SIGKILL)
        rig.recorder.wait(lambda recorder: recorder.of("template.died"), "its end")
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert not alive(worker_pid)


@pytest.mark.ci
def test_a_guard_and_its_process_that_are_found_dead_together_are_replaced(kind, monkeypatch):
    monkeypatch.setattr(fork_host, "UNLOAD_AFTER_S", (0.0, 1e6))  # a second guard would notice the dead process, too
    with running(kind) as rig:
        guard, busy, dead = rests(rig), threading.Event(), threading.Event()
        (link,) = rig.pool.processes.links
        rig.host.io_loop.call(lambda: (busy.set(), dead.wait(30)))
        assert busy.wait(30)
        os.kill(guard, signal.SIGKILL)
        assert select.select([link.pidfd], [], [], 30)[0], "the worker process dies with its guard"
        dead.set()
        rig.recorder.wait(lambda recorder: recorder.of("child.died"), "the worker process's end")
        assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.ci
def test_a_host_stops_at_once_while_its_fork_server_is_unloaded(kind):
    with running(kind) as rig:
        resting = rests(rig)
        start_s = CLOCK.boot_s()
    assert CLOCK.boot_s() - start_s < 8
    assert not Path(f"/proc/{resting}").exists()


@pytest.mark.ci
@pytest.mark.parametrize("how", ["plain", "session", "daemon", "forked-daemon"])
def test_a_node_that_is_killed_while_its_fork_server_is_unloaded_leaves_no_process(kind, how, tmp_path):
    started = tmp_path / "pids"
    command = kind, str(started), str(tmp_path / "never"), how, "rests"
    with (tmp_path / "told").open("w") as recorder:
        node = commandhost.start(
            "executor_host_program", command, tmp_path, dict(os.environ), out=recorder, err=recorder
        )
    try:
        (grandchild,) = eventually(lambda: pids(started), 30, "the grandchild runs")
        (guard,) = eventually(lambda: pids(f"{started}.host"), 30, "the host has named its fork server")
        eventually(lambda: "guard.py" in program(guard), 30, "that rests")
        everyone = {guard, grandchild, *pids(f"/proc/{guard}/task/{guard}/children")}
    finally:
        node.kill()
        node.wait(30)
        node.stdin.close()
    assert len(everyone) >= 3
    eventually(lambda: not any(map(alive, everyone)), 5, f"all are gone: {sorted(everyone)}")


@pytest.mark.ci
@pytest.mark.parametrize("why", ["a hook of the node", "a process of the import", "two pools", "processes"])
def test_a_fork_server_that_is_needed_is_not_unloaded(kind, why, tmp_path):
    """Its hook is to run once; what the import started is its own; and worker processes share its memory."""
    file = tmp_path / "app.py"
    file.write_text(
        "import callboard, executor_app, subprocess\n"
        + {
            "a hook of the node": "@callboard.on_node_start\ndef begin(): pass\n",
            "a process of the import": "subprocess.Popen(['sleep', '1000'])\n",
        }.get(why, "")
    )
    with running("process" if why == "processes" else kind, slots=1, app=(str(file),)) as rig:
        if why == "two pools":
            rig.host.executor("other", 1)
        rig.recorder.wait(lambda recorder: recorder.of("child.started"), "its worker process")
        ticks = []
        pool_tick = rig.pool.watch.tick
        rig.pool.watch.tick = lambda: (ticks.append(guards(rig)), pool_tick())
        eventually(lambda: len(ticks) >= 4, 30, "it could have rested")
        assert not any(ticks)


@pytest.mark.slow
def test_pool_goes_on_if_the_app_can_not_be_imported_for_a_lost_job(kind, tmp_path):
    (tmp_path / "app.py").write_text("import executor_app")
    with running(kind, app=(str(tmp_path / "app.py"),)) as rig:
        rests(rig)
        (tmp_path / "app.py").write_text("raise ImportError('a deploy is under way')")
        lost = rig.start("nothing", losses=1)
        rig.recorder.wait(lambda recorder: lost in recorder.reserved, "a slot for the lost job")
        rig.pool.admit([lost])
        assert rig.end(lost).kind == EndKind.COMPLETED
        rig.recorder.wait(lambda recorder: len(recorder.of("template.died")) > 1, "another failed import")
        assert rig.pool.readiness().ready == 2
