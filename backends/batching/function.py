"""One call of a batched function. Its callers make it in an empty context, since it belongs to no job."""

from __future__ import annotations

from contextvars import ContextVar
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import UsageError
from callboard.core.execution.batching import BatchOptions, outcomes_of

if TYPE_CHECKING:
    from collections.abc import Callable

_running: Final[ContextVar[BatchFunction | None]] = ContextVar("callboard_batch_function", default=None)


class BatchFunction:
    """The user's function from a list to a list."""

    def __init__(self, function: Callable[[list[Any]], Any], options: BatchOptions) -> None:
        self.options = options
        self.is_async = iscoroutinefunction(function) or iscoroutinefunction(type(function).__call__)
        self._function = function

    def call(self, items: list[Any]) -> list[Any]:
        """Return the outcome of each item. Raises what the function raises."""
        _running.set(self)
        return outcomes_of(self._function(items.copy()), len(items), self.options.name)

    async def acall(self, items: list[Any]) -> list[Any] | BaseException:
        """Return the outcome of each item, or what the async function has raised."""
        _running.set(self)
        try:
            return outcomes_of(await self._function(items.copy()), len(items), self.options.name)
        except (Exception, SystemExit) as error:  # noqa: BLE001 - callers raise it; a SystemExit would stop the loop
            return error

    def refuse_recursion(self) -> None:
        """Raise UsageError within the function itself, where a call would wait for its own end."""
        if _running.get() is self:
            raise UsageError(
                f"the batched function {self.options.name} calls itself: move its body into a plain function, "
                "and call that"
            )
