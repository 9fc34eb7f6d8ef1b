"""The shutdown signal of this process's node. The executor installs it, and jobs check it."""

from __future__ import annotations

from typing import Protocol


class StopSignal(Protocol):
    """A flag that is set when the node starts to shut down, and stays set."""

    def seen(self, timeout_s: float | None) -> bool:
        """Wait up to `timeout_s` seconds (0 only checks), and return True if the node is stopping."""
        ...

    async def aseen(self, timeout_s: float | None) -> bool:
        """Do the same without blocking the event loop."""
        ...


_here: list[StopSignal] = []


def put_up(sign: StopSignal) -> None:
    """Install the signal for the jobs of this process."""
    _here[:] = [sign]


def take_down() -> None:
    """Remove the signal, because no node runs jobs in this process any more."""
    _here.clear()


def stop_sign() -> StopSignal | None:
    """Return this process's signal, or None."""
    return _here[0] if _here else None
