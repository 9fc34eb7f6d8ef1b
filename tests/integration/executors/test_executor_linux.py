"""The executors' inspection of processes."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from callboard.backends.executors.hosts import linux

# A shell with two children, one of them in a session of its own with a child.
FAMILY = "sleep 1000 & setsid sh -c 'sleep 1000 & echo $! $$; exec sleep 1000' & echo $!; wait"


@pytest.fixture
def family():
    """The shell, and the pids of what is in the other session."""
    shell = subprocess.Popen(["sh", "-c", FAMILY], stdout=subprocess.PIPE, text=True, start_new_session=True)
    output = {int(pid) for _ in range(2) for pid in shell.stdout.readline().split()}
    yield shell.pid, output
    for process in linux.processes(shell.pid):
        os.kill(process.pid, 9)
    shell.kill()
    shell.wait()
    shell.stdout.close()


@pytest.mark.parametrize("kernel", ["tells children", "does not"])
def test_all_that_descends_from_a_process_is_found(family, kernel, monkeypatch):
    top, output = family
    if kernel == "does not":
        monkeypatch.setattr(linux.os.path, "exists", lambda _path: False)
    table = linux.processes(top)
    below = linux.descendants({top}, table)
    assert output <= below
    assert len(below) == len(output) + 1
    assert (os.getpid() in {process.pid for process in table}) == (kernel == "does not")


# A child with a grandchild that is another user's; the system refuses to kill that, as far as this program can tell.
OTHERS = """
import os, signal, subprocess, sys
from callboard.backends.executors.hosts import linux

linux.adopt_orphans()
starter = "import subprocess; print(subprocess.Popen(['sleep', '1000'], process_group=0).pid, flush=True); input()"
child = subprocess.Popen(
    [sys.executable, "-c", starter], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
others = int(child.stdout.readline())
asked, kill = [], os.kill

def refuse(pid, number):
    asked.append(pid)
    if pid == others:
        raise PermissionError
    kill(pid, number)

os.kill = refuse
print(linux.kill_tree(child.pid, 1, set()) == {others}, asked.count(others))
linux.end_all_descendants()
print([process.pid == others for process in linux.processes(os.getpid())])
kill(others, signal.SIGKILL)
"""


@pytest.mark.ci
def test_process_of_another_user_is_neither_killed_nor_awaited():
    """Such as sudo: only its own user may kill it, and it ends when it likes."""
    output = subprocess.run([sys.executable, "-c", OTHERS], capture_output=True, text=True, timeout=15, check=True)
    assert output.stdout.splitlines() == ["True 1", "[True]"]


# A daemon of a marked child that has died; its first thread has ended, and another one goes on.
HEADLESS = """
import os, subprocess, sys
from callboard.backends.executors.hosts import linux

daemon = '''
import ctypes, os, threading, time
def last():
    while open(f"/proc/self/task/{os.getpid()}/stat").read().rpartition(")")[2].split()[0] != "Z":
        time.sleep(0.001)
    os.write(1, b"alone")
    time.sleep(1000)
threading.Thread(target=last).start()
ctypes.CDLL(None).pthread_exit(None)
'''
linux.adopt_orphans()
child = os.fork()
if not child:
    linux.mark(1)
    process = subprocess.Popen([sys.executable, "-c", daemon], stdout=subprocess.PIPE, start_new_session=True)
    process.stdout.read(5)
    os._exit(0)
os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)
linux.kill_tree(child, 1, set())
os.waitpid(child, 0)
print(os.waitpid(-1, os.WNOHANG)[1])  # how the daemon ended
linux.end_all_descendants()
"""


@pytest.mark.ci
def test_a_process_whose_first_thread_has_ended_lives_and_is_killed():
    assert subprocess.check_output([sys.executable, "-c", HEADLESS], text=True, timeout=30) == "9\n"


# Two children that have died; each has left a daemon that it forked, and that is known by its name alone. The thread
# that forked it has a name of its own, which Python 3.14 gives to each.
DAEMONS = """
import ctypes, os, sys, threading, time
from callboard.backends.executors.hosts import linux

def fork_daemon(tell):
    ctypes.CDLL(None).prctl(15, b"slot-0", 0, 0, 0)
    if not os.fork():
        os.setsid()
        os.write(tell, str(os.getpid()).encode())
        time.sleep(1000)

def child(ident):
    told, tell = os.pipe()
    pid = os.fork()
    if not pid:
        linux.mark(ident)
        threading.Thread(target=fork_daemon, args=(tell,)).start()
        time.sleep(1000)
    daemon = int(os.read(told, 100))
    os.kill(pid, 9)
    os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
    return pid, daemon

ident, other = map(int, sys.argv[1:])
linux.adopt_orphans()
(mine, daemon), (others, _) = child(ident), child(other)
linux.kill_tree(mine, ident, {others})
os.waitpid(mine, 0)
os.waitpid(others, 0)
print(os.waitpid(-1, os.WNOHANG)[0] == daemon, os.waitpid(-1, os.WNOHANG)[0])
linux.end_all_descendants()
"""


@pytest.mark.ci
@pytest.mark.parametrize(("ident", "other"), [(1, 2), (12_345, 123_456), (123_456, 12_345), (10**12, 10**12 + 1)])
def test_daemon_is_attributed_to_its_child_among_many_children(ident, other):
    output = subprocess.check_output([sys.executable, "-c", DAEMONS, str(ident), str(other)], text=True, timeout=30)
    assert output == "True 0\n"


# Its last thread is another one at each scan.
LIVELY = """
import threading
print(flush=True)
while True:
    threading.Thread(target=int).start()
"""


@pytest.mark.slow
def test_a_process_keeps_its_mark_while_its_threads_come_and_go():
    """Else one scan in eighty took it for somebody else's, and two in a row let it outlive its job."""
    marked = {**os.environ, linux._MARK: "mine"}
    with subprocess.Popen([sys.executable, "-c", LIVELY], stdout=subprocess.PIPE, env=marked) as program:
        program.stdout.read(1)
        (process,) = [one for one in linux.processes(os.getpid()) if one.pid == program.pid]
        marks = {linux._ident(process) for _ in range(5_000)}
        program.kill()
    assert marks - {None} == {b"mine"}
