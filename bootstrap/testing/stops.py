"""Simulation of a graceful shutdown, for jobs in tests."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from callboard.core.checks import whole
from callboard.core.errors import QueueError
from callboard.core.execution.stop_signal import put_up, stop_sign, take_down

if TYPE_CHECKING:
    from collections.abc import Generator

_CHECKS_MAX = 1_000_000


@contextmanager
def stopping(after: int = 0) -> Generator[None]:
    """Simulate a graceful shutdown within a `with` block, so that `current_job().stopping` is true.

    Args:
        after: The number of checks that still return False, 0 by default. A wait for the shutdown counts as one check
            and takes no time; while checks remain, it needs a timeout.

    Raises:
        InvalidArgument: `after` is not an integer from 0 to 1,000,000.
    """
    before = stop_sign()
    put_up(_Countdown(whole(after, "after", 0, _CHECKS_MAX)))
    try:
        yield
    finally:
        take_down()
        if before is not None:
            put_up(before)


class _Countdown:
    """A `StopSignal` that is set after a number of checks."""

    def __init__(self, left: int) -> None:
        self._left = left

    def seen(self, timeout_s: float | None) -> bool:
        if self._left and timeout_s is None:
            raise QueueError("this would wait for ever: give the wait a timeout, or begin with testing.stopping()")
        if self._left:
            self._left -= 1
            return False
        return True

    async def aseen(self, timeout_s: float | None) -> bool:
        return self.seen(timeout_s)
