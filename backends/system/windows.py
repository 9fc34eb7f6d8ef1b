"""The Windows implementation."""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import secrets
import select
import signal
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

assert sys.platform == "win32"  # noqa: S101 - for type checkers

from callboard.backends.system.common import chunks, take_input  # noqa: E402 - as above
from callboard.core.cluster.process_identity import GONE  # noqa: E402 - as above

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Collection, Generator, Iterator, Sequence
    from pathlib import Path

    from callboard.backends.system.common import Source

SOFT_SIGNAL: Final = signal.SIGBREAK
"""No process sends it: a thread of the worker process raises it."""
OWN_GROUP: Final[dict[str, Any]] = {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP}
OWN_SESSION: Final = OWN_GROUP
DONT_WAIT: Final = 0
FULL_SYNC: Final = False

KERNEL: Final = ctypes.WinDLL("kernel32", use_last_error=True)
KERNEL.OpenProcess.restype = KERNEL.CreateJobObjectW.restype = ctypes.c_void_p
FENCE: Final = KERNEL.FlushProcessWriteBuffers
_MAY_ASK_AND_WAIT: Final = 0x1000 | 0x10_0000
_NO_SUCH_PID: Final = 87
_TIME_OF_DAY: Final = 3
_CONSOLE_CLOSES: Final = 2

boot_ns: Final[Callable[[], int]] = time.monotonic_ns


class _Times(ctypes.Structure):
    """SYSTEM_TIMEOFDAY_INFORMATION. Setting the clock moves `boot` and `boot_moved` by the same amount."""

    _fields_ = (
        ("boot", ctypes.c_int64),
        ("others", ctypes.c_int64 * 3),
        ("boot_moved", ctypes.c_int64),
        ("slept", ctypes.c_int64),
    )


class _Memory(ctypes.Structure):
    """MEMORYSTATUSEX."""

    _fields_ = (
        ("length", ctypes.c_uint32),
        ("load", ctypes.c_uint32),
        ("total", ctypes.c_uint64),
        ("others", ctypes.c_uint64 * 6),
    )


class _Counters(ctypes.Structure):
    """PROCESS_MEMORY_COUNTERS."""

    _fields_ = (
        ("size", ctypes.c_uint32),
        ("faults", ctypes.c_uint32),
        ("peak", ctypes.c_size_t),
        ("resident", ctypes.c_size_t),
        ("others", ctypes.c_size_t * 6),
    )


def boot_id() -> str:
    """Return an id made of this boot's original time, or an empty string if unavailable."""
    times = _Times()
    failed = ctypes.WinDLL("ntdll").NtQuerySystemInformation(
        _TIME_OF_DAY, ctypes.byref(times), ctypes.sizeof(times), None
    )
    return "" if failed else f"windows-{times.boot - times.boot_moved}"


def machine_memory() -> int:
    """Return the physical memory in bytes."""
    memory = _Memory(length=ctypes.sizeof(_Memory))
    KERNEL.GlobalMemoryStatusEx(ctypes.byref(memory))
    return int(memory.total)


# Processes ------------------------------------------------------------------------------------------------------------


@contextmanager
def _opened(pid: int) -> Generator[ctypes.c_void_p]:
    """Open a process handle, which is falsy on failure."""
    process = ctypes.c_void_p(KERNEL.OpenProcess(_MAY_ASK_AND_WAIT, 0, pid))
    try:
        yield process
    finally:
        if process:
            KERNEL.CloseHandle(process)


def real_python() -> str:
    """Return the base interpreter. A virtual environment's python.exe only launches it, under another pid."""
    return str(getattr(sys, "_base_executable", sys.executable))


def process_start(pid: int) -> int | None:
    """Return a process's start time, GONE if it has exited (even with handles open), or None if unknown."""
    with _opened(pid) as process:
        if not process:
            return GONE if ctypes.get_last_error() == _NO_SUCH_PID else None
        if KERNEL.WaitForSingleObject(process, 0) == 0:
            return GONE
        times = [ctypes.c_uint64() for _ in ("start", "end", "kernel", "user")]
        return times[0].value if KERNEL.GetProcessTimes(process, *map(ctypes.byref, times)) else None


def used_bytes(pid: int) -> int:
    """Return a process's resident memory, including shared pages, or 0 if it has just died."""
    counters = _Counters(size=ctypes.sizeof(_Counters))
    with _opened(pid) as process:
        if process:
            KERNEL.K32GetProcessMemoryInfo(process, ctypes.byref(counters), ctypes.sizeof(counters))
    return int(counters.resident)


def children_usage() -> object:
    """Return None: Windows keeps no account of a process's children."""
    return None


def may_have_children() -> bool:
    """Return True, for the same reason."""
    return True


def signal_self(number: int) -> None:
    """Raise a signal as if from outside, from any thread. os.kill would end the process at once."""
    signal.raise_signal(number)


@contextmanager
def outlast_console() -> Generator[None]:
    """Turn the closing of the console into SIGTERM, and use the five seconds that Windows allows.

    Otherwise the process would be terminated as soon as the handler returns.
    """
    left = threading.Event()

    def on_event(event: int) -> bool:  # runs in a thread that Windows creates
        if event != _CONSOLE_CLOSES:
            return False
        signal.raise_signal(signal.SIGTERM)
        return left.wait()

    handler = ctypes.WINFUNCTYPE(ctypes.c_int, ctypes.c_uint32)(on_event)
    _handlers.append(handler)
    KERNEL.SetConsoleCtrlHandler(handler, 1)
    try:
        yield
    finally:
        left.set()
        KERNEL.SetConsoleCtrlHandler(handler, 0)


_handlers: Final[list[object]] = []
"""References that keep handlers alive, as there is no way to know when their calls have ended."""


def input_until_end() -> Iterator[bytes]:
    """Return an iterator over standard input. It ends with the parent, which has no forks to hold it open."""
    return chunks(take_input())


# Users and files ------------------------------------------------------------------------------------------------------


def raise_file_limit() -> None:
    """Do nothing: Windows has no such limit for sockets."""


def user_id() -> int:
    """Return 0, which `os.stat` reports for every file. The profile's permissions keep other users out."""
    return 0


def user_name(number: int) -> str:
    """Return this process's user with its domain or machine. Windows has no numeric user ids."""
    del number
    return f"{os.environ.get('USERDOMAIN', '.')}\\{os.getlogin()}"


def peer_uid(connection: socket.socket) -> int:
    """Return our own user id, since the peer could read the secrets in the socket's file."""
    del connection
    return user_id()


@contextmanager
def locked_folder(folder: Path) -> Generator[None]:
    """Do nothing: a socket's file appears atomically, and names its process."""
    del folder
    yield


# Descriptors ----------------------------------------------------------------------------------------------------------


def new_memory(size: int) -> str:
    """Return an unguessable name for memory to share with a worker process. The first mapping creates it."""
    del size
    return f"callboard-{secrets.token_hex(16)}"


def map_memory(place: int | str, size: int) -> mmap.mmap:
    """Map what `new_memory` named."""
    return mmap.mmap(-1, size, tagname=str(place))


def never_block(pipe: int) -> None:
    """Raise OSError: on Windows, only a dedicated thread can wait on a pipe."""
    raise OSError(errno.ENOTSUP, f"Windows can't watch the pipe {pipe}")


def send_parts(sock: socket.socket, parts: Sequence[bytes | memoryview]) -> int:
    """Send as much of the first buffer as fits now, and return the number of bytes. Raises OSError."""
    return sock.send(parts[0])


def readable(within_s: float | None, *descriptors: int) -> set[int]:
    """Wait until one of these sockets can be read, or has ended, and return those that can."""
    return set(select.select(descriptors, [], [], None if within_s is None else max(0.0, within_s))[0])


def waiting_for(*sources: Source) -> Callable[[], Collection[int]]:
    """Return a function that waits until some sources are readable and returns their descriptors."""
    return partial(readable, None, *(source.fileno() for source in sources))


def is_console(fd: int) -> bool:
    """Return True if the descriptor decodes bytes by a code page, so text must go through Python's stream."""
    return os.isatty(fd)


def show_colours() -> None:
    """Have this process's console obey the codes for colours, which an older one would print."""
    import_module("colorama").just_fix_windows_console()


def reader_left(error: OSError) -> bool:
    """Return True if a write failed because the pipe's reader has gone, which Windows may report as EINVAL."""
    return error.errno == errno.EPIPE or (error.errno == errno.EINVAL and not (error.filename or error.winerror))
