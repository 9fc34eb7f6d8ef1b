"""The redirection of a queue that was opened without an address to the queue of a test.

Modules open their queues at import, before any test begins, so such a queue looks for the test's at each use.
"""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.ports import JobStore

T = TypeVar("T")
_FIND_TEST_QUEUE: Final = "_find_test_queue"


class Redirected(Generic[T]):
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
        value: T = found
        return value

    def __set__(self, queue: object, value: T) -> None:
        vars(queue)[self._name] = value


def redirect(queue: T, find_test_queue: Callable[[], object] | None) -> T:
    """Make a queue use the queue that the function returns, whenever it returns one. None ends that."""
    vars(queue)[_FIND_TEST_QUEUE] = find_test_queue
    return queue


def redirect_like(queue: T, other: object) -> T:
    """Redirect a queue if another one is redirected."""
    return redirect(queue, vars(other).get(_FIND_TEST_QUEUE))


def without_redirect(queue: T) -> T:
    """Return the queue or, if a test would redirect it, a copy that no test does."""
    return queue if vars(queue).get(_FIND_TEST_QUEUE) is None else redirect(copy(queue), None)


def target_of(queue: object) -> object:
    """Return the test's queue if this one is redirected to it now, else the queue itself."""
    find = queue.__dict__.get(_FIND_TEST_QUEUE)
    return queue if find is None else find() or queue


def at_own_address(queue: T) -> T:
    """Return the queue or, while it is redirected, a copy that is not."""
    return queue if target_of(queue) is queue else without_redirect(queue)


def own_store(queue: object) -> JobStore:
    """Return the store that a queue was opened on, also during a test."""
    store: JobStore = vars(queue)["store"]
    return store
