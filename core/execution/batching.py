"""The rules of `@callboard.batched`: which items share a call, and what each caller gets from it.

A batch is due when it is full, or when its oldest item has waited long enough. If the function raises, the halves of
the batch go before newer items, until a bad item is alone. Threads and event loops are in `backends/batching`.
"""

from __future__ import annotations

import copy
import math
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import RetryLater, Snooze

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.execution.batch_timeouts import Caller

_HUNG: Final = "another call of the batched function hangs, so its process is being replaced"
_SLOW_S: Final = 0.1
"""Shorter calls are not recorded as waits, which takes a pass over all requests."""


class SharedResult(Exception):
    """Raised for a batch whose items have all got one mutable object. Each then gets a call of its own."""


class BatchOptions(NamedTuple):
    """The name of a batched function, and the validated arguments of its decorator."""

    name: str
    size: int
    wait_s: float
    split_on_error: bool
    copy: bool | None = None


@dataclass(slots=True, eq=False, repr=False)
class Request:
    """One caller's item.

    Attributes:
        notify: Wakes the caller once `outcome` is set.
        caller: The run of the job that waits, if other jobs share its process.
        outcome: The item's result, or the exception to raise.
        is_withdrawn: The caller has stopped waiting, as after a cancel or a timeout.
    """

    item: Any
    arrived_s: float
    notify: Callable[[], object]
    caller: Caller | None = None
    outcome: Any = None
    is_withdrawn: bool = False

    @property
    def isolated_to(self) -> Caller | None:
        """The run whose items alone may share a call with this one; None if all may."""
        return self.caller if self.caller is not None and self.caller.timeouts else None

    def result(self) -> Any:
        """Return the item's result, or raise its exception."""
        try:
            if isinstance(self.outcome, BaseException):
                raise self.outcome
            return self.outcome
        finally:
            self.outcome = None  # else it forms a cycle with its traceback, which keeps the job's variables


class BatchQueue:
    """The requests of one function, which runs one batch at a time. Not thread-safe.

    Attributes:
        running: The batch between `take` and `finish`.
    """

    def __init__(self, options: BatchOptions) -> None:
        self.running: Sequence[Request] = ()
        self._options = options
        self._waiting: dict[Request, None] = {}  # an ordered set
        self._halves: list[Sequence[Request]] = []  # a stack
        self._callers: set[Caller | None] = set()  # those of the running batch
        self._started_s = 0.0
        self._flushed_s = -math.inf
        self._is_hung = False

    @property
    def is_idle(self) -> bool:
        """True if no request waits or runs."""
        return not (self.running or self._waiting or self._halves)

    @property
    def is_abandoned(self) -> bool:
        """True while a batch runs that no caller waits for."""
        return bool(self.running) and all(request.is_withdrawn for request in self.running)

    def add(self, request: Request) -> bool:
        """Queue a request, and return True if that changes when the next batch is due."""
        if self._is_hung:
            _answer(request, Snooze(0, _HUNG))
            return False
        self._waiting[request] = None
        if request.caller is not None:
            request.caller.waits[request] = partial(self._record_unfinished, request)
        return len(self._waiting) in (1, self._options.size)

    def withdraw(self, request: Request, now_s: float) -> Sequence[Request]:
        """Keep a request out of further calls. Return the running batch if this was the last caller to wait for it."""
        request.is_withdrawn = True
        self._waiting.pop(request, None)
        if request.caller is not None and request.caller.waits.pop(request, None) is not None:
            self._record_unfinished(request, now_s)
        return self.running if request in self.running and self.is_abandoned else ()

    def flush(self, now_s: float) -> None:
        """Make the waiting requests due."""
        self._flushed_s = now_s

    def give_up(self, now_s: float) -> None:
        """Snooze the callers behind the running batch, now and until it ends."""
        self._is_hung = True
        for request in chain(self._waiting, *self._halves):
            if request.caller is not None and not request.is_withdrawn:  # its timeout may cross the snooze
                request.caller.given_up_s = max(request.caller.given_up_s, self._held_up_s(request, now_s))
            _answer(request, Snooze(0, _HUNG))
        self._waiting.clear()
        self._halves.clear()

    def delay_s(self, now_s: float) -> float | None:
        """Return the time until the waiting requests are due, or None if there are none."""
        if not self._waiting:
            return None
        if len(self._waiting) >= self._options.size:
            return 0.0
        oldest = next(iter(self._waiting))
        if oldest.isolated_to is not None or oldest.arrived_s <= self._flushed_s:
            return 0.0
        return max(oldest.arrived_s + self._options.wait_s - now_s, 0.0)

    def take(self, now_s: float) -> Sequence[Request]:
        """Return the batch to run now, which is empty if none is due."""
        while self._halves and not self.running:
            self.running = [request for request in self._halves.pop() if not request.is_withdrawn]
        if not self.running and self.delay_s(now_s) == 0:
            only = next(iter(self._waiting)).isolated_to
            self.running = list(islice((one for one in self._waiting if one.isolated_to is only), self._options.size))
            for request in self.running:
                del self._waiting[request]
        self._callers = {request.caller for request in self.running}
        self._started_s = now_s
        return self.running

    def finish(self, outcomes: list[Any] | BaseException, now_s: float) -> None:
        """End the running batch, with an outcome for each item or with what the function has raised."""
        batch = self.running
        if now_s - self._started_s > _SLOW_S:
            for request in chain(batch, self._waiting, *self._halves):
                if request.caller is not None and not request.is_withdrawn:
                    request.caller.finished_s = max(request.caller.finished_s, self._held_up_s(request, now_s))
        self.running = ()
        self._is_hung = False
        if isinstance(outcomes, SharedResult):
            self._halves += [[request] for request in reversed(batch)]
            return
        if isinstance(outcomes, BaseException):
            # A request to come back later is not about one item, and smaller batches would only add to the load.
            if self._options.split_on_error and len(batch) > 1 and not isinstance(outcomes, RetryLater | Snooze):
                middle = len(batch) // 2
                self._halves += [batch[middle:], batch[:middle]]
                return
            outcomes = [outcomes] * len(batch)
        for request, outcome in zip(batch, outcomes, strict=True):
            may_be_shared = isinstance(outcome, BaseException) and len(batch) > 1
            _answer(request, _copy_error(outcome) if may_be_shared else outcome)

    def _record_unfinished(self, request: Request, now_s: float) -> None:
        if request.caller is not None:
            request.caller.unfinished_s = max(request.caller.unfinished_s, self._held_up_s(request, now_s))

    def _held_up_s(self, request: Request, now_s: float) -> float:
        """Return the time for which a request has waited for the running batch, if that has other jobs' items."""
        has_others = self.running and self._callers != {request.caller}
        return now_s - max(self._started_s, request.arrived_s) if has_others else 0.0


def _answer(request: Request, outcome: Any) -> None:
    if request.caller is not None:
        request.caller.waits.pop(request, None)
    if not request.is_withdrawn:
        request.outcome = outcome
        request.notify()


def _copy_error(error: BaseException) -> BaseException:
    """Copy an exception for one caller. A shared one would collect the frames, notes and context of every job."""
    try:
        duplicate = _new_error(error)
        duplicate.args = error.args
        vars(duplicate).update(vars(error))
        if hasattr(error, "__notes__"):
            duplicate.__notes__ = list(error.__notes__)
        duplicate.__cause__ = error.__cause__
        duplicate.__context__ = error.__context__
        duplicate.__suppress_context__ = error.__suppress_context__
    except Exception:  # noqa: BLE001 - a class that can't be copied is still the right one to catch
        return error
    return duplicate.with_traceback(error.__traceback__)


def _new_error(error: BaseException) -> BaseException:
    try:
        return copy.copy(error)
    except Exception:  # noqa: BLE001 - many constructors do not accept their own `args`, as those of HTTP clients
        return type(error).__new__(type(error), *error.args)
