"""The refusal of pushes to a store that nobody has named, until a node has run on it.

Such a store is a file in the working directory. A program that starts in another folder, or without its variables,
would otherwise fill a new file that no node reads.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

from callboard.config.addresses import sqlite_path
from callboard.config.environment_keys import STORE_ADDRESS
from callboard.core.errors import UsageError
from callboard.queue.redirects import target_of

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.queue.redirects import LazyStore

_GUARD: Final = "_push_guard"


class PushGuard:
    """The permission to push, which all queues without an address on one store share.

    Attributes:
        is_lifted: True once the store was named, a node has run on it, or this program has made a node for it.
    """

    def __init__(self, url: str, store: LazyStore) -> None:
        """Start with pushes refused."""
        self._url, self._store = url, store
        self.is_lifted = False

    @property
    def path(self) -> Path:
        """The file of the unnamed store."""
        return Path(sqlite_path(self._url))

    def check(self) -> None:
        """Raise UsageError unless a node has run on the store. A missing file is not created."""
        path = self.path
        if not (path.exists() and has_had_node(self._store.get())):
            raise UsageError(
                f"no store is named, and no node has run on {path}, so nothing would run this job: set "
                f"{STORE_ADDRESS} to the store of your nodes, or first start a node in {path.parent} "
                "(callboard node --app MODULE, or Celery's worker)"
            )
        self.is_lifted = True


def has_had_node(store: JobStore) -> bool:
    """Return True if a node has a session, or has ever led."""
    return bool(store.sessions()) or store.fence().epoch > 0


def guarded[T](queue: T, guard: PushGuard | None) -> T:
    """Give a queue a guard, and return the queue."""
    vars(queue)[_GUARD] = guard
    return queue


def guard_of(queue: object) -> PushGuard | None:
    """Return a queue's guard, if it has one."""
    guard: PushGuard | None = vars(queue).get(_GUARD)
    return guard


def _guard_in_force(queue: object) -> PushGuard | None:
    guard = guard_of(queue)
    return guard if guard is not None and not guard.is_lifted and target_of(queue) is queue else None


def check_push(queue: object) -> None:
    """Raise UsageError if a job of this queue would go to an unnamed store on which no node has run."""
    if (guard := _guard_in_force(queue)) is not None:
        guard.check()


def is_missing(queue: object) -> bool:
    """Return True if the queue's store is an unnamed file that does not exist, and that any use would create."""
    guard = _guard_in_force(queue)
    return guard is not None and not guard.path.exists()


def expect_node(queue: object) -> None:
    """Allow pushes to a queue for which this program has made a node, also before that is started."""
    if (guard := _guard_in_force(queue)) is not None:
        guard.is_lifted = True
