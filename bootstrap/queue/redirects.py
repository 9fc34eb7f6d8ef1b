"""How a queue gets its store: from a test's queue if it was opened without an address, else its own.

Modules open their queues at import, before any test begins, so such a queue looks for the test's at each use.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.ports import JobStore

_FIND_TEST_QUEUE: Final = "_find_test_queue"


class LazyStore:
    """A store that its queues open at their first use of it."""

    def __init__(self, open_store: Callable[[], JobStore]) -> None:
        """Take the function that opens the store, and sets `opened`."""
        self._open_store = open_store
        self.opened: JobStore | None = None

    def get(self) -> JobStore:
        """Return the open store. Raises what opening it raises."""
        return self._open_store() if self.opened is None else self.opened

    def close(self) -> None:
        """Close the store if it was opened."""
        if self.opened is not None:
            self.opened.close()


class Redirected[T]:
    """An attribute that a redirected queue reads from the test's queue, while there is one."""

    _name: str

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, queue: object, owner: type | None = None) -> T:
        found: Any = self
        if queue is not None:
            try:
                found = vars(target_of(queue))[self._name]
            except KeyError:
                raise AttributeError(self._name) from None
            if type(found) is LazyStore:
                found = found.get()
        value: T = found
        return value

    def __set__(self, queue: object, value: T | LazyStore) -> None:
        vars(queue)[self._name] = value


def redirect[T](queue: T, find_test_queue: Callable[[], object] | None) -> T:
    """Make a queue use the queue that the function returns, whenever it returns one. None ends that."""
    vars(queue)[_FIND_TEST_QUEUE] = find_test_queue
    return queue


def redirect_like[T](queue: T, other: object) -> T:
    """Redirect a queue if another one is redirected."""
    return redirect(queue, vars(other).get(_FIND_TEST_QUEUE))


def target_of(queue: object) -> object:
    """Return the test's queue if this one is redirected to it now, else the queue itself."""
    find = queue.__dict__.get(_FIND_TEST_QUEUE)
    return queue if find is None else find() or queue


def own(queue: object, name: str) -> Any:
    """Return a `Redirected` attribute as it was set: also during a test, and without opening a store."""
    return vars(queue)[name]
