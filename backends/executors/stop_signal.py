"""The node's shutdown signal to all its worker processes: one descriptor that becomes readable and stays so."""

from __future__ import annotations

import math
import os
import time
from typing import TYPE_CHECKING, Final

from callboard.backends.system import WINDOWS, readable
from callboard.backends.waker import Waker
from callboard.core.execution.stop_signal import stop_sign

if TYPE_CHECKING:
    import asyncio

_WINDOWS_POLL_S: Final = 0.1
_POLL_S: Final = 0.25
"""The longest single wait. A time limit can be raised in a thread only between waits."""
_NODE_STOP_S: Final = 5.0
"""The time in which a node that got SIGTERM with its worker processes has begun to stop."""


class NodeStopSignal:
    """A `callboard.core.execution.stop_signal.StopSignal` built on a waker that is never cleared.

    Attributes:
        has_sigterm: This worker process has got SIGTERM itself.
    """

    def __init__(self, fd: int | None = None) -> None:
        """Create a signal, or attach to an existing one by its descriptor. Raises OSError."""
        self._waker = Waker() if fd is None else None
        self.fd = self._waker.fileno() if self._waker else fd or 0
        self.in_worker_process = False
        self.has_sigterm = False

    def is_sigterm_to_all(self) -> bool:
        """Return True if this process has got SIGTERM, and its node stops. Only after the former does it wait."""
        return self.has_sigterm and self.seen(_NODE_STOP_S)

    def show(self) -> None:
        """Signal that the node is stopping. Idempotent."""
        if self._waker is not None:
            self._waker.notify()

    def close(self) -> None:
        """Close the descriptor if it was created here. Idempotent and thread-safe."""
        if self._waker is not None:
            self._waker.close()

    def seen(self, timeout_s: float | None) -> bool:
        """See StopSignal."""
        end_s = None if timeout_s is None else time.monotonic() + timeout_s
        while True:
            left_s = _POLL_S if end_s is None else max(end_s - time.monotonic(), 0.0)
            if readable(min(left_s, _POLL_S), self.fd):
                return True
            if left_s <= 0:
                return False

    async def aseen(self, timeout_s: float | None) -> bool:
        """See StopSignal."""
        import asyncio  # noqa: PLC0415 - costs 40 ms, and most apps have no async job

        if WINDOWS:  # its loop can't watch sockets
            end_s = math.inf if timeout_s is None else time.monotonic() + timeout_s
            while not (shown := self.seen(0.0)) and time.monotonic() < end_s:  # noqa: ASYNC110 - it is another process's
                await asyncio.sleep(_WINDOWS_POLL_S)
            return shown
        loop = asyncio.get_running_loop()
        signalled: asyncio.Future[None] = loop.create_future()
        fd = os.dup(self.fd)  # a loop knows one reader for each descriptor, and several jobs may wait
        try:
            loop.add_reader(fd, _resolve, signalled)
            done, _ = await asyncio.wait([signalled], timeout=timeout_s)
            return bool(done)
        finally:
            loop.remove_reader(fd)
            os.close(fd)


def node_signal() -> NodeStopSignal | None:
    """Return the signal of this worker process's node; None where a test or a command like `replay` runs jobs."""
    stop_signal = stop_sign()
    return stop_signal if isinstance(stop_signal, NodeStopSignal) and stop_signal.in_worker_process else None


def has_sigterm() -> bool:
    """Return True if this is a worker process that has got SIGTERM."""
    stop_signal = node_signal()
    return stop_signal is not None and stop_signal.has_sigterm


def _resolve(shown: asyncio.Future[None]) -> None:
    """Resolve the future once. The loop keeps calling this until the reader is removed."""
    if not shown.done():
        shown.set_result(None)
