"""A job within a transaction of Django's tests: on a node it is in none, so a statement that fails spoils no other."""

from __future__ import annotations

import sys
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.django_db import uses_django

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

_SAVEPOINT: Final = "SAVEPOINT callboard_statement"
_OF_SAVEPOINTS: Final = ("SAVEPOINT ", "RELEASE ", "ROLLBACK ")
"""The job's own must not stand within ours, with which they would go."""


@contextmanager
def statements_apart() -> Generator[None]:
    """While a job runs: each of its statements fails by itself, in the sound transactions that this thread has open."""
    with ExitStack() as stack:
        if uses_django() and sys.modules["django.conf"].settings.configured:
            for connection in sys.modules["django.db"].connections.all(initialized_only=True):
                if connection.in_atomic_block and not connection.needs_rollback:
                    apart = _Apart(connection)
                    stack.callback(apart.forgive)
                    stack.enter_context(connection.execute_wrapper(apart))
        yield


class _Apart:
    """Stands around the statements of one connection."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._depth = len(connection.savepoint_ids)

    def forgive(self) -> None:
        """Django marks the test's block for a rollback, where the job has no block of its own."""
        connection = self._connection
        if len(connection.savepoint_ids) == self._depth and not connection.closed_in_transaction:
            connection.needs_rollback = False

    def __call__(self, execute: Callable[..., Any], sql: Any, *more: Any) -> Any:
        """PostgreSQL alone takes no statement after one that failed."""
        self.forgive()
        connection = self._connection
        if (connection.vendor != "postgresql" or connection.needs_rollback
                or any(connection.savepoint_ids[self._depth :]) or str(sql).startswith(_OF_SAVEPOINTS)):
            return execute(sql, *more)
        self._send(_SAVEPOINT)
        try:
            result = execute(sql, *more)
        except Exception:
            self._send(f"ROLLBACK TO {_SAVEPOINT}")
            self._send(f"RELEASE {_SAVEPOINT}")
            raise
        self._send(f"RELEASE {_SAVEPOINT}")
        return result

    def _send(self, statement: str) -> None:
        """Past Django, so that `assertNumQueries` counts the job's own alone."""
        with self._connection.wrap_database_errors, self._connection.connection.cursor() as cursor:
            cursor.execute(statement)
