"""macOS."""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import time
from functools import partial
from typing import TYPE_CHECKING, Final

assert sys.platform == "darwin"  # noqa: S101 - for type checkers

from callboard.backends.system.common import PairRinger, stored_spelling  # noqa: E402 - as above
from callboard.backends.system.posix import has_process, input_of, unnamed_file  # noqa: E402
from callboard.core.cluster.lives import GONE  # noqa: E402

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterator

SOFT_SIGNAL: Final = signal.SIGUSR2
"""There are no real-time signals."""
FULL_SYNC: Final = True
Ringer: Final = PairRinger

_SYSTEM: Final = ctypes.CDLL(None)
FENCE: Final = _SYSTEM.OSMemoryBarrier
_SOL_LOCAL, _LOCAL_PEERCRED, _XUCRED_BYTES = 0, 1, 76
_RUSAGE_INFO_V0: Final = 0

boot_ns: Final[Callable[[], int]] = partial(time.clock_gettime_ns, time.CLOCK_MONOTONIC_RAW)
"""Unlike time.monotonic, it counts the machine's sleep."""


class _Usage(ctypes.Structure):
    """struct rusage_info_v0. The two instants are in ticks since the boot; `ended` is 0 while the process lives."""

    _fields_ = (("uuid", ctypes.c_uint8 * 16), ("others", ctypes.c_uint64 * 7), ("footprint", ctypes.c_uint64),
                ("started", ctypes.c_uint64), ("ended", ctypes.c_uint64))


def _usage(pid: int) -> _Usage | None:
    """None: there is no such process, or it is another user's."""
    usage = _Usage()
    return None if _SYSTEM.proc_pid_rusage(pid, _RUSAGE_INFO_V0, ctypes.byref(usage)) else usage


def boot_id() -> str:
    """The kernel's id of this boot of the machine; "" where it tells none."""
    found = ctypes.create_string_buffer(64)
    size = ctypes.c_size_t(len(found))
    failed = _SYSTEM.sysctlbyname(b"kern.bootsessionuuid", found, ctypes.byref(size), None, ctypes.c_size_t(0))
    return "" if failed else found.value.decode("ascii", "replace")


def process_space() -> list[str] | None:
    """Nothing but the machine and its boot gives pids a meaning."""
    return []


def process_start(pid: int) -> int | None:
    """When the process with this pid started; GONE; None if it can't be told. A dead one may wait for its parent."""
    usage = _usage(pid)
    if usage is None:
        return None if has_process(pid) else GONE
    return GONE if usage.ended else int(usage.started)


def resident_bytes(pid: int) -> int:
    """Memory of a process, with what the system has compressed of it; 0 when it has just died."""
    usage = _usage(pid)
    return 0 if usage is None else int(usage.footprint)


def limit_own_memory(max_bytes: int, threads: int) -> None:
    """Nothing: the system heeds no such limit. The node watches its children instead."""
    del max_bytes, threads


def input_until_end() -> Iterator[bytes]:
    """What the parent says on standard input, until it closes that or ends."""
    return input_of(os.getppid())


def global_barrier() -> tuple[Callable[[], object], Callable[[], int]] | None:
    """None reaches other processes."""
    return None


def peer_uid(connection: socket.socket) -> int:
    """The user id of the process at the other end of a Unix socket, as the kernel knows it. Raises OSError."""
    found = connection.getsockopt(_SOL_LOCAL, _LOCAL_PEERCRED, _XUCRED_BYTES)  # struct xucred: version, uid, groups
    return int.from_bytes(found[4:8], sys.byteorder)


def true_path(path: str) -> str:
    """The one name of a file, however it was reached and spelt."""
    return stored_spelling(os.path.realpath(path))


def new_memory(size: int) -> int:
    """Where so many bytes are that a child can share: the descriptor of a file that has no path."""
    fd = unnamed_file("callboard-child")
    os.ftruncate(fd, size)
    return fd
