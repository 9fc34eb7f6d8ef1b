"""The macOS implementation."""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import time
from functools import partial
from typing import TYPE_CHECKING, Final

assert sys.platform == "darwin"  # noqa: S101 - for type checkers

from callboard.backends.system.posix import has_process, input_of, unnamed_file  # noqa: E402 - as above
from callboard.core.cluster.process_identity import GONE  # noqa: E402 - as above

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterator

SOFT_SIGNAL: Final = signal.SIGUSR2
"""There are no real-time signals."""
FULL_SYNC: Final = True

_SYSTEM: Final = ctypes.CDLL(None)
FENCE: Final = _SYSTEM.OSMemoryBarrier
_SOL_LOCAL, _LOCAL_PEERCRED, _XUCRED_BYTES = 0, 1, 76
_RUSAGE_INFO_V0: Final = 0

boot_ns: Final[Callable[[], int]] = partial(time.clock_gettime_ns, time.CLOCK_MONOTONIC_RAW)
"""Unlike time.monotonic, it counts the machine's sleep."""


class _Usage(ctypes.Structure):
    """struct rusage_info_v0. The two instants are in ticks since the boot; `ended` is 0 while the process lives."""

    _fields_ = (
        ("uuid", ctypes.c_uint8 * 16),
        ("others", ctypes.c_uint64 * 7),
        ("footprint", ctypes.c_uint64),
        ("started", ctypes.c_uint64),
        ("ended", ctypes.c_uint64),
    )


def _usage(pid: int) -> _Usage | None:
    """Return a process's resource usage, or None if it does not exist or belongs to another user."""
    usage = _Usage()
    return None if _SYSTEM.proc_pid_rusage(pid, _RUSAGE_INFO_V0, ctypes.byref(usage)) else usage


def boot_id() -> str:
    """Return the kernel's id of this boot, or an empty string if unavailable."""
    found = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(found))
    failed = _SYSTEM.sysctlbyname(b"kern.bootsessionuuid", found, ctypes.byref(size), None, ctypes.c_size_t(0))
    return "" if failed else found.value.decode("ascii", "replace")


def process_start(pid: int) -> int | None:
    """Return a process's start time, GONE if it has exited (even as a zombie), or None if unknown."""
    usage = _usage(pid)
    if usage is None:
        return None if has_process(pid) else GONE
    return GONE if usage.ended else int(usage.started)


def used_bytes(pid: int) -> int:
    """Return a process's memory, including compressed pages, or 0 if it has just died."""
    usage = _usage(pid)
    return 0 if usage is None else int(usage.footprint)


def input_until_end() -> Iterator[bytes]:
    """Return an iterator over standard input that ends when the parent closes it or exits."""
    return input_of(os.getppid())


def peer_uid(connection: socket.socket) -> int:
    """Return the user id of a Unix socket's peer, according to the kernel. Raises OSError."""
    found = connection.getsockopt(_SOL_LOCAL, _LOCAL_PEERCRED, _XUCRED_BYTES)  # struct xucred: version, uid, groups
    return int.from_bytes(found[4:8], sys.byteorder)


def new_memory(size: int) -> int:
    """Allocate memory to share with a worker process, and return the descriptor of its unlinked file."""
    fd = unnamed_file("callboard-child")
    os.ftruncate(fd, size)
    return fd
