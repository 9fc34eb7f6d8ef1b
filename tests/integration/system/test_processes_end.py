"""Detection of real processes that have ended, and of those that can't be seen."""

import os
import shutil
import subprocess
import sys

import pytest
from kit import eventually, state_of

from callboard.backends.processes import Processes
from callboard.core.cluster.process_identity import ProcessIdentity, boot_id_of, life_of

TELL = """
import sys
from callboard.backends.processes import Processes
from callboard.core.cluster.process_identity import boot_id_of
print(boot_id_of("ab12", Processes().own()), flush=True)
sys.stdin.read()
"""
ASK = """
import sys
from callboard.backends.processes import Processes
print(Processes().has_ended(sys.argv[1]), flush=True)
"""


@pytest.fixture
def other():
    """A process that tells which one it is, and lives until its input ends."""
    process = subprocess.Popen([sys.executable, "-c", TELL], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    yield process, process.stdout.readline().strip()
    process.kill()
    process.communicate()


def test_a_process_has_ended_once_it_is_dead_whether_or_not_its_parent_has_noticed(other):
    process, boot_id = other
    assert life_of(boot_id).pid == process.pid
    assert not Processes().has_ended(boot_id)
    process.kill()
    eventually(lambda: state_of(process.pid) == "Z", 10, "it is dead")
    assert Processes().has_ended(boot_id)
    process.wait()
    assert Processes().has_ended(boot_id)


def test_reused_pid_is_another_process(other):
    process, boot_id = other
    life = life_of(boot_id)
    assert Processes().has_ended(boot_id_of("ab12", life._replace(started=life.started - 1)))
    assert not Processes().has_ended(boot_id_of("ab12", ProcessIdentity("0" * 16, process.pid, life.started - 1)))


def test_this_process_lives():
    processes = Processes()
    assert not processes.has_ended(boot_id_of("ab12", processes.own()))


def _unshared(*options):
    command = [shutil.which("unshare") or "unshare", "--pid", "--fork", "--kill-child", *options, sys.executable, "-c"]
    if os.geteuid():
        command[1:1] = ["--user", "--map-root-user"]
    tried = subprocess.run([*command, "pass"], capture_output=True, text=True, check=False)
    if tried.returncode:
        pytest.skip(f"no namespaces here: {tried.stderr.strip()}")
    return command


@pytest.mark.ci
@pytest.mark.parametrize("options", [["--mount-proc"], []], ids=["its own /proc", "the machine's /proc"])
def test_a_container_says_nothing_of_the_machines_processes(other, options):
    """They share the kernel's boot id, and none sees the other's pids: 'no such process' is no proof there."""
    command = _unshared(*options)
    _, boot_id = other
    asked = subprocess.run([*command, ASK, boot_id], capture_output=True, text=True, check=True)
    assert asked.stdout.strip() == "False"
    with subprocess.Popen([*command, TELL], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as inside:
        output = inside.stdout.readline().strip()
        assert not Processes().has_ended(output)
        inside.stdin.close()
    assert not Processes().has_ended(output)  # it has ended, but who is outside has no proof
