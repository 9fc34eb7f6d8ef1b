"""Cancellation of a step's statements with aiomysql and aiosqlite, which leave them running after a task's cancel."""

from __future__ import annotations

import asyncio
import copy
import functools
import sys
import threading
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.durable.run_state import current_step
from callboard.backends.interpreter.patches import install

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.durable.step_attempts import Attempt

_KILL_S: Final = 5.0
_POLL_S: Final = 0.02
"""Nothing signals a stop to a driver's thread, and SQLite ignores an interrupt that comes before its statement."""
_NO_SUCH_THREAD: Final = 1094
_cancelled: Final[dict[object, _SqliteCall]] = {}
"""By aiosqlite's connection: the call that still runs, though its task was cancelled."""


def follow_async_drivers() -> None:
    """Patch these drivers, once they have been imported. Outside a step they behave as before."""
    install("aiomysql:Connection", _killing)
    install("aiosqlite:Connection", _interrupting)


def _killing(query: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(query)
    async def query_for_step(connection: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return await query(connection, *args, **kwargs)
        except asyncio.CancelledError:
            if current_step.get() is not None and connection.closed:
                await asyncio.shield(_kill(connection))  # anyio cancels each further await
            raise

    return query_for_step


async def _kill(connection: Any) -> None:
    """End the session of a closed connection from a second one, made with the same parameters."""
    current_step.set(None)  # in this task only
    other = copy.copy(connection)
    vars(other).pop("query", None)  # a transactional step's hook
    vars(other).update(_result=None, _secure=False)
    try:
        async with asyncio.timeout(_KILL_S):
            await other._connect()  # noqa: SLF001 - the public way needs the parameters
            await other.query(f"KILL {connection.thread_id():d}")
            await other.ensure_closed()
    except Exception as error:  # noqa: BLE001 - drivers raise what they like
        if error.args[:1] != (_NO_SUCH_THREAD,):
            sys.stderr.write(f"a statement could not be cancelled after its time limit: {error!r:.500}\n")
    finally:
        other.close()


class _SqliteCall:
    """A call in aiosqlite's thread. An interrupt may undo its whole transaction, so a mere cancel sends none.

    Attributes:
        is_abandoned: True once its connection is being closed or rolled back.
    """

    def __init__(self, connection: Any, attempt: Attempt, receiver: Any) -> None:
        self._connection, self._attempt, self._receiver = connection, attempt, receiver
        self._raw = vars(connection).get("_connection")
        self._mutex, self._ended = threading.Lock(), threading.Event()
        self._has_begun = self._closes_cursor = self.is_abandoned = False

    def run(self, function: Callable[[], Any]) -> Any:
        self._has_begun = True
        try:
            return function()
        finally:
            with self._mutex:  # so that no interrupt meets the next statement
                self._ended.set()
            if self._closes_cursor:
                self._receiver.close()

    def defer_close(self, cursor: object) -> bool:
        """Have this call close its cursor when it ends. Return False if it has ended, or is another cursor's."""
        with self._mutex:
            if cursor is not self._receiver or self._ended.is_set():
                return False
            self._closes_cursor = True
            return True

    def cancel(self) -> None:
        """Keep the step from ending before this call, and interrupt it once nobody can want its outcome."""
        self._attempt.helpers[self] = None
        _cancelled.setdefault(self._connection, self)
        threading.Thread(target=self._watch, name="callboard-sqlite-cancel", daemon=True).start()

    def _watch(self) -> None:
        attempt = self._attempt
        while not self._ended.wait(_POLL_S):
            is_unwanted = self.is_abandoned or attempt.stopped_ns or attempt.is_overdue
            with self._mutex:
                if is_unwanted and self._has_begun and self._raw is not None and not self._ended.is_set():
                    self._raw.interrupt()
        _cancelled.pop(self._connection, None)
        del attempt.helpers[self]


def _close(raw: Any) -> None:
    """Roll back first: a closed connection keeps its lock for as long as a traceback holds one of its cursors."""
    try:
        raw.rollback()
    finally:
        raw.close()


def _interrupting(execute: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(execute)
    async def execute_for_step(connection: Any, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        step, ends = current_step.get(), getattr(function, "__name__", "") in {"close", "rollback"}
        receiver = getattr(function, "__self__", None)
        is_of_connection = receiver is vars(connection).get("_connection")
        if ends and (earlier := _cancelled.get(connection)) is not None:
            if is_of_connection:
                earlier.is_abandoned = True
            elif earlier.defer_close(receiver):  # a caller that waited for it would never get to the rollback
                return None
        if ends and is_of_connection and step is not None and function.__name__ == "close":
            function = functools.partial(_close, vars(connection)["_connection"])
        if ends or step is None or step.attempt is None:
            return await execute(connection, function, *args, **kwargs)
        call = _SqliteCall(connection, step.attempt, receiver)
        try:
            return await execute(connection, call.run, functools.partial(function, *args, **kwargs))
        except asyncio.CancelledError:
            call.cancel()
            raise

    return execute_for_step
