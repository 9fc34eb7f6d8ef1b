"""The guard: 2 MiB that replace the fork server while its only worker process is healthy, however large the app.

It does what only a parent can: when the worker process or the node dies, it kills their remaining descendants, reports
the exit status, and exits. The fork server execs it, so it stays the worker process's parent and still adopts
orphans.

If dash is available, it waits until there is something to do, and then executes this file. Otherwise this file waits
itself, in 8 MiB, and imports only built-in modules until then.
"""

import posix
import select
import sys

_REAP_MS = 10_000
"""The interval at which exited orphans of jobs are reaped."""
_STATUS_BYTES = 4
_LINE_BYTES = 64
SHELL = "/bin/dash"
ASLEEP = 'read -r _; exec "$@"'
"""The shell script that waits for a line or EOF from the node, and then execs its arguments.

The shell must not receive SIGCHLD, or it would reap the worker process and lose its exit status.
"""


def guard(node: int, pid: int, pidfd: int, exit_frame: bytes) -> None:
    """Guard the worker process until it or the node exits. Never returns.

    Args:
        node: The socket to the node. EOF means to stop everything; any data only serves to wake the shell.
        pid: The worker process's pid.
        pidfd: Its pidfd.
        exit_frame: The frame that reports the worker process's exit. Its last bytes are replaced by the status.
    """
    poll = select.poll()
    poll.register(node, select.POLLIN)
    poll.register(pidfd, select.POLLIN)
    while not _ended(poll.poll(_REAP_MS), node):
        _reap(pid)
    try:
        status = _status(pid)
        _end_all()
        if status is not None:
            posix.write(node, exit_frame[:-_STATUS_BYTES] + status.to_bytes(_STATUS_BYTES, "big", signed=True))
    finally:
        posix._exit(0)  # noqa: SLF001 # pyright: ignore[reportPrivateUsage] - avoids importing os


def _status(pid: int) -> int | None:
    """Return the worker process's exit status, or None if it is still running or the status is unavailable."""
    try:
        dead = posix.waitid(posix.P_PID, pid, posix.WEXITED | posix.WNOHANG | posix.WNOWAIT)
    except ChildProcessError:
        return None
    return dead and (dead.si_status if dead.si_code == posix.CLD_EXITED else -dead.si_status)


def _ended(ready: list[tuple[int, int]], node: int) -> bool:
    """Return True if the worker process or the node has exited."""
    try:
        return any(fd != node or not posix.read(node, _LINE_BYTES) for fd, _ in ready)
    except OSError:  # it ended before it had read all
        return True


def _reap(pid: int) -> None:
    """Reap exited processes, except for the worker process."""
    while True:
        dead = posix.waitid(posix.P_ALL, 0, posix.WEXITED | posix.WNOHANG | posix.WNOWAIT)
        if dead is None or dead.si_pid == pid:
            return
        posix.waitpid(dead.si_pid, 0)


def _end_all() -> None:
    sys.path.insert(0, __file__.rpartition("/")[0])
    __import__("linux").end_all_descendants()  # the file beside this one, which needs nothing of callboard


if __name__ == "__main__":
    guard(int(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]), bytes.fromhex(sys.argv[4]))
