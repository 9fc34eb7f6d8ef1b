"""Whether the node that runs the jobs of this process is stopping: who runs them puts up a sign, and jobs look."""

from __future__ import annotations

from typing import Protocol


class StopSignal(Protocol):
    """It says no until its node begins to stop, and yes from then on."""

    def seen(self, timeout_s: float | None) -> bool:
        """Wait for it, so many seconds at most; 0 only looks. Returns whether the node is stopping."""
        ...

    async def aseen(self, timeout_s: float | None) -> bool:
        """The same in an event loop, which goes on."""
        ...


_here: list[StopSignal] = []


def put_up(sign: StopSignal) -> None:
    """Have the jobs of this process look at this one."""
    _here[:] = [sign]


def take_down() -> None:
    """No node runs jobs here."""
    _here.clear()


def stop_sign() -> StopSignal | None:
    """The one of this process, if there is any."""
    return _here[0] if _here else None
