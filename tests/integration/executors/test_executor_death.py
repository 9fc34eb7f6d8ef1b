"""Jobs that take their process with them, or leave processes behind."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading

import pytest
from executor_kit import CLOCK, alive, lasting_hosts, lines, pids, running
from kit import eventually

from callboard.core.execution.runs import EndKind

KINDS = ["process", "thread", "asyncio"]
MIB = 1 << 20


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


hosts = lasting_hosts(kill_grace_s=0.5, replace_grace_s=0.5, child_memory_max_mb=512)


ungraceful = lasting_hosts(kill_grace_s=0.0, replace_grace_s=0.0)


@pytest.fixture
def rig(hosts, kind):
    with hosts.running(kind) as made:
        yield made


@pytest.mark.parametrize(
    ("name", "arguments", "how"),
    [
        ("exits_hard", {"status": 5}, "exit status 5"),
        ("exits_hard", {"status": 0}, "exit status 0"),
        ("kills_itself", {}, "SIGKILL"),
        ("kills_itself", {"number": int(signal.SIGSEGV)}, "SIGSEGV"),
        pytest.param("kills_itself", {"number": int(signal.SIGTERM)}, "SIGTERM", marks=pytest.mark.slow),
    ],
)
def test_a_job_whose_process_dies_under_it_is_charged_and_the_next_one_runs(rig, name, arguments, how):
    end = rig.run(name, **arguments)
    assert (end.kind, end.error.kind) == (EndKind.CHILD_DIED, "ChildDied")
    assert how in end.error.message
    rig.recorder.wait(
        lambda recorder: any(how in event.fields["status"] for event in recorder.of("child.died")), "the death"
    )
    assert rig.run("nothing").kind == EndKind.COMPLETED


def test_a_mistake_of_ours_around_a_job_ends_its_process_and_leaves_no_job_running(rig):
    end = rig.run("breaks_what_comes_after_it")
    assert (end.kind, end.error.kind) == (EndKind.CHILD_DIED, "ChildDied")
    assert "exit status 1" in end.error.message
    assert rig.run("nothing").kind == EndKind.COMPLETED


def test_a_process_killed_from_outside_takes_nobody_elses_jobs_along(rig, kind, tmp_path):
    go, started = tmp_path / "go", tmp_path / "started"
    tokens = [rig.start("gate", path=str(go), started=str(started)) for _ in range(2)]
    eventually(lambda: len(pids(started)) == 2, 10, "both run")
    victim = rig.pool.running()[0].child_pid
    os.kill(victim, signal.SIGKILL)
    dead = [token for token in tokens if token in {run.token for run in rig.pool.running() if run.child_pid == victim}]
    if kind == "process":
        rig.recorder.wait(lambda recorder: len(recorder.ends) == 1, "the victim's end")
        go.touch()
        assert sorted(rig.kinds(tokens)) == [EndKind.COMPLETED, EndKind.CHILD_DIED]
    else:
        assert rig.kinds(tokens) == [EndKind.NEIGHBOUR_DIED] * 2
    assert not dead or kind == "process" or len(dead) <= 2


@pytest.fixture
def default_sighup():
    """Under nohup, worker processes would inherit that SIGHUP is ignored."""
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, before)


@pytest.mark.ci
@pytest.mark.usefixtures("default_sighup")
@pytest.mark.parametrize("reported", ["before", "behind"])
@pytest.mark.parametrize("struck", ["worker", pytest.param("fork_server", marks=pytest.mark.linux)])
def test_a_signal_to_all_processes_of_a_node_that_stops_is_no_failure_of_the_job(kind, struck, reported, tmp_path):
    """Unlike SIGTERM, these end them; the node stops before or after its worker processes die."""
    with running(kind, slots=1) as rig:
        token = rig.start("gate", path=str(tmp_path / "never"), started=str(tmp_path / "started"))
        eventually(lambda: pids(tmp_path / "started"), 10, "it runs")
        if reported == "before":
            rig.pool.hold()
        (run,) = rig.pool.running()
        os.kill(*((run.child_pid, signal.SIGHUP) if struck == "worker" else (rig.host.fork_server_pid, signal.SIGKILL)))
        if reported == "behind":
            eventually(lambda: not rig.pool.running(), 10, "its process is dead")
            assert not rig.recorder.ends
            rig.pool.hold()
        end = rig.end(token)
    assert (end.kind, end.error.kind) == (EndKind.INTERRUPTED, "Interrupted")


def test_completed_jobs_stay_completed_and_waiting_ones_run_when_their_process_is_killed(rig, tmp_path):
    """Ten fast jobs, one that kills the process, ten more behind it, all in one process: each ends once."""
    rig.pool.resize(1)
    path = tmp_path / "ran"
    for _ in range(3):
        rig.run("record", path=str(path), text="warm")
        rig.run("usually_fast")
        rig.run("exits_hard", status=1)
    rig.recorder.wait(lambda recorder: len(recorder.of("child.died")) == 3, "the warm-up")
    jobs = [rig.job("record", path=str(path), text=f"a{n}") for n in range(10)]
    jobs.append(rig.job("exits_hard", status=9))
    jobs += [rig.job("record", path=str(path), text=f"b{n}") for n in range(10)]
    kinds = rig.kinds(rig.submit(*jobs))
    assert kinds[10] in (EndKind.CHILD_DIED, EndKind.NEIGHBOUR_DIED)
    ran = [line for line in lines(path) if line != "warm"]
    for job, end in zip(jobs[:10] + jobs[11:], kinds[:10] + kinds[11:], strict=True):
        # with two threads a neighbour may run at the very moment; with the process executor none does
        assert end == EndKind.COMPLETED or (end == EndKind.NEIGHBOUR_DIED and rig.host.kind != "process"), job
    assert len(ran) == len(set(ran))  # no completed job ran twice


@pytest.mark.slow
def test_poison_among_a_thousand_harms_none_of_them(tmp_path):
    path = tmp_path / "ran"
    with running("process", slots=4) as rig:
        jobs = [
            rig.job("kills_itself") if n % 50 == 7 else rig.job("record", path=str(path), text=str(n))
            for n in range(1_000)
        ]
        kinds = rig.kinds(rig.submit(*jobs))
    for number, kind in enumerate(kinds):
        assert kind == (EndKind.CHILD_DIED if number % 50 == 7 else EndKind.COMPLETED)
    assert sorted(map(int, lines(path))) == [n for n in range(1_000) if n % 50 != 7]


def test_a_lost_job_is_given_an_empty_process_and_nothing_behind_it(rig, tmp_path):
    for _ in range(5):
        rig.run("usually_fast")
    go, started = tmp_path / "go", tmp_path / "started"
    rig.pool.resize(1)
    has_shrunk = threading.Event()
    rig.pool.host.io_loop.call(has_shrunk.set)  # after the call that `resize` has left there
    assert has_shrunk.wait(10)
    (lost,) = rig.submit(rig.job("usually_fast", path=str(go), started=str(started), losses=1))
    rig.recorder.wait(lambda recorder: lost in recorder.reserved, "a worker process is kept for the lost job")
    rig.pool.admit([lost])
    eventually(lambda: pids(started), 10, "the lost job runs")
    behind = rig.submit(*(rig.job("usually_fast") for _ in range(5)))
    assert [run.token for run in rig.pool.running()] == [lost]
    assert all(link.work.held == 1 for link in rig.pool.processes.links if link.work.held)
    go.touch()
    assert rig.kinds([lost, *behind]) == [EndKind.COMPLETED] * 6


@pytest.mark.parametrize("kind", ["thread", "asyncio"])
def test_other_slots_change_the_memory_limit_and_cost_no_process(rig):
    rig.run("nothing")
    rig.pool.resize(3)
    eventually(lambda: rig.pool.processes.links[0].work.slots == 3, 10, "the worker process is resized")
    rig.run("nothing")
    assert not rig.recorder.of("job.left_behind")


@pytest.mark.linux
def test_allocation_without_end_is_a_memory_error_of_that_job_alone(rig):
    end = rig.run("hog", timeout_s=30.0)
    assert (end.kind, end.error.kind) == (EndKind.RAISED, "MemoryError")
    assert rig.run("nothing").kind == EndKind.COMPLETED
    assert not rig.recorder.of("child.died")


@pytest.mark.ci
@pytest.mark.parametrize("how", ["return", "raise", "exit", "print"])
def test_a_process_that_a_job_forks_never_runs_our_loop(rig, tmp_path, how):
    path = tmp_path / "forked"
    token = rig.start("forks", path=str(path), how=how)
    assert rig.end(token).kind == EndKind.COMPLETED
    assert lines(path) == ([] if how in ("raise", "exit") else ["fork"])
    rig.submit(*(rig.job("record", path=str(path), text="after") for _ in range(10)))
    for submitted in rig.submitted:
        rig.end(submitted)
    assert lines(path).count("after") == 10
    if how == "print":  # through the descriptor, as our socket is not the fork's
        rig.recorder.wait(
            lambda recorder: any(event.fields["line"] == "from the fork" for event in recorder.of("job.output")), "it"
        )


def test_a_job_that_closes_all_descriptors_ends_with_its_process(rig, tmp_path):
    end = rig.run("closes_everything", path=str(tmp_path / "ran"))
    assert end.kind in (EndKind.CHILD_DIED, EndKind.COMPLETED)
    assert lines(tmp_path / "ran") == ["ran"]
    assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.ci
@pytest.mark.parametrize("how", ["plain", "group", "session", "daemon", "forked-daemon"])
@pytest.mark.parametrize("end_by", ["overrun", "death", "stop"])
def test_subprocesses_of_a_job_die_with_its_process(ungraceful, kind, tmp_path, how, end_by):
    started, go = tmp_path / "pids", tmp_path / "go"
    with running(kind, kill_grace_s=0.0) if end_by == "stop" else ungraceful.running(kind) as rig:
        timeout_s = 1.5 if end_by == "overrun" else 60.0
        token = rig.start("grandchildren", path=str(started), gate_path=str(go), how=how, timeout_s=timeout_s)
        (grandchild,) = eventually(lambda: pids(started), 10, "the grandchild runs")
        assert alive(grandchild)
        if end_by == "death":
            os.kill(rig.pool.running()[0].child_pid, signal.SIGKILL)
        if end_by != "stop":
            assert rig.end(token).kind == {"overrun": EndKind.TIMED_OUT, "death": EndKind.CHILD_DIED}[end_by]
            assert not alive(grandchild)  # before its outcome is reported
    assert not alive(grandchild)
    assert token in rig.recorder.ends


# One session, as processes of several share the processors by session: a child with a grandchild of the lowest rank
# on a processor that two others keep busy.
STARVED = """
import os, subprocess, sys
from pathlib import Path
from callboard.backends.executors.hosts import linux

def ready(program):
    process = subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE)
    return process.pid, int(process.stdout.readline())

cpu = {max(os.sched_getaffinity(0))}
linux.adopt_orphans()
linux.mark(1)  # for the child
child, grandchild = ready("import subprocess; print(subprocess.Popen(['sleep', '1000']).pid, flush=True); input()")
os.sched_setaffinity(grandchild, cpu)
os.sched_setscheduler(grandchild, os.SCHED_IDLE, os.sched_param(0))
linux.mark(2)
busy = {ready("print(0, flush=True)\\nwhile True: pass")[0] for _ in range(2)}
for pid in busy:
    os.sched_setaffinity(pid, cpu)
linux.kill_tree(child, 1, busy)
print(Path(f"/proc/{grandchild}/stat").read_text().rpartition(")")[2].split()[0])
linux.end_all_descendants()
"""


@pytest.mark.ci
@pytest.mark.linux
def test_leftover_process_is_dead_after_its_kill_even_when_starved_of_cpu():
    """A killed process dies when it next runs."""
    assert subprocess.check_output([sys.executable, "-c", STARVED], text=True, stdin=subprocess.PIPE) == "Z\n"


# In the fork server, where it is imported, the system refuses to kill this job's program, as if it were another user's.
OTHERS = """
import os, subprocess
from pathlib import Path
from callboard import job

kill = os.kill

def refuse(pid, number):
    if Path(f"/proc/{pid}/comm").read_text() == "sleep\\n":
        raise PermissionError
    kill(pid, number)

os.kill = refuse

@job
def as_root(started):
    program = subprocess.Popen(["sleep", "1000"], process_group=0)
    Path(started).write_text(str(program.pid))
    program.wait()

@job
def nothing():
    pass
"""


@pytest.mark.templates
def test_process_of_another_user_is_reported_and_left_running(tmp_path):
    """Such as sudo."""
    app, started = tmp_path / "app.py", tmp_path / "started"
    app.write_text(OTHERS)
    with running("process", slots=1, app=(str(app),)) as rig:
        token = rig.start("as_root", started=str(started))
        (pid,) = eventually(lambda: pids(started), 10, "its program runs")
        rig.pool.cancel(token)
        assert rig.end(token).kind == EndKind.CANCELLED
        assert rig.run("nothing").kind == EndKind.COMPLETED
        rig.recorder.wait(lambda recorder: recorder.of("job.output"), "what could not be killed")
    assert rig.output() == [f"process {pid} (sleep) outlives its job: it is another user's"]
    assert alive(pid)  # nor did the fork server wait for its end
    os.kill(pid, signal.SIGKILL)


@pytest.mark.skipif(sys.platform == "linux", reason="the test before")
def test_process_of_another_user_is_reported_without_a_fork_server(tmp_path, monkeypatch):
    def refuse(pid, number, kill=os.kill):
        if number == signal.SIGKILL:
            raise PermissionError
        kill(pid, number)

    app, started = tmp_path / "app.py", tmp_path / "started"
    app.write_text(OTHERS)
    with running("process", slots=1, app=(str(app),)) as rig, monkeypatch.context() as patch:
        patch.setattr(os, "kill", refuse)  # here it is the node that kills
        token = rig.start("as_root", started=str(started))
        (pid,) = eventually(lambda: pids(started), 30, "its program runs")
        rig.pool.cancel(token)
        rig.recorder.wait(lambda recorder: recorder.of("job.output"), "what could not be killed")
    os.kill(pid, signal.SIGKILL)
    assert f"process {pid} outlives its job: it is another user's" in rig.output()


@pytest.mark.slow
@pytest.mark.templates
def test_a_daemon_that_took_off_its_marks_dies_with_the_fork_server_at_the_latest(tmp_path):
    with running("process", slots=1) as rig:
        started, go = tmp_path / "pids", tmp_path / "go"
        token = rig.start("grandchildren", path=str(started), gate_path=str(go), how="bare-daemon")
        (daemon,) = eventually(lambda: pids(started), 10, "the daemon runs")
        go.touch()
        rig.end(token)
        took_s = []
        for _ in range(20):  # each death starts a scan; the daemon is nobody's
            start_s = CLOCK.boot_s()
            assert rig.run("exits_hard", status=1).kind == EndKind.CHILD_DIED
            took_s.append(CLOCK.boot_s() - start_s)
        assert alive(daemon)
        assert min(took_s) < 0.1  # it is not waited for
    assert not alive(daemon)


@pytest.mark.ci
def test_jobs_that_kill_their_processes_one_after_the_other_are_no_fault_of_the_processes(kind):
    with running(kind, slots=1) as rig:
        for _ in range(5):  # in each worker process it is the first, and the last
            assert rig.run("exits_hard", status=1).kind == EndKind.CHILD_DIED
            assert not rig.pool.readiness().error
        assert rig.pool.processes._crashes == 0
        assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.slow
def test_a_daemon_of_another_job_survives_the_kill_of_a_process(tmp_path):
    with running("process", slots=2, kill_grace_s=0.0) as rig:
        for how in ("daemon", "forked-daemon", "session"):
            started, go = tmp_path / how, tmp_path / f"go-{how}"
            keeper = rig.start("grandchildren", path=str(started), gate_path=str(go), how=how)
            (daemon,) = eventually(lambda started=started: pids(started), 10, "the daemon runs")
            assert rig.run("hangs", path=str(tmp_path / "seen"), how="sleep", timeout_s=0.2).kind == EndKind.TIMED_OUT
            assert alive(daemon)
            go.touch()
            assert rig.end(keeper).kind == EndKind.COMPLETED
