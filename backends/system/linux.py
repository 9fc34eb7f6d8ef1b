"""The Linux implementation.

conda-forge's Pythons, and older ones of uv's, are built against an old C library, so `os` lacks newer calls that the
kernel has. Those are made directly.
"""

from __future__ import annotations

import os
import resource
import signal
import socket
import sys
import time
from contextlib import contextmanager, suppress
from functools import cache, partial
from typing import TYPE_CHECKING, Final

assert sys.platform == "linux"  # noqa: S101 - for type checkers

from callboard.backends.system.posix import has_process, input_of, unnamed_file  # noqa: E402 - as above
from callboard.core.cluster.process_identity import GONE  # noqa: E402 - as above

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

SOFT_SIGNAL: Final = signal.SIGRTMIN + 11
"""A real-time signal, as jobs may use the others themselves."""
FULL_SYNC: Final = False
FENCE: Final = None

_OWN_LIMIT: Final = 1_021
"""The odd bytes that mark a limit as ours, also in a fork that has inherited it. The kernel counts whole pages."""
_STACK_BYTES: Final = 8 << 20
_PIDFD_SEND_SIGNAL: Final = 424  # system calls; these numbers hold on every machine but Alpha
_PIDFD_OPEN: Final = 434
_MEMBARRIER: Final = {"x86_64": 324, "aarch64": 283, "riscv64": 283, "ppc64le": 365, "s390x": 356}
_QUERY, _GLOBAL_EXPEDITED, _REGISTER_GLOBAL_EXPEDITED = 0, 2, 4
_CLOEXEC: Final = 1
_M_ARENA_MAX: Final = -8
_UCRED_BYTES: Final = 12
_UNWIND_BYTES: Final = 8 << 20
"""The memory that a process over its limit may still allocate, so that it can report a refused allocation."""
_STATE, _THREADS, _STARTED = 0, 17, 19
"""Field indexes in /proc/PID/stat, counted after the command name."""
_INITIAL_PID_NAMESPACE: Final = "pid:[4026531836]"
"""The kernel's constant PROC_PID_INIT_INO."""
_NAMESPACES: Final = ("pid", "time")
"""The namespaces that scope pids and start times. An id is reused only after all its processes have exited."""

boot_ns: Final[Callable[[], int]] = partial(time.clock_gettime_ns, time.CLOCK_BOOTTIME)


def _read(name: str) -> bytes:
    with open(f"/proc/{name}", "rb") as file:  # noqa: PTH123 - pathlib would be loaded by every worker process for this alone
        return file.read()


def boot_id() -> str:
    """Return the kernel's id of this boot, or an empty string if unavailable."""
    with suppress(OSError):
        return _read("sys/kernel/random/boot_id").decode("ascii").strip()[:64]
    return ""


# Processes ------------------------------------------------------------------------------------------------------------


def process_space() -> list[str] | None:
    """Return the namespaces that scope pids within this boot, or None if /proc shows another namespace."""
    try:
        status = _read("self/status").decode(errors="replace")
        pids = next(line.split()[1:] for line in status.splitlines() if line.startswith("NSpid:"))
        spaces = [_namespace(name) for name in _NAMESPACES]
    except OSError, StopIteration:
        return None
    return spaces if pids == [str(os.getpid())] and spaces[0] else None  # /proc of an outer namespace has other pids


def is_container() -> bool:
    """Return True unless this process is known to have one of the machine's own pids."""
    return _INITIAL_PID_NAMESPACE not in (process_space() or ())


def _namespace(name: str) -> str:
    try:
        return os.readlink(f"/proc/self/ns/{name}")  # noqa: PTH115 - not a path: "pid:[4026531836]"
    except FileNotFoundError:  # a kernel without such namespaces
        return ""


def process_start(pid: int) -> int | None:
    """Return a process's start time, GONE if it has exited (even as a zombie), or None if unknown."""
    if not has_process(pid):
        return GONE
    try:
        fields = _read(f"{pid}/stat").rpartition(b")")[2].split()
        dead = fields[_STATE] in {b"Z", b"X"} and int(fields[_THREADS]) <= 1  # else only its first thread has ended
        return GONE if dead else int(fields[_STARTED])
    except OSError, ValueError, IndexError:  # it has just ended, or is hidden
        return None


def process_usage(pid: int) -> tuple[int | None, int | None]:
    """Return a process's CPU time in ms, with that of its ended children, and its peak memory in bytes, if known."""
    try:
        ticks = sum(map(int, _read(f"{pid}/stat").rpartition(b")")[2].split()[11:15]))
        peak_kib = int(_read(f"{pid}/status").partition(b"VmHWM:")[2].split()[0])
    except OSError, ValueError, IndexError:  # it has just ended
        return None, None
    return ticks * 1000 // os.sysconf("SC_CLK_TCK"), peak_kib << 10


def reset_peak_memory() -> None:
    """Count this process's peak memory from now on. Where a sandbox refuses that, the peak is that of its life."""
    with suppress(OSError), open("/proc/self/clear_refs", "wb", 0) as file:  # noqa: PTH123 - pathlib is slow to import
        file.write(b"5")


def used_bytes(pid: int) -> int:
    """Return a process's resident memory without mapped files, or 0 if it has just died."""
    try:
        _, resident, of_files, *_ = map(int, _read(f"{pid}/statm").split())
    except OSError, ValueError:
        return 0
    return (resident - of_files) * resource.getpagesize()


def proportional_bytes(pid: int) -> int:
    """Return a process's resident memory with its share of shared pages, or 0 if it has just died."""
    try:
        return int(_read(f"{pid}/smaps_rollup").partition(b"\nPss:")[2].split()[0]) << 10
    except OSError, ValueError, IndexError:  # a sandbox lacks the file, or the process is another user's
        return used_bytes(pid)


def usable_cores() -> float:
    """Return the number of cores that this process may use, within its container's quota."""
    cores = float(len(os.sched_getaffinity(0)))
    with suppress(OSError, ValueError), open("/sys/fs/cgroup/cpu.max", "rb") as file:  # noqa: PTH123 - as in _read
        quota_us, period_us = map(int, file.read().split())  # without a quota, the first word is `max`
        return min(cores, round(quota_us / period_us, 2))
    return cores


def block_allocations(pid: int) -> Callable[[], None] | None:
    """Make a process's further allocations fail. Return a function that lifts that, or None if it is not permitted."""
    try:
        before = resource.prlimit(pid, resource.RLIMIT_DATA)
        soft, hard = before
        wanted = int(_read(f"{pid}/statm").split()[5]) * resource.getpagesize() + _UNWIND_BYTES
        resource.prlimit(pid, resource.RLIMIT_DATA, (wanted if soft < 0 else min(wanted, soft), hard))
    except ProcessLookupError, FileNotFoundError:  # it has just ended
        return lambda: None
    except OSError:
        return None

    def lift() -> None:
        with suppress(OSError, ValueError):  # it has ended, or has lowered its hard limit
            resource.prlimit(pid, resource.RLIMIT_DATA, before)

    return lift


def limit_reservations(pid: int, room_bytes: int, *, is_first: bool = False) -> None:
    """Make a process's allocations fail beyond `room_bytes` more than it has reserved now.

    Only a call with `is_first` limits a process that has no limit. One from elsewhere, such as `ulimit -d`, stays.
    """
    with suppress(OSError, ValueError, IndexError):  # it has just ended, or is another user's: the poll still holds it
        soft, hard = resource.prlimit(pid, resource.RLIMIT_DATA)
        if _is_own_limit(soft, hard) or (is_first and soft == resource.RLIM_INFINITY):
            pages = int(_read(f"{pid}/statm").split()[5]) + room_bytes // resource.getpagesize()
            resource.prlimit(pid, resource.RLIMIT_DATA, (pages * resource.getpagesize() + _OWN_LIMIT, hard))


def _is_own_limit(soft: int, hard: int) -> bool:
    return hard == resource.RLIM_INFINITY != soft and soft % resource.getpagesize() == _OWN_LIMIT


def allow_thread_stack() -> None:
    """Raise this process's `limit_reservations` by the stack of a thread that is about to start."""
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    if _is_own_limit(soft, hard):
        stack_bytes = max(resource.getrlimit(resource.RLIMIT_STACK)[0], _STACK_BYTES)
        resource.prlimit(0, resource.RLIMIT_DATA, (soft + stack_bytes - stack_bytes % resource.getpagesize(), hard))


@contextmanager
def unlimited_reservations() -> Generator[None]:
    """Lift this process's `limit_reservations` while it starts a program: a browser reserves far more than it uses."""
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    if not _is_own_limit(soft, hard):
        yield
        return
    try:
        resource.prlimit(0, resource.RLIMIT_DATA, (hard, hard))
        yield
    finally:
        if resource.getrlimit(resource.RLIMIT_DATA) == (hard, hard):  # else the node has blocked allocations meanwhile
            resource.prlimit(0, resource.RLIMIT_DATA, (soft, hard))


def open_pidfd(pid: int) -> int:
    """Return a descriptor that becomes readable when the process exits.

    Raises:
        OSError: There is no such process, or the system has no such descriptors (Linux before 5.3).
    """
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _ask_kernel(_PIDFD_OPEN, pid, 0)


def signal_pidfd(pidfd: int, number: int) -> None:
    """Send a signal to the process behind the descriptor. Raises OSError; ProcessLookupError when it has ended."""
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(pidfd, number)
    else:
        _ask_kernel(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def input_until_end() -> Iterator[bytes]:
    """Return an iterator over standard input that ends when the parent closes it or exits."""
    parent = os.getppid()
    try:
        return input_of(parent, open_pidfd(parent))
    except OSError:  # an old kernel, or it is gone already
        return input_of(parent)


def global_barrier() -> tuple[Callable[[], object], Callable[[], int]] | None:
    """Return the membarrier calls that register a process and issue a barrier (0 on success), or None."""
    import ctypes  # noqa: PLC0415 - only needed for nodes

    number = _MEMBARRIER.get(os.uname().machine, -1)
    call = partial(ctypes.CDLL(None, use_errno=True).syscall, number)
    supported = call(_QUERY, 0, 0) if number > 0 else -1
    if supported <= 0 or not supported & _GLOBAL_EXPEDITED:
        return None
    return partial(call, _REGISTER_GLOBAL_EXPEDITED, 0, 0), partial(call, _GLOBAL_EXPEDITED, 0, 0)


def _ask_kernel(number: int, *arguments: int) -> int:
    """Make a system call that this Python was built without. Raises OSError."""
    import ctypes  # noqa: PLC0415 - only needed for such Pythons

    result = int(ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, (number, *arguments))))
    if result < 0:
        why = ctypes.get_errno()
        raise OSError(why, os.strerror(why))
    return result


# Files and descriptors ------------------------------------------------------------------------------------------------


def peer_uid(connection: socket.socket) -> int:
    """Return the user id of a Unix socket's peer, according to the kernel. Raises OSError."""
    found = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED_BYTES)  # struct ucred: pid, uid, gid
    return int.from_bytes(found[4:8], sys.byteorder)


def true_path(path: str) -> str:
    """Return a file's canonical path."""
    return os.path.realpath(path)


def new_memory(size: int) -> int:
    """Allocate memory to share with a worker process, and return the descriptor of its anonymous in-memory file."""
    fd = _memory_file("callboard-child")
    os.ftruncate(fd, size)
    return fd


def _memory_file(name: str) -> int:
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes  # noqa: PLC0415 - only needed for such Pythons

    with suppress(AttributeError):  # a C library of before 2018
        if (fd := int(ctypes.CDLL(None).memfd_create(name.encode(), _CLOEXEC))) >= 0:
            return fd
    return unnamed_file(name)


class WakeSignal:
    """A wake-up signal over an eventfd, which needs one descriptor. Its methods never block, and may raise OSError."""

    def __init__(self) -> None:
        self.fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)

    def notify(self) -> None:
        """Make `fd` readable."""
        os.eventfd_write(self.fd, 1)

    def clear(self) -> None:
        """Clear the signal."""
        os.eventfd_read(self.fd)

    def close(self) -> None:
        """Close it."""
        os.close(self.fd)


def limit_malloc_arenas() -> None:
    """Have this process's threads share one arena of glibc's allocator, unless MALLOC_ARENA_MAX is set.

    By default there are eight for each core. Each keeps what it once needed, so memory rises for hours.
    """
    if "MALLOC_ARENA_MAX" not in os.environ and (mallopt := _glibc_function("mallopt")):
        mallopt(_M_ARENA_MAX, 1)


def trim_heap() -> None:
    """Return the free pages of glibc's heap to the system. By itself it returns only those at the heap's end."""
    if malloc_trim := _glibc_function("malloc_trim"):
        malloc_trim(0)


@cache
def _glibc_function(name: str) -> Callable[..., int] | None:
    import ctypes  # noqa: PLC0415 - a program that only pushes needs none

    return getattr(ctypes.CDLL(None), name, None)
