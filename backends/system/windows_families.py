"""Process trees on Windows: job objects, which no process can leave, and which are killed when the node exits."""

from __future__ import annotations

import ctypes
import os
import socket
import subprocess
import sys
import threading
from typing import TYPE_CHECKING, Final, NoReturn

assert sys.platform == "win32"  # noqa: S101 - for type checkers

from callboard.backends.system.windows import KERNEL, real_python  # noqa: E402 - as above

if TYPE_CHECKING:
    from collections.abc import Mapping

_EXTENDED_LIMITS: Final = 9
_LIMIT_PROCESS_MEMORY: Final = 0x100
_DIE_WITHOUT_A_DIALOG: Final = 0x400
_KILL_ON_CLOSE: Final = 0x2000
_MAY_LIMIT_AND_END: Final = 0x100 | 0x1


class _Basics(ctypes.Structure):
    """JOBOBJECT_BASIC_LIMIT_INFORMATION."""

    _fields_ = (
        ("times", ctypes.c_int64 * 2),
        ("flags", ctypes.c_uint32),
        ("working_set", ctypes.c_size_t * 2),
        ("processes", ctypes.c_uint32),
        ("affinity", ctypes.c_size_t),
        ("classes", ctypes.c_uint32 * 2),
    )


class _Limits(ctypes.Structure):
    """JOBOBJECT_EXTENDED_LIMIT_INFORMATION."""

    _fields_ = (
        ("basics", _Basics),
        ("io", ctypes.c_uint64 * 6),
        ("process_bytes", ctypes.c_size_t),
        ("others", ctypes.c_size_t * 3),
    )


class Families:
    """A node's process trees. They need no guard process."""

    def start(self, module: str, environment: Mapping[str, str], sock: socket.socket, memory: int | str) -> Family:
        """Run a module as a worker process, with piped streams, and pass it a socket and memory. Raises OSError."""
        return Family(module, environment, sock, str(memory))

    def forget(self, family: Family) -> None:
        """Do nothing: trees are not tracked."""
        del family

    def close(self) -> None:
        """Do nothing: there is no guard to stop."""


class Family:
    """One worker process, and all that it starts.

    Attributes:
        inherited: The details that the worker process needs to attach to its socket and shared memory.
    """

    def __init__(self, module: str, environment: Mapping[str, str], sock: socket.socket, memory: str) -> None:
        """See `Families.start`. The process waits for its first input: it starts nothing before it is a member."""
        self._lock = threading.Lock()  # else `kill` could use a closed and reused handle
        python = real_python()
        of_venv = {} if python == sys.executable else {"__PYVENV_LAUNCHER__": sys.executable}  # as that python.exe does
        self.process = subprocess.Popen(  # noqa: S603 - our own interpreter, our own module
            [python, "-P", "-m", module],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={**environment, **of_venv},
            creationflags=subprocess.CREATE_NO_WINDOW,
        )  # Ctrl-C can't reach it
        self._job = ctypes.c_void_p(KERNEL.CreateJobObjectW(None, None))
        try:
            self._limit(0)
            self._join()
            self.inherited: tuple[int | bytes, int | str] = (sock.share(self.process.pid), memory)
        except OSError:
            self.process.kill()
            self.process.communicate()
            self.kill_descendants()
            raise

    def _join(self) -> None:
        process = ctypes.c_void_p(KERNEL.OpenProcess(_MAY_LIMIT_AND_END, 0, self.process.pid))
        try:
            if not KERNEL.AssignProcessToJobObject(self._job, process):
                raise ctypes.WinError(ctypes.get_last_error())
        finally:
            KERNEL.CloseHandle(process)

    def _limit(self, max_bytes: int) -> None:
        flags = _KILL_ON_CLOSE | _DIE_WITHOUT_A_DIALOG | (_LIMIT_PROCESS_MEMORY if max_bytes else 0)
        limits = _Limits(basics=_Basics(flags=flags), process_bytes=max_bytes)
        if not KERNEL.SetInformationJobObject(self._job, _EXTENDED_LIMITS, ctypes.byref(limits), ctypes.sizeof(limits)):
            raise ctypes.WinError(ctypes.get_last_error())

    def limit_memory(self, max_bytes: int) -> None:
        """Limit the memory of each process in the tree separately. Raises OSError."""
        with self._lock:
            if self._job:
                self._limit(max_bytes)

    def signal(self, number: int) -> bool:
        """Return False: Windows has no signals between processes."""
        del number
        return False

    def kill(self) -> None:
        """Kill them all. Idempotent."""
        with self._lock:
            if self._job:
                KERNEL.TerminateJobObject(self._job, 1)

    def kill_descendants(self) -> list[str]:
        """Kill the descendants of a worker process that has exited. None can survive, so there are no warnings."""
        self.kill()
        with self._lock:
            job, self._job = self._job, ctypes.c_void_p()
        KERNEL.CloseHandle(job)
        return []


def take_socket(inherited: int | bytes) -> socket.socket:
    """Open, in a worker process, the socket that its node passed to it."""
    sock = socket.fromshare(bytes(inherited))
    sock.set_inheritable(False)
    return sock


def end_own_family() -> NoReturn:
    """Exit a worker process whose node has gone. Its job object has ended with the node."""
    os._exit(0)
