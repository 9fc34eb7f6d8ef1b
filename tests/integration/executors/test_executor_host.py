"""The fork server: importing the app, dying, and never leaving anything behind."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

import commandhost
import pytest
from executor_kit import APP, CLOCK, DEADLINE_S, alive, lines, pids, running
from kit import eventually, family
from pidfds import open_pidfd

from callboard.backends.executors.options import ExecutorOptions
from callboard.backends.executors.pools import processes
from callboard.core.errors import AppImportFailed, UnknownOption
from callboard.core.execution.runs import EndKind
from callboard.core.records import AssignedRange
from callboard.runtime.node import host_class

KINDS = ["process", "thread", "asyncio"]


def resources():
    """Return this process's threads and open files."""
    found = set(threading.enumerate())
    for path in list(Path("/proc/self/fd").iterdir()):
        with suppress(FileNotFoundError):
            found.add((path.name, str(path.readlink())))
    return found


def in_a_new_process(check):
    """Run a check of `resources`. In this process, threads of earlier tests open and close connections."""
    program = f"import sys; sys.path += {sys.path!r}; import {__name__}; {__name__}.{check.__name__}()"
    subprocess.run([sys.executable, "-c", program], check=True, timeout=100)


def host_of(*app, kind="process", **options):
    return host_class()(app, kind, ExecutorOptions(**options), CLOCK)


def import_error(*app, **options):
    host = host_of(*app, **options)
    with pytest.raises(AppImportFailed) as caught:
        host.start()
    host.stop()
    assert not host.fork_server_pid or not alive(host.fork_server_pid)
    return str(caught.value)


def script(folder, text, name="app.py"):
    file = folder / name
    file.write_text(text)
    return str(file)


@pytest.mark.ci
def test_the_specs_of_the_app_are_known_after_the_start():
    host = host_of(APP)
    try:
        specs = {spec.name: spec for spec in host.start()}
    finally:
        host.stop()
    assert specs["two_arguments"].fields == ("a", "b", "c")
    assert specs["two_arguments"].required == ("a",)
    assert specs["Failing"].has_failed_hook
    assert not specs["nothing"].has_failed_hook


@pytest.mark.ci
def test_the_app_may_be_modules_and_scripts(tmp_path, monkeypatch):
    package = tmp_path / "shop"
    package.mkdir()
    script(package, "", "__init__.py")
    script(package, "import callboard\n@callboard.job\ndef sell(): pass\n", "jobs.py")
    script(
        tmp_path,
        "import helper\nimport callboard\n@callboard.job\ndef buy(): return helper.X\n"
        "if __name__ == '__main__':\n    raise SystemExit('the guarded part ran')\n",
        "main.py",
    )
    script(tmp_path, "X = 1\n", "helper.py")
    monkeypatch.chdir(tmp_path)
    with running("process", app=("shop.jobs", "main.py")) as rig:
        assert rig.kinds([rig.start("sell"), rig.start("buy")]) == [EndKind.COMPLETED] * 2


@pytest.mark.ci
@pytest.mark.parametrize("how", ["async ", ""])
def test_an_async_job_finds_asyncio_imported_and_other_apps_do_not_pay_for_it(tmp_path, how):
    app = script(
        tmp_path,
        f"""
import sys, callboard
BEFORE = 'asyncio' in sys.modules
@callboard.job
{how}def waits(): pass
@callboard.job
def checks(): assert (BEFORE, 'asyncio' in sys.modules) == (False, {bool(how)})
""",
    )
    with running("process", app=(app,)) as rig:
        end = rig.run("checks")
        assert end.kind == EndKind.COMPLETED, end.error


@pytest.mark.ci
def test_an_app_that_is_not_there():
    assert "No module named 'no_such_app'" in import_error("no_such_app")
    assert "there is no file 'no/such.py'" in import_error("no/such.py")


@pytest.mark.ci
def test_an_app_that_raises_shows_the_last_lines_of_why(tmp_path):
    why = import_error(script(tmp_path, "def broken():\n    raise ValueError('the cause')\nbroken()\n"))
    assert "ValueError: the cause" in why
    assert "line 2, in broken" in why


@pytest.mark.ci
@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("import sys\nsys.exit('no licence')", "SystemExit: no licence"),
        ("def f(:", "SyntaxError"),
        ("print('last words', flush=True)\nimport os\nos._exit(3)", "last words"),
        ("import os, signal\nos.kill(os.getpid(), signal.SIGKILL)", "its process ended with status -9"),
        ("import callboard as c\n@c.job\ndef f(): pass\n@c.job(name='f')\ndef g(): pass", "two jobs are named 'f'"),
    ],
)
def test_an_app_whose_import_ends_the_process(tmp_path, text, why):
    assert why in import_error(script(tmp_path, text))


def test_an_import_that_never_ends(tmp_path):
    why = import_error(script(tmp_path, "import time\ntime.sleep(1000)"), start_timeout_s=0.5)
    assert "took longer than 0.5 s" in why


@pytest.mark.ci
def test_an_import_that_stops_for_no_signal_is_killed_with_what_it_started(tmp_path):
    path = tmp_path / "pids"
    file = script(
        tmp_path,
        "import executor_app, os, signal, subprocess, time\n"
        "signal.signal(signal.SIGTERM, lambda *_: None)\n"
        "process = subprocess.Popen(['sleep', '1000'])\n"
        f"executor_app.append_line({str(path)!r}, f'{{os.getpid()}}\\n{{process.pid}}')\n"
        "while True:\n    time.sleep(1)\n",
    )
    host = host_of(file)
    failed = []

    def start():
        try:
            host.start()
        except AppImportFailed as error:
            failed.append(error)

    starting = threading.Thread(target=start)
    starting.start()
    eventually(lambda: len(pids(path)) == 2, DEADLINE_S, "the import runs")
    start_s = CLOCK.boot_s()
    host.stop()
    assert CLOCK.boot_s() - start_s < 8
    starting.join(DEADLINE_S)
    assert failed
    eventually(lambda: not any(alive(pid) for pid in pids(path)), 5, "both are gone")


def test_an_unknown_kind_is_refused():
    with pytest.raises(UnknownOption, match="did you mean 'thread'"):
        host_of(APP, kind="threads")


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.templates
def test_an_import_that_leaves_threads_gets_processes_that_are_spawned(tmp_path, kind):
    file = script(
        tmp_path,
        "import threading, callboard, executor_app\n"
        "threading.Thread(target=threading.Event().wait, daemon=True).start()\n"
        "@callboard.job\ndef count(path):\n"
        "    executor_app.append_line(path, threading.active_count())\n",
    )
    with running(kind, slots=1, app=(file,)) as rig:
        assert rig.run("count", path=str(tmp_path / "threads")).kind == EndKind.COMPLETED
        assert rig.recorder.of("template.threads")[0].fields["threads"] == 2
        assert pids(tmp_path / "threads")[0] >= 2  # its own import started one too
        assert rig.run("exits_hard", status=1).kind == EndKind.CHILD_DIED
        assert rig.run("who", path=str(tmp_path / "who")).kind == EndKind.COMPLETED
        pid, session, stdin, _ = lines(tmp_path / "who")[0].split()
        assert (pid, stdin) == (session, "/dev/null")


@pytest.mark.slow
@pytest.mark.templates
def test_processes_started_at_import_die_with_the_spawned_process(tmp_path):
    started = tmp_path / "pids"
    file = script(
        tmp_path,
        "import subprocess, threading, executor_app\n"
        "threading.Thread(target=threading.Event().wait, daemon=True).start()\n"
        "daemon = subprocess.Popen(['sleep', '1000'], start_new_session=True)\n"
        f"executor_app.append_line({str(started)!r}, daemon.pid)\n",
    )
    with running("process", slots=1, app=(file,)) as rig:
        assert rig.run("exits_hard", status=0).kind == EndKind.CHILD_DIED
        of_server, of_worker = pids(started)[:2]
        assert alive(of_server)
        assert not alive(of_worker)


@pytest.mark.ci
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.templates
def test_processes_lead_a_session_read_nothing_and_inherit_nothing(tmp_path, kind):
    with running(kind, slots=3) as rig:
        for _ in range(2):
            rig.run("exits_hard", status=1)
        path = tmp_path / "fds"
        for _ in range(3):
            assert rig.run("descriptors", path=str(path)).kind == EndKind.COMPLETED
        rig.run("who", path=str(tmp_path / "who"))
        pid, session, stdin, name = lines(tmp_path / "who")[0].split()
        assert (pid, stdin, name) == (session, "/dev/null", "__callboard_main__")
        for line in lines(path):
            kinds = sorted(word.partition("=")[2].partition(":")[0] for word in line.split("|"))
            own = [target for target in kinds if target not in ("/dev/null", "pipe", f"/proc/{pid}/fd")]
            assert len(set(re.findall(r"pipe:\[\d+\]", line))) == 2  # stdout and stderr
            assert kinds.count("pipe") == (4 if kind == "process" else 2)  # and the copies that mark a job's output
            assert kinds.count("/dev/null") == 1
            sockets = own.count("socket")
            assert sockets == {"process": 1, "thread": 3, "asyncio": 5}[kind]  # a pair for signals, and the loop's
            assert own.count("/memfd") == 1  # its shared memory
            assert own.count("anon_inode") == {"process": 1, "thread": 2, "asyncio": 2}[kind]  # stop; waker, selector
            assert len(own) == sockets + 1 + own.count("anon_inode")


@pytest.mark.ci
def test_a_program_that_a_job_starts_inherits_nothing_either(tmp_path):
    file = script(
        tmp_path,
        "import callboard, subprocess\n@callboard.job\ndef list_fds(path):\n"
        "    command = ['sh', '-c', f'ls /proc/self/fd > {path}']\n"
        "    subprocess.run(command, check=True, close_fds=False)\n",
    )
    with running("process", slots=2, app=(file,)) as rig:
        rig.run("list_fds", path=str(tmp_path / "fds"))
    assert set(pids(tmp_path / "fds")) <= {0, 1, 2, 3}  # 3 is the listing itself


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.templates
def test_a_fork_server_that_dies_is_started_again_and_no_job_is_lost(kind, tmp_path):
    with running(kind, slots=2) as rig:
        go, started = tmp_path / "go", tmp_path / "started"
        tokens = [rig.start("gate", path=str(go), started=str(started)) for _ in range(2)]
        eventually(lambda: len(pids(started)) == 2, 10, "both run")
        waiting = rig.submit(*(rig.job("nothing") for _ in range(20)))
        worker_pids = {run.child_pid for run in rig.pool.running()}
        os.kill(rig.host.fork_server_pid, signal.SIGKILL)
        ended = EndKind.CHILD_DIED if kind == "process" else EndKind.NEIGHBOUR_DIED
        assert rig.kinds(tokens) == [ended] * 2
        assert not any(alive(pid) for pid in worker_pids)
        assert rig.kinds(waiting) == [EndKind.COMPLETED] * 20
        assert len(rig.recorder.of("template.died")) == 1
        assert len(rig.recorder.of("template.started")) == 2


@pytest.mark.slow
@pytest.mark.templates
def test_without_pidfds_the_death_of_a_fork_server_is_seen_too(tmp_path):
    old_kernel = "def none(pid):\n    raise OSError\nos.pidfd_open = none\n"
    app = script(tmp_path, f"import os, executor_app\n{old_kernel}")
    with running("process", slots=1, app=(app,)) as rig:
        token = rig.start("gate", path=str(tmp_path / "go"), started=str(tmp_path / "started"))
        (worker_pid,) = eventually(lambda: pids(tmp_path / "started"), 10, "it runs")
        assert rig.pool.processes.links[0].pidfd == -1
        os.kill(rig.host.fork_server_pid, signal.SIGKILL)
        assert rig.end(token).kind == EndKind.CHILD_DIED
        assert not alive(worker_pid)
        assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.slow
@pytest.mark.templates
def test_processes_that_are_being_forked_when_the_fork_server_dies_are_forked_by_the_next_one():
    with running("process", slots=1) as rig:
        rig.recorder.wait(lambda recorder: recorder.of("child.started"), "the first worker process")

        def grow_under_a_dead_fork_server():  # in the I/O thread, which has not seen the death
            os.kill(rig.host.fork_server_pid, signal.SIGKILL)
            os.waitid(os.P_PID, rig.host.fork_server_pid, os.WEXITED | os.WNOWAIT)
            rig.pool.processes.slots = 5
            rig.pool.processes.tend()

        rig.host.io_loop.call(grow_under_a_dead_fork_server)
        rig.recorder.wait(lambda recorder: len(recorder.of("child.started")) == 6, "five of the next fork server")


@pytest.mark.slow
@pytest.mark.templates
def test_processes_that_die_with_their_fork_server_are_replaced_as_soon_as_there_is_another(monkeypatch):
    """Their deaths do not count as failed starts, however many there were."""
    monkeypatch.setattr(processes, "_CRASH_BASE_S", 1e6)
    monkeypatch.setattr(processes, "_CRASH_MAX_S", 1e6)
    with running("process", slots=4) as rig:
        rig.recorder.wait(lambda recorder: len(recorder.of("child.started")) == 4, "its worker processes")
        os.kill(rig.host.fork_server_pid, signal.SIGKILL)
        rig.recorder.wait(lambda recorder: len(recorder.of("child.started")) == 8, "those of the next fork server")


@pytest.mark.slow
@pytest.mark.templates
def test_processes_are_forked_in_groups_so_that_no_answer_finds_its_socket_full():
    """Some 280 messages fill a socket in each direction."""
    with running("process", slots=1) as rig:
        rig.recorder.wait(lambda recorder: recorder.of("child.started"), "the first worker process")
        os.kill(rig.host.fork_server_pid, signal.SIGSTOP)
        asked = threading.Event()
        rig.pool.resize(400)
        rig.host.io_loop.call(asked.set)
        assert asked.wait(DEADLINE_S)
        assert len(rig.pool.processes.links) <= 101
        rig.pool.resize(2)
        os.kill(rig.host.fork_server_pid, signal.SIGCONT)
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert not rig.recorder.of("template.died")


@pytest.mark.slow
@pytest.mark.templates
def test_processes_are_killed_in_groups_too(tmp_path):
    with running("process", slots=300) as rig:
        rig.recorder.wait(lambda recorder: len(recorder.of("child.started")) == 300, "all worker processes")
        for _ in range(300):
            rig.start("hangs", path=str(tmp_path / "seen"), how="sleep")
        os.kill(rig.host.fork_server_pid, signal.SIGSTOP)
        asked = threading.Event()
        abandoning = threading.Thread(target=rig.pool.abandon)
        abandoning.start()
        eventually(
            lambda: all(link.killed_for for link in rig.pool.processes.links), DEADLINE_S, "all are to be killed"
        )
        rig.host.io_loop.call(asked.set)
        assert asked.wait(DEADLINE_S)
        os.kill(rig.host.fork_server_pid, signal.SIGCONT)
        abandoning.join(DEADLINE_S)
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert not rig.recorder.of("template.died")


@pytest.mark.ci
@pytest.mark.templates
def test_a_fork_server_that_cant_be_started_says_why_at_once_and_leaves_nothing_open():
    in_a_new_process(check_a_failed_start)


def check_a_failed_start():
    sys.executable = "/no/such/python"
    before = resources()
    assert "its process could not be started: FileNotFoundError: [Errno 2]" in import_error(APP, start_timeout_s=5.0)
    assert resources() == before, resources() ^ before


@pytest.mark.ci
@pytest.mark.templates
def test_a_fork_server_that_cant_be_started_again_is_tried_until_it_can(monkeypatch):
    with running("process", slots=1) as rig:
        with monkeypatch.context() as rebuilt:  # as a virtual environment may be under a running node
            rebuilt.setattr(sys, "executable", "/no/such/python")
            os.kill(rig.host.fork_server_pid, signal.SIGKILL)
            rig.recorder.wait(lambda recorder: len(recorder.of("template.died")) >= 3, "two starts that failed")
        assert (
            "could not be started: FileNotFoundError: [Errno 2]" in rig.recorder.of("template.died")[1].fields["reason"]
        )
        assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.slow
@pytest.mark.templates
def test_app_that_no_longer_imports_is_reported_with_the_reason(tmp_path):
    app = script(tmp_path, "import executor_app\n")
    with running("process", slots=1, app=(app,)) as rig:
        script(tmp_path, "import executor_app\nraise ValueError('the cause')\n")
        os.kill(rig.host.fork_server_pid, signal.SIGKILL)
        rig.recorder.wait(lambda recorder: len(recorder.of("template.died")) >= 2, "an import that failed")
        script(tmp_path, "import executor_app\n")
        assert rig.run("nothing").kind == EndKind.COMPLETED
        killed, failed, *_ = rig.recorder.of("template.died")
        assert killed.fields == {"status": -signal.SIGKILL}
        assert failed.fields["reason"].startswith("ValueError: the cause\n")


@pytest.mark.ci
@pytest.mark.templates
def test_a_job_that_kills_the_fork_server_is_charged():
    with running("process", slots=1) as rig:
        assert rig.run("kills_fork_server").kind == EndKind.CHILD_DIED
        assert rig.run("nothing").kind == EndKind.COMPLETED


@pytest.mark.ci
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("how", ["plain", "session", "daemon", "forked-daemon"])
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_a_node_that_is_killed_leaves_no_process(tmp_path, kind, how, number):
    started = tmp_path / "pids"
    command = kind, str(started), str(tmp_path / "never"), how
    with (tmp_path / "told").open("w") as recorder:
        node = commandhost.start(
            "executor_host_program", command, tmp_path, dict(os.environ), out=recorder, err=recorder
        )
    try:
        (grandchild,) = eventually(lambda: pids(started), DEADLINE_S, "the grandchild runs")
        (server_pid,) = eventually(lambda: pids(f"{started}.host"), DEADLINE_S, "the host has named its fork server")
        watched = {pid: open_pidfd(pid) for pid in {server_pid, grandchild}}
        for pid in set(family(node.pid)[1:]) - watched.keys():
            with suppress(ProcessLookupError):  # it has only started the daemon
                watched[pid] = open_pidfd(pid)
    finally:
        node.send_signal(number)
        node.wait(DEADLINE_S)
        node.stdin.close()
    eventually(lambda: not any(alive(pid) for pid in watched), 5, f"all are gone: {sorted(watched)}")
    for fd in watched.values():
        os.close(fd)


@pytest.mark.slow
def test_a_host_leaves_no_process_no_descriptor_and_no_thread():
    in_a_new_process(check_a_stopped_host)


def check_a_stopped_host():
    def once():
        with running("process", slots=3) as rig:
            rig.run("exits_hard", status=1)
            rig.run("nothing")
            server_pid = rig.host.fork_server_pid
        assert not alive(server_pid)
        with pytest.raises(ProcessLookupError):
            os.kill(server_pid, 0)  # it has been reaped too

    once()
    before = resources()
    once()
    assert resources() == before, resources() ^ before


@pytest.mark.ci
def test_stopping_a_host_stops_its_pools_and_may_be_repeated(tmp_path):
    with running("process", slots=1) as rig:
        token = rig.start("gate", path=str(tmp_path / "never"), started=str(tmp_path / "started"))
        eventually(lambda: pids(tmp_path / "started"), 10, "it runs")
        rig.host.stop()
        assert rig.recorder.ends[token].kind == EndKind.INTERRUPTED
        rig.host.stop()


@pytest.mark.ci
@pytest.mark.templates
def test_two_pools_share_a_fork_server_and_nothing_else():
    with running("process", slots=1) as rig:
        other_recorder = type(rig.recorder)()
        other = rig.host.executor("other", 1)
        other.set_lease(1e8)
        other.start(other_recorder)
        job = rig.job("nothing")
        other.submit([AssignedRange.of(job)])
        other_recorder.wait(lambda recorder: job.token in recorder.ends, "the other pool's end")
        assert job.token not in rig.recorder.ends
        other.stop(CLOCK.boot_s())
        assert rig.run("nothing").kind == EndKind.COMPLETED
