"""Resources that survive an interrupt: an exception from a signal handler, such as Ctrl-C or a job's time limit.

Python runs handlers when a function begins, when a call of C code returns, and when a loop repeats. So an interrupt can
come between taking a resource and the `try` that returns it, or at the start of the cleanup itself.
"""

from __future__ import annotations

import queue  # not its names: gevent may replace SimpleQueue after this import
from contextlib import suppress

from callboard.backends.greenlets import yield_until


class Loan[C]:
    """A claim on a pooled connection. The borrower creates it first, so no interrupt can lose what the pool puts in."""

    connection: C | None = None


class Slots:
    """A fair semaphore that records its owners, so that `release` is right wherever `acquire` was interrupted.

    Call `acquire` inside the `try` that releases, and repeat a `release` that was interrupted. There is no lock: each
    step is one atomic operation on a list or a dict.
    """

    def __init__(self, count: int) -> None:
        """Create `count` free slots."""
        self.count = count
        self._owners: list[object] = []  # in order of arrival: the first `count` have a slot
        self._waiting: dict[object, queue.SimpleQueue[None]] = {}

    def acquire(self, owner: object, timeout_s: float) -> bool:
        """Wait for a slot, and return False if none came in time. Call `release` in either case."""
        self._owners.append(owner)
        if len(self._owners) <= self.count:
            return True
        return self.wait(owner, timeout_s)

    def wait(self, owner: object, timeout_s: float) -> bool:
        """Go on waiting, in the same position, after `acquire` has returned False."""
        granted = self._waiting[owner] = queue.SimpleQueue()
        timeout_s = yield_until(lambda: self._owners.index(owner) < self.count, timeout_s)
        if self._owners.index(owner) >= self.count:
            with suppress(queue.Empty):
                granted.get(timeout=timeout_s)
        del self._waiting[owner]
        return self._owners.index(owner) < self.count

    def release(self, owner: object) -> None:
        """Give up the owner's slot or its position among the waiters, if it has either."""
        if owner in self._owners:
            self._owners.remove(owner)
        if self._waiting:
            self._waiting.pop(owner, None)
            self._wake()

    def owners(self) -> list[object]:
        """Return those who have a slot."""
        return self._owners[: self.count]

    def resize(self, count: int) -> None:
        """Change the number of slots."""
        self.count = count
        self._wake()

    def _wake(self) -> None:
        for owner in self.owners():
            if (granted := self._waiting.get(owner)) is not None:
                granted.put(None)
