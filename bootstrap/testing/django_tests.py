"""Emulation of autocommit for jobs within a Django test's transaction.

On a node, a job runs outside any transaction, so a failed statement does not affect later ones.
"""

from __future__ import annotations

import sys
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.django_db import uses_django

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

_SAVEPOINT: Final = "SAVEPOINT callboard_statement"
_OF_SAVEPOINTS: Final = ("SAVEPOINT ", "RELEASE ", "ROLLBACK ")
"""The job's own savepoints must not be nested in ours, or they would be released with it."""


@contextmanager
def statements_apart() -> Generator[None]:
    """Let each statement fail independently, in the unbroken transactions that this thread has open."""
    with ExitStack() as stack:
        if uses_django() and sys.modules["django.conf"].settings.configured:
            for connection in sys.modules["django.db"].connections.all(initialized_only=True):
                if connection.in_atomic_block and not connection.needs_rollback:
                    apart = _Apart(connection)
                    stack.callback(apart.forgive)
                    stack.enter_context(connection.execute_wrapper(apart))
        yield


class _Apart:
    """An execute wrapper for one connection."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._depth = len(connection.savepoint_ids)

    def forgive(self) -> None:
        """Clear the rollback flag that Django sets on the test's atomic block when the job has none of its own."""
        connection = self._connection
        if len(connection.savepoint_ids) == self._depth and not connection.closed_in_transaction:
            connection.needs_rollback = False

    def __call__(self, execute: Callable[..., Any], sql: Any, *more: Any) -> Any:
        """Execute a statement. Only PostgreSQL needs a savepoint, as it rejects all statements after a failed one."""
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
        """Execute on the raw connection, so that `assertNumQueries` counts only the job's statements."""
        with self._connection.wrap_database_errors, self._connection.connection.cursor() as cursor:
            cursor.execute(statement)
