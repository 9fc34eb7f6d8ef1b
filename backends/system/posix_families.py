"""Process trees on systems without subreapers: a process group, and an environment mark for those that leave it."""

from __future__ import annotations

import os
import secrets
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NoReturn

assert sys.platform != "win32"  # noqa: S101 - for type checkers

from callboard.backends.system import posix_guard  # noqa: E402 - as above
from callboard.backends.system.posix import raise_file_limit  # noqa: E402 - as above

if TYPE_CHECKING:
    from collections.abc import Mapping

_GUARD_END_S: Final = 10.0


class Families:
    """A node's process trees. A guard kills them if the node dies, which they can't do while a job has the GIL."""

    def __init__(self) -> None:
        self._guard: subprocess.Popen[bytes] | None = None
        self._living: dict[int, str] = {}

    def start(self, module: str, environment: Mapping[str, str], sock: socket.socket, memory: int | str) -> Family:
        """Run a module as a worker process, with piped streams, and pass it a socket and memory. Raises OSError."""
        raise_file_limit()  # macOS begins with 256, and a worker process takes five
        if self._guard is None or self._guard.poll() is not None:
            self._start_guard()
        family = Family(module, environment, sock, int(memory))
        self._living[family.process.pid] = family.mark
        self._send_to_guard(family.process.pid, family.mark)
        return family

    def forget(self, family: Family) -> None:
        """Stop tracking a tree that was cleaned up. Call this from the thread that starts them."""
        if self._living.get(family.process.pid) == family.mark:
            del self._living[family.process.pid]
            self._send_to_guard(family.process.pid, "")

    def close(self) -> None:
        """Stop the guard, which kills any remaining processes. Idempotent."""
        guard, self._guard = self._guard, None
        if guard is not None:
            try:
                guard.communicate(timeout=_GUARD_END_S)
            except subprocess.TimeoutExpired:
                guard.kill()
                guard.wait()

    def _start_guard(self) -> None:
        self.close()
        self._guard = subprocess.Popen(  # noqa: S603 - our own interpreter, our own file
            [sys.executable, "-I", "-S", posix_guard.__file__],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
            bufsize=0,
        )
        for pid, mark in self._living.items():
            self._send_to_guard(pid, mark)

    def _send_to_guard(self, pid: int, mark: str) -> None:
        if self._guard is not None and self._guard.stdin is not None:
            with suppress(BrokenPipeError):  # somebody has killed it: the next worker process gets a new one
                self._guard.stdin.write(f"{pid} {mark}\n".encode())


class Family:
    """One worker process, and all that it starts.

    Attributes:
        inherited: The details that the worker process needs to attach to its socket and shared memory.
    """

    def __init__(self, module: str, environment: Mapping[str, str], sock: socket.socket, memory: int) -> None:
        """See `Families.start`."""
        self.mark = secrets.token_hex(8)
        self.inherited: tuple[int | bytes, int | str] = (sock.fileno(), memory)
        self.process = subprocess.Popen(  # noqa: S603 - our own interpreter, our own module
            [sys.executable, "-P", "-m", module],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={**environment, posix_guard.MARK: self.mark},
            pass_fds=(sock.fileno(), memory),
            start_new_session=True,
        )

    def limit_memory(self, max_bytes: int) -> None:
        """Do nothing: the node polls instead."""
        del max_bytes

    def signal(self, number: int) -> bool:
        """Signal only the worker process. Return True, as this platform has signals between processes."""
        if self.process.returncode is None:
            with suppress(ProcessLookupError):
                os.kill(self.process.pid, number)
        return True

    def kill(self) -> None:
        """Kill the worker process. Its descendants die with it, or in `kill_descendants`."""
        if self.process.returncode is None:  # else its pid may have been reused
            posix_guard.kill_group(self.process.pid)

    def kill_descendants(self) -> list[str]:
        """Kill the descendants of a process that just exited, in about 20 ms. Return warnings about survivors."""
        posix_guard.kill_group(self.process.pid)  # no other process gets its number while its group has members
        return posix_guard.kill_marked([self.mark])


def take_socket(inherited: int | bytes) -> socket.socket:
    """Open, in a worker process, the socket that its node passed to it."""
    sock = socket.socket(fileno=int(inherited))
    sock.set_inheritable(False)
    return sock


def end_own_family() -> NoReturn:
    """Kill the calling worker process's group after its node has gone. The guard finds processes that left it."""
    with suppress(OSError):
        os.killpg(os.getpid(), signal.SIGKILL)
    os._exit(0)
