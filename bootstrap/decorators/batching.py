"""`@callboard.batched`: one call of a model for the items of many jobs."""

from __future__ import annotations

import functools
import inspect
from typing import TYPE_CHECKING, Any, Final, Protocol, overload

from callboard.backends.batching.batcher import Batcher
from callboard.backends.batching.function import BatchFunction
from callboard.core.checks import seconds, whole
from callboard.core.definitions.annotations import BATCHED_MARK
from callboard.core.definitions.signatures import signature_of
from callboard.core.errors import InvalidArgument
from callboard.core.execution.batching import BatchOptions
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Coroutine
    from datetime import timedelta


_SIZE_MAX: Final = 100_000
_WAIT_MAX_S: Final = 3_600
_ITEM_SIGNATURE: Final = inspect.Signature([inspect.Parameter("item", inspect.Parameter.POSITIONAL_OR_KEYWORD)])


class BatchedFunction[Item, Result](Protocol):
    """What `@callboard.batched` makes of a plain function."""

    def __call__(self, item: Item) -> Result:
        """Return the item's result, or raise its exception."""
        ...

    async def acall(self, item: Item) -> Result:
        """Do the same from async code. The function runs in a thread, so the event loop goes on."""
        ...


class _Decorator(Protocol):
    @overload
    def __call__[Item, Result](
        self, function: Callable[[list[Item]], Coroutine[Any, Any, Collection[Result | Exception]]], /
    ) -> Callable[[Item], Coroutine[Any, Any, Result]]: ...
    @overload
    def __call__[Item, Result](
        self, function: Callable[[list[Item]], Collection[Result | Exception]], /
    ) -> BatchedFunction[Item, Result]: ...


@overload
def batched[Item, Result](
    function: Callable[[list[Item]], Coroutine[Any, Any, Collection[Result | Exception]]],
    /,
    *,
    size: int = 32,
    wait: float | timedelta = 0,
    split_on_error: bool = True,
    copy: bool | None = None,
) -> Callable[[Item], Coroutine[Any, Any, Result]]: ...
@overload
def batched[Item, Result](
    function: Callable[[list[Item]], Collection[Result | Exception]],
    /,
    *,
    size: int = 32,
    wait: float | timedelta = 0,
    split_on_error: bool = True,
    copy: bool | None = None,
) -> BatchedFunction[Item, Result]: ...
@overload
def batched(
    *, size: int = 32, wait: float | timedelta = 0, split_on_error: bool = True, copy: bool | None = None
) -> _Decorator: ...
def batched(
    function: Callable[..., Any] | None = None,
    /,
    *,
    size: int = 32,
    wait: float | timedelta = 0,
    split_on_error: bool = True,
    copy: bool | None = None,
) -> Any:
    """Turn a function from a list to a list into one that is called with a single item.

    Concurrent calls in a process share one call of the function, so jobs need the `thread` or `asyncio` executor. The
    function runs one batch at a time, outside any job. It returns a result for each item, in order, or an exception in
    an item's place, which that item's caller raises.

    Args:
        function: A plain or async function that takes a list.
        size: The most items in a batch, 1 to 100,000.
        wait: The longest time for which an item waits for others: seconds or a timedelta, up to an hour. By default a
            lone call starts at once, and the items that arrive during a batch make up the next.
        split_on_error: If the function raises, call it with each half of the batch, until a bad item fails alone. Use
            False if it has side effects: all callers then raise that error.
        copy: By default, the data in items is restored before a batch is split, and the arrays, lists, dicts and
            dataclasses in results are copied, so the function may reuse them in its next call. True makes deep copies
            of all items and results instead. False copies nothing.

    Returns:
        A function of one item, which is async if `function` is. Async code calls a plain one as
        `await function.acall(item)`. Without a function, a decorator.

    Raises:
        InvalidArgument: An option is out of range, or the function can't be called with one list.

    Example:
        >>> @callboard.batched(size=32, wait=0.01)
        ... def count_words(texts: list[str]) -> list[int]:
        ...     return [len(text.split()) for text in texts]
        >>> count_words("a single text")
        3
    """
    size = whole(size, "size", 1, _SIZE_MAX)
    wait_s = seconds(wait, "wait")
    if wait_s > _WAIT_MAX_S:
        raise InvalidArgument(f"wait must be at most {_WAIT_MAX_S:,} seconds, not {quoted(wait)}")

    def decorate(target: Callable[..., Any]) -> Any:
        name = getattr(target, "__name__", type(target).__name__)
        _check_function(target, name)
        return _item_function(target, BatchOptions(name, size, wait_s, split_on_error, copy))

    return decorate if function is None else decorate(function)


def _check_function(function: object, name: str) -> None:
    if not callable(function):
        raise InvalidArgument(f"@batched takes its options by name, as in size=32; it was given {quoted(function)}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidArgument(f"the batched function {name} must return a list, and not yield")
    try:
        signature_of(function, follow_wrapped=False).bind([])
    except ValueError:  # functions of native libraries may have no signature
        return
    except TypeError as error:
        raise InvalidArgument(
            f"the batched function {name} must take one list ({error}): make each item a tuple of its arguments; "
            f"for a method, write callboard.batched(instance.{name})"
        ) from None


def _item_function(target: Callable[..., Any], options: BatchOptions) -> Any:
    """Return a real function, so that steps and other decorators can tell whether it is async."""
    function = BatchFunction(target, options)
    batcher = Batcher(function)

    def call(item: Any) -> Any:
        return batcher.call(item)

    async def acall(item: Any) -> Any:
        return await batcher.acall(item)

    async def async_call(item: Any) -> Any:  # not `acall` itself: that cycle would keep an unused model in memory
        return await batcher.acall(item)

    outer = async_call if function.is_async else call
    for wrapper in (outer, acall):
        functools.update_wrapper(wrapper, target, updated=())
        vars(wrapper).update({"__signature__": _ITEM_SIGNATURE, BATCHED_MARK: True})
    vars(outer)["acall"] = acall
    return outer
