"""Holding SQL transactions open while other operations run."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

from notificationkit import Ear
from storekit import WAIT_S, Rig

from callboard.core.records import (
    Assignment,
    LeaderWait,
    Plan,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from callboard.backends.store.sql import SqlStore
    from callboard.core.ports import JobStore

A_MOMENT_S = 0.3
"""Long enough for an unblocked operation; one that is still running by then is blocked."""


def sql(store: object) -> SqlStore:
    """The store, which is one on SQL."""
    return cast("SqlStore", store)


@contextmanager
def before_commit(store: object, hook: Callable[[], None]) -> Iterator[None]:
    """The next act of the store calls `hook` when all is done but the commit."""
    tell = sql(store)._notify_before_commit

    def hooked(connection: Any, rings: set[str]) -> None:
        del sql(store)._notify_before_commit
        hook()
        tell(connection, rings)

    sql(store)._notify_before_commit = hooked
    yield


class Background:
    """An operation in a thread of its own; its result, or its error."""

    def __init__(self, operation: Callable[[], Any]) -> None:
        self.result: Any = None

        def run() -> None:
            try:
                self.result = operation()
            except Exception as error:  # noqa: BLE001 - the test looks at it
                self.result = error

        self._thread = threading.Thread(target=run)
        self._thread.start()

    def is_done(self, wait_s: float = A_MOMENT_S) -> bool:
        """Return whether it has returned."""
        self._thread.join(wait_s)
        return not self._thread.is_alive()


def give(rig: Rig, session: Any, count: int = 1) -> Any:
    """An assignment of the leader's."""
    return rig.store.assign(rig.epoch, Plan((Assignment(session, "q", "q", count),), wait=LeaderWait.END))


def was_notified(rig: Rig, ear: Ear) -> bool:
    """Return whether it was notified, once later notifications came through the server. Local ones would overtake."""
    after, other = Ear(rig.store, "after"), rig.another()
    for _ in range(2):  # one poll reports its topics in any order
        other.notify("after")
        assert after.wait_notified()
    return ear.was_notified()


def behind(store: JobStore, first: Callable[[], Any], second: Callable[[], Any]) -> Any:
    """Return the result of the second operation, which starts just before the first commits and must wait."""
    operations: list[Background] = []

    def begin() -> None:
        operations.append(Background(second))
        assert not operations[0].is_done(), "it does not wait for the job"

    with before_commit(store, begin):
        first()
    assert operations[0].is_done(WAIT_S)
    assert not isinstance(operations[0].result, Exception), operations[0].result
    return operations[0].result


def select(rig: Rig, statement: str) -> list[Any]:
    """The first column."""
    with sql(rig.store)._database.read() as (connection, _):
        return [row[0] for row in connection.run(statement)]
