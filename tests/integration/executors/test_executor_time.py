"""Time limits: TimeLimitExceeded first, the process's death a grace period later; the others notice nothing."""

from __future__ import annotations

import os
import threading

import pytest
from executor_kit import CLOCK, DEADLINE_S, ODD_APP, alive, lasting_hosts, lines, pids, running
from kit import eventually

from callboard.backends.executors.hosts.io_loop import IoLoop
from callboard.backends.executors.shared_memory import RECEIVED
from callboard.backends.system import SOFT_SIGNAL
from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind

KINDS = ["process", "thread", "asyncio"]


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


# A neighbour's grace must outlast the start of a replacement process, however busy the machine is.
hosts = lasting_hosts(kill_grace_s=0.5, replace_grace_s=600.0)


@pytest.fixture
def rig(hosts, kind):
    with hosts.running(kind) as made:
        yield made


def test_a_plain_job_that_overruns_gets_the_limit_raised_in_it(rig, tmp_path):
    path = tmp_path / "seen"
    start_s = CLOCK.boot_s()
    end = rig.run("hangs", path=str(path), how="loops", timeout_s=0.2)
    assert end.kind == EndKind.TIMED_OUT
    assert end.error.kind == "Timeout"
    assert end.error.message == "the job ran longer than its timeout of 0.2 s"
    assert "in hangs" in end.error.traceback
    assert 0.2 <= end.duration_s < 0.7
    assert CLOCK.boot_s() - start_s < 5
    assert lines(path) == ["limit"]
    assert not rig.recorder.of("child.killed")


def test_each_job_of_a_process_gets_its_own_limit(hosts, kind, tmp_path):
    path = tmp_path / "seen"
    with hosts.running(kind, slots=1) as rig:
        for _ in range(2):
            rig.run("hangs", path=str(path), how="loops", timeout_s=0.2)
    assert lines(path) == ["limit", "limit"]


def test_an_async_job_that_overruns_is_cancelled(rig, tmp_path):
    path = tmp_path / "seen"
    end = rig.run("hangs_async", path=str(path), how="waits", timeout_s=0.2)
    assert (end.kind, end.error.kind) == (EndKind.TIMED_OUT, "Timeout")
    assert lines(path) == ["CancelledError"]
    assert not rig.recorder.of("child.killed")


@pytest.mark.parametrize("name", ["hangs", "hangs_async"])
def test_a_job_that_catches_its_timeout_and_returns_has_timed_out(rig, tmp_path, name):
    end = rig.run(name, path=str(tmp_path / "seen"), how="finishes", timeout_s=0.2)
    assert (end.kind, end.error.kind, end.permanent) == (EndKind.TIMED_OUT, "Timeout", False)
    assert "timeout of 0.2 s; it caught that and returned" in end.error.message
    assert len(lines(tmp_path / "seen")) == 1, "its handler has run"


@pytest.mark.parametrize("name", ["skips_errors", "skips_errors_strictly"])
def test_a_timeout_reaches_a_handler_of_any_exception(rig, tmp_path, name):
    assert rig.run(name, path=str(tmp_path / "seen"), timeout_s=0.2).kind == EndKind.TIMED_OUT
    assert lines(tmp_path / "seen") == ["TimeLimitExceeded"]


def test_a_job_that_watches_its_time_returns_a_partial_result(rig):
    first_s, last_s = decode_result(rig.run("works_until", left_s=59.8, timeout_s=60).result)
    assert 0 < last_s <= min(first_s, 59.8)
    assert first_s <= 60


@pytest.mark.parametrize("name", ["hangs", "hangs_async"])
def test_one_that_goes_on_is_killed_after_the_grace(rig, tmp_path, name):
    path = tmp_path / "seen"
    end = rig.run(name, path=str(path), how="stubborn", timeout_s=0.2)
    assert (end.kind, end.error.kind) == (EndKind.TIMED_OUT, "Timeout")
    assert "killed" in end.error.message
    assert end.duration_s >= 0.6
    assert len(lines(path)) == 1  # the limit came once
    killed = rig.recorder.of("child.killed")
    assert [event.fields["reason"] for event in killed] == ["overrun"]
    assert not alive(killed[0].pid)
    assert rig.run("nothing").kind == EndKind.COMPLETED


def test_a_job_that_sleeps_ends_at_its_limit_while_others_run(rig, tmp_path):
    path, go, started = tmp_path / "seen", tmp_path / "go", tmp_path / "started"
    other = rig.start("gate", path=str(go), started=str(started))
    eventually(lambda: pids(started), 10, "the other runs")
    end = rig.run("hangs", path=str(path), how="sleep", timeout_s=0.2)
    assert (end.kind, end.error.message) == (EndKind.TIMED_OUT, "the job ran longer than its timeout of 0.2 s")
    assert lines(path) == ["limit"]
    go.touch()
    assert rig.end(other).kind == EndKind.COMPLETED
    assert not rig.recorder.of("child.killed")


def test_a_job_that_blocks_its_thread_in_c_or_its_loop_is_killed_too(rig, tmp_path):
    name, how = ("hangs_async", "blocks") if rig.host.kind == "asyncio" else ("hangs", "reads")
    end = rig.run(name, path=str(tmp_path / "seen"), how=how, timeout_s=0.2)
    assert end.kind == EndKind.TIMED_OUT
    assert rig.run("nothing").kind == EndKind.COMPLETED


def test_the_others_notice_nothing_of_a_kill(rig, kind, tmp_path):
    go = tmp_path / "go"
    started = tmp_path / "started"
    other = rig.start("gate", path=str(go), started=str(started))
    eventually(lambda: pids(started), 10, "the other runs")
    bad = rig.start("hangs", path=str(tmp_path / "seen"), how="stubborn", timeout_s=0.2)
    if kind == "process":
        assert rig.end(bad).kind == EndKind.TIMED_OUT
        assert other not in rig.recorder.ends
    else:  # a replacement serves while the other job has its grace
        rig.recorder.wait(lambda recorder: len(recorder.of("child.started")) == 2, "a replacement")
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert {bad, other}.isdisjoint(rig.recorder.ends)
        (old,) = [link for link in rig.pool.processes.links if link.given_up]
        eventually(lambda: old.memory.words[RECEIVED], 10, "the old process acknowledges, or it would be killed")
    go.touch()
    assert rig.end(other).kind == EndKind.COMPLETED
    assert rig.end(bad).kind == EndKind.TIMED_OUT


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["thread", "asyncio"])
def test_after_their_grace_the_neighbours_of_an_overrun_go_back_uncharged(kind, tmp_path):
    with running(kind, slots=3, kill_grace_s=0.2, replace_grace_s=0.5) as rig:
        started = tmp_path / "started"
        others = [rig.start("gate", path=str(tmp_path / "never"), started=str(started)) for _ in range(2)]
        eventually(lambda: len(pids(started)) == 2, 10, "the others run")
        bad = rig.start("hangs", path=str(tmp_path / "seen"), how="stubborn", timeout_s=0.2)
        assert rig.end(bad).kind == EndKind.TIMED_OUT
        assert rig.kinds(others) == [EndKind.DISPLACED] * 2
        assert rig.recorder.ends[others[0]].error.kind == "ChildDied"


@pytest.mark.ci
@pytest.mark.parametrize(("kind", "name"), [("thread", "stands_still"), ("asyncio", "stands_still")])
def test_neighbours_that_can_not_go_on_are_not_kept_waiting_for_their_grace(kind, name, tmp_path):
    with running(kind, slots=2, app=(ODD_APP,), kill_grace_s=0.2, replace_grace_s=600.0) as rig:
        started = tmp_path / "started"
        other = rig.start("gate_async", path=str(tmp_path / "never"), started=str(started))
        eventually(lambda: pids(started), 10, "the other runs")
        bad = rig.start(name, timeout_s=0.2)
        assert rig.end(bad).kind == EndKind.TIMED_OUT
        assert rig.end(other).kind == EndKind.DISPLACED


@pytest.mark.slow
@pytest.mark.parametrize(("name", "how"), [("stands_still_async", {}), ("hangs_async", {"how": "blocks"})])
def test_a_job_that_blocks_the_loop_of_others_ends_and_they_go_on(name, how, tmp_path):
    with running("asyncio", slots=4, app=(ODD_APP,), kill_grace_s=0.2, replace_grace_s=600.0) as rig:
        started, go = tmp_path / "started", tmp_path / "go"
        other = rig.start("gate_async", path=str(go), started=str(started))
        catching = rig.start("hangs_async", path=str(tmp_path / "caught"), how="finishes", timeout_s=1.0)
        hurried = rig.start("gate_async", path=str(go), started=str(started), timeout_s=1.0)
        eventually(lambda: len(pids(started)) == 2, 10, "the others run")
        if how:
            how["path"] = str(tmp_path / "seen")
        bad = rig.start(name, timeout_s=60.0, **how)
        end = rig.end(bad)
        assert end.kind == EndKind.TIMED_OUT
        assert end.error.message == "the job blocked the event loop that it shares with others"
        assert rig.end(hurried).kind == EndKind.DISPLACED  # its time was another's
        assert rig.end(catching).kind == EndKind.DISPLACED
        go.touch()
        assert rig.end(other).kind == EndKind.COMPLETED
        assert not rig.recorder.of("child.killed")


@pytest.mark.ci
def test_a_limit_that_comes_late_strikes_no_other_job(rig):
    """Jobs end close to their limits, over and over; whoever had time enough must never be interrupted."""
    tokens = []
    for _ in range(60):
        tokens += rig.submit(rig.job("two_arguments", a=1, timeout_s=0.002), rig.job("nothing", timeout_s=60.0))
    ends = [rig.end(token) for token in tokens]
    assert {end.kind for end in ends[1::2]} == {EndKind.COMPLETED}
    assert {end.kind for end in ends[::2]} <= {EndKind.COMPLETED, EndKind.TIMED_OUT}


@pytest.mark.ci
def test_a_signal_that_means_no_job_that_runs_now_does_nothing(tmp_path):
    with running("process", slots=1) as rig:
        go, started = tmp_path / "go", tmp_path / "started"
        token = rig.start("gate", path=str(go), started=str(started))
        (worker_pid,) = eventually(lambda: pids(started), 10, "it runs")
        for _ in range(20):
            os.kill(worker_pid, SOFT_SIGNAL)
        go.touch()
        assert rig.end(token).kind == EndKind.COMPLETED


def test_the_pools_limit_holds_for_jobs_that_name_none_and_can_be_set(rig, tmp_path):
    rig.pool.set_timeout(0.2)
    end = rig.run("hangs", path=str(tmp_path / "seen"), how="loops")
    assert end.error.message == "the job ran longer than its timeout of 0.2 s"


def test_a_short_limit_after_a_long_one_is_kept(rig, tmp_path):
    rig.run("nothing", timeout_s=300.0)
    go = tmp_path / "go"
    go.touch()
    rig.run("gate", path=str(go), timeout_s=300.0)
    start_s = CLOCK.boot_s()
    assert rig.run("hangs", path=str(tmp_path / "seen"), how="loops", timeout_s=1.2).kind == EndKind.TIMED_OUT
    assert CLOCK.boot_s() - start_s < 10


def test_limits_of_jobs_that_have_ended_take_no_memory():
    """They would be due in a day, and each second brings some more."""
    io_loop, fired = IoLoop("test", CLOCK), threading.Event()
    io_loop.start()

    def plan():
        io_loop.later(CLOCK.boot_s() + 0.2, fired.set)
        for _ in range(10_000):
            io_loop.later(CLOCK.boot_s() + 86_400, fired.set).cancel()

    io_loop.call(plan)
    assert fired.wait(DEADLINE_S)
    io_loop.stop()
    assert len(io_loop._timers) < 1_000


def test_self_rescheduling_timer_does_not_starve_reads():
    io_loop, notified = IoLoop("test", CLOCK), threading.Event()
    io_loop.start()
    ours, theirs = os.pipe()

    def again():
        if not notified.is_set():
            io_loop.later(0.0, again)

    def begin():
        io_loop.watch(ours, notified.set)
        again()

    io_loop.call(begin)
    os.write(theirs, b"x")
    assert notified.wait(DEADLINE_S)
    io_loop.stop()
    for fd in (ours, theirs):
        os.close(fd)


def test_a_retry_after_that_hangs_is_stopped_as_part_of_its_job(rig):
    end = rig.run("Exponential", text="slow", timeout_s=0.2)
    assert end.kind == EndKind.TIMED_OUT


@pytest.mark.ci
@pytest.mark.parametrize("name", ["hangs", "hangs_async"])
def test_without_grace_a_job_is_killed_at_its_limit(kind, tmp_path, name):
    with running(kind, kill_grace_s=0.0, replace_grace_s=0.1) as rig:
        assert rig.run(name, path=str(tmp_path / "seen"), how="loops", timeout_s=0.2).kind == EndKind.TIMED_OUT
        assert lines(tmp_path / "seen") == []
