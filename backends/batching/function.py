"""One call of a batched function. Its callers make it in an empty context, since it belongs to no job."""

from __future__ import annotations

import copy
from contextvars import ContextVar
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING, Any, Final, Self

from callboard.backends.interpreter.error_frames import release_frames
from callboard.backends.interpreter.plain_data import is_unshared
from callboard.core.errors import UsageError
from callboard.core.execution.batch_copies import copy_result, objects_in
from callboard.core.execution.batch_restores import save_items
from callboard.core.execution.batch_results import ResultChecks

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.execution.batching import BatchOptions, Request

_running: Final[ContextVar[BatchOptions | None]] = ContextVar("callboard_batch_function", default=None)


class BatchFunction:
    """The user's function from a list to a list."""

    def __init__(self, function: Callable[[list[Any]], Any], options: BatchOptions) -> None:
        self.options = options
        self.is_async = iscoroutinefunction(function) or iscoroutinefunction(type(function).__call__)
        self.checks = ResultChecks(options)
        self._function = function

    def call(self, batch: Sequence[Request]) -> list[Any]:
        """Return the outcome of each item. Raises what the function raises."""
        with _Call(self, batch) as call:
            return call.outcomes_of([self._function(call.items)])

    async def acall(self, batch: Sequence[Request]) -> list[Any] | BaseException:
        """Return the outcome of each item, or what the async function has raised."""
        try:
            with _Call(self, batch) as call:
                return call.outcomes_of([await self._function(call.items)])
        except (Exception, SystemExit) as error:  # noqa: BLE001 - callers raise it; a SystemExit would stop the loop
            return error

    def refuse_recursion(self) -> None:
        """Raise UsageError within the function itself, where a call would wait for its own end."""
        if _running.get() is self.options:
            raise UsageError(
                f"the batched function {self.options.name} calls itself: move its body into a plain function, "
                "and call that"
            )


class _Call:
    """The copies around one call. An error in making them, as on a full device, splits the batch like any other."""

    def __init__(self, function: BatchFunction, batch: Sequence[Request]) -> None:
        options = function.options
        _running.set(options)
        self._function = function
        self._batch = batch
        self.items = [copy.deepcopy(request.item) if options.copy else request.item for request in batch]
        self._objects = [objects_in(item) for item in self.items] if options.copy is None else []
        self._restores = save_items(self._objects) if options.split_on_error and len(batch) > 1 else []

    def __enter__(self) -> Self:
        self._function.checks.begin_call()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        for request, restores in zip(self._batch, self._restores, strict=False):
            if kind is not None and not request.is_withdrawn:  # a caller that has left may be using its item
                for restore in restores:
                    try:
                        restore()
                    except Exception as error:  # noqa: BLE001 - the other items are still restored
                        self._function.checks.note_not_restored(error)
        self._restores = []

    def outcomes_of(self, holder: list[Any]) -> list[Any]:
        """Return each item's part of what the function has returned, safe from its next call.

        That value comes in a list, which must be the caller's only reference to it: see `is_unshared`.
        """
        checks = self._function.checks
        is_new = self._function.options.copy is None and is_unshared(holder)
        outcomes = checks.outcomes_of(holder[0], len(self._batch))
        if is_new:  # the function has kept nothing that its next call could overwrite
            checks.check_reuse([], ())
            return outcomes
        if self._function.options.copy is not False:
            checks.check_distinct(outcomes)
        if self._function.options.copy:
            # The deep copy of a tensor's row would have the whole tensor.
            return [one if isinstance(one, BaseException) else copy.deepcopy(copy_result(one, ())) for one in outcomes]
        if self._function.options.copy is None:
            of_items = set[int]().union(*self._objects)
            checks.check_reuse(outcomes, of_items)
            outcomes = [copy_result(one, of_items, checks.needs_copy) for one in outcomes]
        return outcomes


def released(outcomes: list[Any] | BaseException) -> list[Any] | BaseException:
    """Free what the errors of a call keep, such as tensors. The next call starts before their jobs have ended."""
    for outcome in outcomes if isinstance(outcomes, list) else [outcomes]:
        if isinstance(outcome, BaseException):
            release_frames(outcome)
    return outcomes
