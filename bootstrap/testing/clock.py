"""A clock that stands still until a test moves it."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final, Protocol

from callboard.core.checks import seconds
from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable

_START: Final = datetime(2024, 1, 1, tzinfo=UTC)
_BOOTED_S: Final = 100_000.0


class Watcher(Protocol):
    """An object with timed work, such as a test queue with schedules."""

    def next_look_s(self) -> float | None:
        """Return the Unix time at which work is next due, or None if there is none."""
        ...

    def look(self) -> None:
        """Do the work that is due."""
        ...


class FakeClock:
    """A clock for tests that stands still until `advance` is called.

    Pass it to `memory_queue` to control delays, retries and schedules. It does not affect `datetime.now()` in your
    code.

    Args:
        start: The initial time, with a time zone. The default is 2024-01-01 00:00 UTC.

    Example:
        >>> from callboard import testing
        >>> clock = testing.FakeClock()
        >>> queue = testing.memory_queue(clock)
        >>> job_id = queue.push(send_receipt.bind(17), delay=60)
        >>> len(testing.drain(queue).completed)
        0
        >>> clock.advance(60)
        >>> len(testing.drain(queue).completed)
        1
    """

    def __init__(self, start: datetime = _START) -> None:
        """Set the clock to `start`.

        Raises:
            InvalidArgument: `start` has no time zone.
        """
        if start.tzinfo is None:
            raise InvalidArgument(f"FakeClock's start needs a time zone, as in {start!r}.replace(tzinfo=UTC)")
        self._started_s = start.timestamp()
        self._passed_s = 0.0
        self._watchers: list[Watcher] = []

    def boot_s(self) -> float:
        """Return the monotonic time, in seconds since an arbitrary start."""
        return _BOOTED_S + self._passed_s

    def wall_s(self) -> float:
        """Return the Unix time in seconds."""
        return self._started_s + self._passed_s

    def now(self) -> datetime:
        """Return the current time as a datetime in UTC."""
        return datetime.fromtimestamp(self.wall_s(), UTC)

    def advance(self, by: float | timedelta) -> None:
        """Move the clock forward.

        Cron entries and debounced jobs of the queues that use this clock are pushed on the way, each at its due time.
        No job runs until you call `drain`.

        Args:
            by: The time to add, in seconds or as a timedelta.

        Raises:
            InvalidArgument: `by` is negative or not a duration.
        """
        target_s = self._passed_s + seconds(by, "advance")
        while (next_s := self._next_work_s()) is not None and next_s - self._started_s <= target_s:
            self._passed_s = max(self._passed_s, next_s - self._started_s)
            for watcher in tuple(self._watchers):
                watcher.look()
        self._passed_s = max(self._passed_s, target_s)

    def watch(self, watcher: Watcher) -> Callable[[], None]:
        """Register timed work for `advance` to run. `memory_queue` calls this for its schedules.

        Args:
            watcher: An object whose `look()` is called when the clock reaches its `next_look_s()`.

        Returns:
            A function that unregisters the watcher.
        """
        self._watchers.append(watcher)
        return lambda: self._watchers.remove(watcher)

    def _next_work_s(self) -> float | None:
        check_times = [due_s for watcher in self._watchers if (due_s := watcher.next_look_s()) is not None]
        return min(check_times, default=None)

    def __repr__(self) -> str:
        """Return a representation with the current time."""
        return f"<FakeClock at {self.now().isoformat()}>"
