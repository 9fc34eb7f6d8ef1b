"""A limit on concurrent store calls. The calls that wait for it may then be made as one."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_ABANDON_S: Final = 0.1
"""The interval at which a waiting call checks whether its job still wants it."""


class StoreCall:
    """One store call, with a lock in place of a `Future`, which takes more CPU.

    Attributes:
        items: The queries that it adds to a group. None if it is made alone.
        woken: Held until it has an outcome, or its thread is to make the next call.
    """

    def __init__(self, run: Callable[[], Any], is_abandoned: Callable[[], object]) -> None:
        """Prepare a call that `run` makes alone."""
        self.run, self.is_abandoned = run, is_abandoned
        self.items: Sequence[Any] | None = None
        self.outcome: Any = None
        self.is_done = False
        self.woken = threading.Lock()
        self.woken.acquire()


class Lane:
    """Store calls of one kind, in order of arrival. It has no thread: the first caller of a group makes its call."""

    def __init__(
        self,
        width: int,
        stall_s: float,
        run_group: Callable[[list[Any]], Sequence[Any]] | None = None,
        group_max: int = 1,
    ) -> None:
        """Create an empty lane.

        Args:
            width: The most store calls at once.
            stall_s: The time for which a call waits while the store answers no other.
            run_group: Makes one store call of several calls' items, and returns a result for each call.
            group_max: The most calls in a group.
        """
        self._free, self._stall_s = width, stall_s
        self._run_group, self._group_max = run_group, group_max
        self._lock = threading.Lock()
        self.waiting: dict[StoreCall, None] = {}
        self._answered_s = 0.0

    def call(self, call: StoreCall) -> Any:
        """Return the result or the store's error. Raises StoreUnavailable in a stall, ConnectionError if abandoned."""
        with self._lock:
            if is_first := self._free > 0:
                self._free -= 1
            else:
                self.waiting[call] = None
        if not is_first:
            self._wait(call)
        if not call.is_done:
            self._lead(call)
        return call.outcome

    def _wait(self, call: StoreCall) -> None:
        begun_s = time.monotonic()
        while not call.woken.acquire(timeout=_ABANDON_S):
            is_abandoned = call.is_abandoned()
            with self._lock:
                is_stalled = time.monotonic() - max(begun_s, self._answered_s) > self._stall_s
                if call not in self.waiting or not (is_abandoned or is_stalled):
                    continue
                del self.waiting[call]
            if is_abandoned:
                raise ConnectionAbortedError
            raise StoreUnavailable(
                f"job store: the calls of this node's other jobs have had no answer for {self._stall_s:g} s, "
                "and take the connections that connections_max allows; nothing was sent"
            )

    def _lead(self, first: StoreCall) -> None:
        group = [first] if first.items is None else self._gather(first)
        outcomes = self._outcomes(group)
        with self._lock:
            if not isinstance(outcomes[0], StoreUnavailable):
                self._answered_s = time.monotonic()
            if (following := next(iter(self.waiting), None)) is None:
                self._free += 1
            else:
                del self.waiting[following]
                following.woken.release()
        for call, outcome in zip(group, outcomes, strict=True):
            call.outcome, call.is_done = outcome, True
            call.woken.release()

    def _gather(self, first: StoreCall) -> list[StoreCall]:
        with self._lock:
            others = [call for call in self.waiting if call.items is not None][: self._group_max - 1]
            for call in others:
                del self.waiting[call]
        return [first, *others]

    def _outcomes(self, group: list[StoreCall]) -> Sequence[Any]:
        try:
            if len(group) == 1 or self._run_group is None:
                return [group[0].run()]
            return self._run_group([call.items for call in group])
        except Exception as error:  # noqa: BLE001 - it is raised in the jobs
            if len(group) == 1 or isinstance(error, StoreUnavailable):
                return [error] * len(group)
        return [self._outcomes([call])[0] for call in group]  # only the one at fault gets the error
