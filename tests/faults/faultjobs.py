"""The jobs of the fault tests: each run leaves evidence of its own, whatever the store says of it.

One line for each start and end, `start|end job epoch seq node pid boot_s`, by one write to a file opened with O_APPEND:
a process that is killed leaves whole lines. The folder is $FAULT_FOLDER, the node's name $FAULT_NODE.
"""

import contextlib
import os
import signal
import time
from pathlib import Path

from callboard import Backoff, PermanentError, current_job, job
from callboard.backends.executors.shared_memory import SharedState

_files = {}


def boot_s():
    """Seconds of CLOCK_BOOTTIME, which all processes of the machine share."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _record(what, kind="evidence"):
    pid = os.getpid()
    if (pid, kind) not in _files:  # a forked child must not share its parent's
        path = Path(os.environ["FAULT_FOLDER"]) / f"{kind}-{os.environ['FAULT_NODE']}.txt"
        _files[pid, kind] = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    run = current_job()
    line = f"{what} {run.job_id} {run.token.epoch} {run.token.seq} {os.environ['FAULT_NODE']} {pid} {boot_s():.6f}\n"
    os.write(_files[pid, kind], line.encode())


def _record_calls():
    """Record each call of a job before the worker process reports its start.

    On a busy machine the process may stall between that report and the job's first line, and die there. The job is
    charged then without evidence of a start: this tells such a case from others.
    """
    real_begin = SharedState.begin

    def begin(self, at):
        _record("call", "calls")
        real_begin(self, at)

    SharedState.begin = begin


if "FAULT_NODE" in os.environ:  # the tests' own process imports this too, and runs other tests' jobs
    _record_calls()


@contextlib.contextmanager
def evidence():
    """Record the start, and the end where the run got there."""
    _record("start")
    yield
    _record("end")


def _folder():
    return Path(os.environ["FAULT_FOLDER"])


def _wait_for_file(name):
    """Until the test lets the run go on; the job's timeout bounds it."""
    while not (_folder() / name).exists():
        time.sleep(0.002)


def _is_first():
    """Return whether this is the job's first run. Its losses can't show that: an unconfirmed start costs none."""
    try:
        (_folder() / f"begun-{current_job().job_id}").touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


def _node_pid():
    """The node's process: the parent of the fork server, which is this process's parent."""
    stat = Path(f"/proc/{os.getppid()}/stat").read_text()
    return int(stat.rpartition(")")[2].split()[1])


@job(max_attempts=20, retry_after=0.05)
def work(seconds: float) -> None:
    """Take that long."""
    with evidence():
        time.sleep(seconds)


@job(max_attempts=20, retry_after=0.05)
def noop() -> None:
    """Do nothing else."""
    with evidence():
        pass


@job(max_attempts=20, retry_after=0.05)
def count(before: int = 0) -> int:
    """One more than the step before."""
    with evidence():
        time.sleep(0.002)
    return before + 1


@job(max_attempts=20, retry_after=0.05)
def gather(counts: list[int]) -> int:
    """The callback of many."""
    with evidence():
        return sum(counts)


@job(max_attempts=20, retry_after=0.05)
def decided(go: str, first_succeeds: bool) -> None:  # noqa: FBT001 - an argument of a job goes by its name
    """The first run ends at the file go-first, the next one at go-next; just one of the two succeeds."""
    first = _is_first()
    with evidence():
        _wait_for_file(f"{go}-{'first' if first else 'next'}")
    if first is not first_succeeds:
        raise PermanentError("the older result" if first else "the newer result")


@job(max_attempts=3, retry_after=Backoff(0.05, factor=1))
def kills_its_process(after: float) -> None:
    """End as after a fault in C code."""
    with evidence():
        time.sleep(after)
        os.kill(os.getpid(), signal.SIGKILL)


@job(max_attempts=3, retry_after=Backoff(0.05, factor=1))
def kills_its_node(after: float) -> None:
    """End the node's own process."""
    with evidence():
        time.sleep(after)
        os.kill(_node_pid(), signal.SIGKILL)
        time.sleep(60.0)  # the fork server kills this process
