"""Runs that fail after SIGTERM. Heroku and systemd send it to the programs of jobs too, which die of it."""

from __future__ import annotations

import signal
import subprocess
import time
from concurrent.futures import BrokenExecutor
from typing import TYPE_CHECKING, Final

from callboard.core.execution.error_groups import causes_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

_TERMINATED: Final = frozenset({-signal.SIGTERM, 128 + signal.SIGTERM})
"""The exit statuses of a program that SIGTERM has ended, and of a shell that ran one."""
_TERMINATED_WAIT_S: Final = 1.0
_FAILED_WAIT_S: Final = 0.05
"""Short, as programs often fail by themselves. But some, like ffmpeg, handle SIGTERM and exit as after an error."""
_POLL_S: Final = 0.01


def sigterm_wait_s(error: BaseException, exit_statuses: Iterable[int] = ()) -> float:
    """Return how long a failure waits for SIGTERM, which may reach a program first; 0 if no program has failed."""
    causes = causes_of(error, implicit=True).values()
    statuses = [*exit_statuses, *(one.returncode for one in causes if isinstance(one, subprocess.CalledProcessError))]
    if any(status in _TERMINATED for status in statuses) or any(isinstance(one, BrokenExecutor) for one in causes):
        return _TERMINATED_WAIT_S
    return _FAILED_WAIT_S if any(statuses) else 0.0


def wait_until(is_done: Callable[[], bool], timeout_s: float) -> bool:
    """Wait for a flag, and return it. This polls, since the signal handler that sets it can take no lock."""
    deadline_s = time.monotonic() + timeout_s
    while not is_done() and time.monotonic() < deadline_s:
        time.sleep(_POLL_S)
    return is_done()


async def wait_until_async(is_done: Callable[[], bool], timeout_s: float) -> None:
    """Wait as `wait_until` does, without blocking the event loop."""
    import asyncio  # noqa: PLC0415 - async jobs only

    deadline_s = time.monotonic() + timeout_s
    while not is_done() and time.monotonic() < deadline_s:  # noqa: ASYNC110 - see `wait_until`
        await asyncio.sleep(_POLL_S)
