"""Linux process control for executors: dying with the parent, adopting orphans, and finding descendants."""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import string
import time
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_CHILD_SUBREAPER: Final = 36
_PR_SET_NAME: Final = 15
_PF_EXITING: Final = 4
_MARK: Final = "CALLBOARD_CHILD"
_NAME: Final = "callboard:"
_IDENT_DIGITS: Final = string.digits + string.ascii_letters
_IDENT_LENGTH: Final = 5  # the system cuts names after 15 bytes
_ENVIRON_MAX: Final = 1 << 20
_POLL_S: Final = 0.002
_SURE_SCANS: Final = 2  # one scan can miss a process that is being reparented
_DEATH_MAX_S: Final = 5.0
"""The longest wait for a killed process, which dies only once it is scheduled or returns from a hung disk call."""


class Process(NamedTuple):
    """A process as /proc shows it."""

    pid: int
    parent: int
    group: int
    session: int
    name: bytes
    dead: bool


def die_with_parent(parent: int, number: int) -> None:
    """Get this signal when the thread that started this process ends; at once if it has ended already."""
    _prctl(_PR_SET_PDEATHSIG, number)
    if os.getppid() != parent:
        os.kill(os.getpid(), number)


def outlive_parent() -> None:
    """Take back what `die_with_parent` did."""
    _prctl(_PR_SET_PDEATHSIG, 0)


def adopt_orphans() -> None:
    """Become the parent of every descendant whose own parent dies."""
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)


def _prctl(option: int, value: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(option, value, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl failed")


def processes(top: int, spared: Iterable[int] = ()) -> list[Process]:
    """List a process's descendants, including zombies. The `spared` and their descendants may be omitted.

    A process that is being reparented can be missed, so scan again. If the kernel does not list children, this returns
    all processes of the machine, which is slower.
    """
    if not os.path.exists(f"/proc/self/task/{os.getpid()}/children"):  # noqa: PTH110 - Path objects cost three times as much
        return [process for name in os.listdir("/proc") if name.isdigit() and (process := _process(name))]  # noqa: PTH208 - as above
    found: list[Process] = []
    parents, left_out = [str(top)], {str(pid) for pid in spared}
    while parents:
        children = [pid for pid in _children(parents.pop()) if pid not in left_out]
        found += filter(None, map(_process, children))
        parents += children
        left_out.update(children)  # list a reparented process only once
    return found


def _children(pid: str) -> list[str]:
    """Return the children of all of a process's threads."""
    children: list[str] = []
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208 - as in processes()
            children += _read_proc(f"{pid}/task/{thread}", "children").decode().split()
    return children


def _process(pid: str) -> Process | None:
    """Read a process from /proc, or return None if it is gone."""
    try:
        # the command's name stands in parentheses and may hold anything, so cut behind the last one
        head, _, tail = _read_proc(pid, "stat").rpartition(b")")
        fields = tail.split()
        parent, group, session = map(int, fields[1:4])
        dead = fields[0] == b"Z" and int(fields[17]) <= 1  # else its first thread has ended, and others run
    except OSError, ValueError:
        return None
    return Process(int(pid), parent, group, session, head.partition(b"(")[2], dead)


def thread_names() -> dict[int, str]:
    """Return this process's threads by id, including native ones, but not those that are exiting."""
    names: dict[int, str] = {}
    for thread in os.listdir("/proc/self/task"):  # noqa: PTH208 - as in processes()
        with contextlib.suppress(OSError):  # it has ended
            head, _, tail = _read_proc(f"self/task/{thread}", "stat").rpartition(b")")
            if not int(tail.split()[6]) & _PF_EXITING:
                names[int(thread)] = head.partition(b"(")[2].decode(errors="replace")
    return names


def descendants(roots: Iterable[int], table: list[Process]) -> set[int]:
    """Return the pids that descend from `roots` or are in a group or session led by one, without the roots."""
    roots = set(roots)
    found = roots.copy()
    while more := {one.pid for one in table if found & {one.parent, one.group, one.session}} - found:
        found |= more
    return found - roots


def kill_group(pid: int) -> None:
    """Kill a process that has not been reaped, and its group. Harmless when they are dead."""
    for kill in (os.killpg, os.kill):
        with contextlib.suppress(ProcessLookupError, PermissionError):
            kill(pid, signal.SIGKILL)


def mark(ident: int) -> None:
    """Mark this process and all that descends from it: by its name what it forks, by a variable what it executes."""
    os.environ[_MARK] = _short(ident)
    name = ctypes.create_string_buffer(f"{_NAME}{_short(ident)}".encode())
    prctl = ctypes.CDLL(None).prctl

    def take_name() -> None:
        prctl(_PR_SET_NAME, name, 0, 0, 0)

    take_name()
    os.register_at_fork(after_in_child=take_name)  # it would have that of the thread that forked it


def _short(ident: int) -> str:
    """Encode an id to fit a process name. It wraps after 916 million processes, when the first are long dead."""
    short = ""
    for _ in range(_IDENT_LENGTH):
        ident, digit = divmod(ident, len(_IDENT_DIGITS))
        short = _IDENT_DIGITS[digit] + short
    return short


def kill_tree(pid: int, ident: int, keep: set[int]) -> set[int]:
    """Kill a worker process that has not been reaped, its session, and all that descends from it.

    This process has adopted the orphans, whose marks identify their worker process. Return the processes that may
    not be killed, such as sudo. They are not waited for.

    Args:
        pid: The worker process's pid.
        ident: The marker that identifies it and its descendants.
        keep: The other children of this process.
    """
    until_s = time.monotonic() + _DEATH_MAX_S
    left, _ = _left_by(pid, ident, keep)  # before the kill, while parent links still show its descendants
    kill_group(pid)
    refused = _kill(left)
    empty_scans = 0
    while time.monotonic() < until_s and empty_scans < _SURE_SCANS:
        left, sure = _left_by(pid, ident, keep)
        left -= refused
        if sure and not left:
            empty_scans += 1
            continue
        empty_scans = 0
        refused |= _kill(left)
        time.sleep(_POLL_S)
    return refused


def _kill(pids: Iterable[int]) -> set[int]:
    """Kill processes, and return those for which permission was denied."""
    refused: set[int] = set()
    for pid in pids:
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            continue
        except PermissionError:
            refused.add(pid)
    return refused


def _left_by(pid: int, ident: int, keep: set[int]) -> tuple[set[int], bool]:
    """Return a worker process's living descendants, and whether the list appears to be complete."""
    me = os.getpid()
    table = processes(me, keep)
    adopted = {
        process.pid: _ident(process)
        for process in table
        if process.parent == me and process.pid not in keep and not process.dead
    }
    orphans = {orphan for orphan, owner in adopted.items() if owner == _short(ident).encode()}
    found = {pid, *orphans} | descendants({pid, *orphans}, table)
    return found - keep - {me, pid} - {process.pid for process in table if process.dead}, None not in adopted.values()


def _ident(process: Process) -> bytes | None:
    """Return a process's mark: empty if it has none, or None if it can't be read just now."""
    if process.name.startswith(_NAME.encode()):
        return process.name[len(_NAME) :]
    try:
        threads = f"/proc/{process.pid}/task"
        last = f"{process.pid}/task/{[process.pid, *os.listdir(threads)][-1]}"  # noqa: PTH208 - as in processes()
        if not _read_proc(last, "cmdline"):  # its last thread's, as the first one may have ended
            return None  # its environment is not there yet, either
        variables = _read_proc(last, "environ").split(b"\0")
    except PermissionError:
        return b""  # it is another user's
    except OSError:
        return None  # the thread that was asked has ended, and maybe the process
    mark = f"{_MARK}=".encode()
    return next((variable[len(mark) :] for variable in variables if variable.startswith(mark)), b"")


def name_of(pid: int) -> str:
    """Return a process's program name, or "?" if it has just exited."""
    try:
        return _read_proc(pid, "comm").decode(errors="replace").strip()
    except OSError:
        return "?"


def _read_proc(pid: int | str, name: str) -> bytes:
    with open(f"/proc/{pid}/{name}", "rb") as file:  # noqa: PTH123 - as in processes()
        return file.read(_ENVIRON_MAX)


def end_all_descendants() -> None:
    """Kill all that descends from this process, adopt and reap it, until nothing is left but what it may not kill."""
    empty_scans = 0
    while empty_scans < _SURE_SCANS:
        if not _kill_below(os.getpid()):
            empty_scans += 1
            continue
        empty_scans = 0
        try:
            os.waitpid(-1, 0)  # one of its children has been killed, or there is none
            while os.waitpid(-1, os.WNOHANG) != (0, 0):
                continue
        except ChildProcessError:
            return


def _kill_below(top: int) -> bool:
    """Kill descendants, and return False if only children that may not be killed remain.

    Only parent links are followed, as this process's own group may include its starter. A dead parent may still have
    living children.
    """
    table = processes(top)
    below = {top}
    while more := {process.pid for process in table if process.parent in below} - below:
        below |= more
    refused = _kill(below - {top})
    return not refused or any(process.parent == top and process.pid not in refused for process in table)
