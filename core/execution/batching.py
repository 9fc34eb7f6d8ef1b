"""The rules of `@callboard.batched`: which items share a call, and what each caller gets from it.

A batch is due when it is full, or when its oldest item has waited long enough. If the function raises, the halves of
the batch go before newer items, until a bad item is alone. Threads and event loops are in `backends/batching`.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Mapping, Sequence, Sized
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from itertools import islice
from typing import Any, NamedTuple

from callboard.core.errors import RetryLater, Snooze, UsageError


class BatchOptions(NamedTuple):
    """The name of a batched function, and the validated arguments of its decorator."""

    name: str
    size: int
    wait_s: float
    split_on_error: bool


@dataclass(slots=True, eq=False, repr=False)
class Request:
    """One caller's item.

    Attributes:
        notify: Wakes the caller once `outcome` is set.
        outcome: The item's result, or the exception to raise.
        is_withdrawn: The caller has stopped waiting, as after a cancel or a timeout.
    """

    item: Any
    arrived_s: float
    notify: Callable[[], object]
    outcome: Any = None
    is_withdrawn: bool = False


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

    @property
    def is_idle(self) -> bool:
        """True if no request waits or runs."""
        return not (self.running or self._waiting or self._halves)

    def add(self, request: Request) -> bool:
        """Queue a request, and return True if that changes when the next batch is due."""
        self._waiting[request] = None
        return len(self._waiting) in (1, self._options.size)

    def withdraw(self, request: Request) -> Sequence[Request]:
        """Keep a request out of further calls. Return the running batch if this was the last caller to wait for it."""
        request.is_withdrawn = True
        self._waiting.pop(request, None)
        if request in self.running and all(other.is_withdrawn for other in self.running):
            return self.running
        return ()

    def delay_s(self, now_s: float) -> float | None:
        """Return the time until the waiting requests are due, or None if there are none."""
        if not self._waiting:
            return None
        if len(self._waiting) >= self._options.size:
            return 0.0
        oldest = next(iter(self._waiting))
        return max(oldest.arrived_s + self._options.wait_s - now_s, 0.0)

    def take(self, now_s: float) -> Sequence[Request]:
        """Return the batch to run now, which is empty if none is due."""
        while self._halves and not self.running:
            self.running = [request for request in self._halves.pop() if not request.is_withdrawn]
        if not self.running and self.delay_s(now_s) == 0:
            self.running = list(islice(self._waiting, self._options.size))
            for request in self.running:
                del self._waiting[request]
        return self.running

    def finish(self, outcomes: list[Any] | BaseException) -> None:
        """End the running batch, with an outcome for each item or with what the function has raised."""
        batch = self.running
        self.running = ()
        if isinstance(outcomes, BaseException):
            # A request to come back later is not about one item, and smaller batches would only add to the load.
            if self._options.split_on_error and len(batch) > 1 and not isinstance(outcomes, RetryLater | Snooze):
                middle = len(batch) // 2
                self._halves += [batch[middle:], batch[:middle]]
                return
            outcomes = [outcomes] * len(batch)
        for request, outcome in zip(batch, outcomes, strict=True):
            if not request.is_withdrawn:
                may_be_shared = isinstance(outcome, BaseException) and len(batch) > 1
                request.outcome = _copy_error(outcome) if may_be_shared else outcome
                request.notify()


def outcomes_of(returned: Any, items: int, name: str) -> list[Any]:
    """Return each item's part of what the function has returned. If that does not fit, each gets an error."""
    kind = returned.__class__
    if issubclass(kind, str | bytes | Mapping | AbstractSet) or not issubclass(kind, Iterable):
        problem = "None" if returned is None else f"a value of type {kind.__name__}"
    elif hasattr(kind, "columns"):  # iterating over a data frame gives its columns, and not its rows
        problem = f"a {kind.__name__}"
    elif not issubclass(kind, Sized):
        problem = f"an iterator ({kind.__name__})"
    else:
        outcomes = list(returned)
        if len(outcomes) == items:
            return outcomes
        problem = f"a list of {len(outcomes):,}"
    error = UsageError(
        f"the batched function {name} returned {problem} for a batch of {items:,}: "
        "return a list with one result or exception for each item, in the same order"
    )
    return [error] * items


def result_of(outcome: Any) -> Any:
    """Return an item's result, or raise its exception."""
    if isinstance(outcome, BaseException):
        raise outcome
    return outcome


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
