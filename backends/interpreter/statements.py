"""Server-side cancellation of the SQL statements that an interrupted job is waiting for.

Otherwise the server keeps running a statement and holding its locks after the client has moved on or died.
"""

from __future__ import annotations

import _thread
import copy
import sys
import threading
import time
from itertools import count, takewhile
from traceback import walk_stack
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.interpreter.frames import function_of, module_of
from callboard.backends.system import WINDOWS
from callboard.core.errors import QueueError, TimeLimitExceeded
from callboard.core.job import run_for_job

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping
    from types import FrameType

    from callboard.backends.executors.runs.leftovers import Leftovers
    from callboard.core.records import Token

    _Waits = dict[int, tuple[str, Any]]  # by thread

_current_frames: Final = sys._current_frames  # noqa: SLF001  # pyright: ignore[reportPrivateUsage]  # documented, for debuggers
_CANCEL_S: Final = 5.0
_CHAIN_MAX: Final = 50
_FOLLOWED_S: Final = 30.0
"""Seconds for which new statements from an interrupted job's threads keep being cancelled."""
_POLL_S: Final = 0.25
_POLLS_MIN: Final = 2
"""The minimum number of checks, because work queued for a thread pool is not in any thread yet."""
_followed: Final[dict[Token, Leftovers]] = {}
"""The interrupted jobs whose statements are still being cancelled."""


def interruption_for(thread: int, waits: _Waits, kind: type[TimeLimitExceeded]) -> type[TimeLimitExceeded]:
    """Return the class to raise in a thread. If its driver then cancels the statement, remove that from `waits`."""
    if waits.get(thread, ("", None))[0] != "psycopg":
        return kind
    if thread == threading.main_thread().ident and not WINDOWS:  # only a signal ends psycopg's wait
        del waits[thread]
    # psycopg treats this as Ctrl-C: it cancels the statement and keeps the connection usable.
    return type("StatementInterrupted", (kind, KeyboardInterrupt), {})


def interrupt_statements(token: Token, leftovers: Leftovers, wait_s: float = 0) -> type[TimeLimitExceeded]:
    """Cancel the database statements that this job's threads are waiting for.

    Args:
        token: The job's token.
        leftovers: Records a killed connection.
        wait_s: The longest wait for the cancellations to be sent. An interrupted thread closes its connections.

    Returns:
        The exception class to raise in the calling thread, if that is the job's.
    """
    if not any(name in sys.modules for name in _CANCELS):
        return TimeLimitExceeded
    waits = _waits_of(token)
    raised = interruption_for(_thread.get_ident(), waits, TimeLimitExceeded)
    sent = _thread.allocate_lock()
    sent.acquire()
    _followed[token] = leftovers
    # The caller may hold a `threading` lock.
    _thread.start_new_thread(_cancel_all, (token, waits, leftovers, sent.release))
    if waits:
        sent.acquire(timeout=wait_s)
    return raised


def cancel_statements(waits: _Waits, leftovers: Leftovers) -> None:
    """Cancel these statements on their servers."""
    for driver, connection in waits.values():
        if driver == "pymysql":
            leftovers.record_killed_connection()
        try:
            _CANCELS[driver](connection)
        except Exception as error:  # noqa: BLE001 - drivers raise what they like
            sys.stderr.write(f"a statement could not be cancelled after its time limit: {error!r:.500}\n")


def _cancel_all(token: Token, waits: _Waits, leftovers: Leftovers, sent: Callable[[], None]) -> None:
    """Cancel these statements, and later ones from the job's helper threads, which are not interrupted."""
    end_s = time.monotonic() + _FOLLOWED_S
    for polls in count():
        cancel_statements(waits, leftovers)
        if polls == 0:
            sent()
        time.sleep(_POLL_S)
        if time.monotonic() > end_s or (polls > _POLLS_MIN and not _threads_of(token)):
            _followed.pop(token, None)
            return
        waits = _waits_of(token, helpers=True)


def cancel_before_exit() -> None:
    """Cancel the statements of interrupted jobs now, since the threads that would do so end with the process."""
    for token, leftovers in _followed.copy().items():
        cancel_statements(_waits_of(token, helpers=True), leftovers)


def is_database_error(error: BaseException) -> bool:
    """Return True for an error that may only say that a statement was interrupted."""
    return any(base.__module__.partition(".")[0] in _DATABASES for base in type(error).__mro__)


def replaces_interruption(error: BaseException) -> bool:
    """Return True if interrupted code has raised this without handling the interruption, as DuckDB does."""
    return (
        isinstance(error, Exception)
        and not isinstance(error, QueueError | TimeLimitExceeded)
        and error.__context__ is None
        and error.__cause__ is None
    )


def limit_behind(error: BaseException) -> BaseException:
    """Return the TimeLimitExceeded behind a database error, such as a lost connection, or else the error itself."""
    if is_database_error(error):
        cause: BaseException | None = error
        for _ in range(_CHAIN_MAX):
            if cause is None or isinstance(cause, TimeLimitExceeded):
                return cause or error
            cause = cause.__cause__ or cause.__context__
    return error


def _threads_of(token: Token, *, helpers: bool = True) -> dict[int, list[FrameType]]:
    """Return the stacks, innermost frame first, of a job's helper threads or of all threads that work for it."""
    calls = {(run_for_job.__module__, run_for_job.__name__): "context"}
    if not helpers:
        calls["callboard.backends.executors.runs.job_runner", "call"] = "run"
    found: dict[int, list[FrameType]] = {}
    for ident, frame in _current_frames().items():
        stack = [one for one, _ in walk_stack(frame)]
        innermost = next((one for one in stack if function_of(one) in calls), None)  # a pool's thread is reused
        if innermost is not None:
            owner = innermost.f_locals[calls[function_of(innermost)]]
            if owner.token == token:
                found[ident] = stack
    return found


def stacks_of(threads: Collection[int]) -> dict[int, list[FrameType]]:
    """Return these threads' frames within their innermost step. The connections of the job around it are not its."""

    def is_within(frame: FrameType) -> bool:
        return not module_of(frame).endswith(".durable.step_calls")

    return {
        ident: list(takewhile(is_within, (one for one, _ in walk_stack(frame))))
        for ident, frame in _current_frames().items()
        if ident in threads
    }


def _waits_of(token: Token, *, helpers: bool = False) -> _Waits:
    """Return the driver and connection that each of a job's threads is waiting on."""
    return statements_in(_threads_of(token, helpers=helpers))


def statements_in(threads: Mapping[int, list[FrameType]]) -> _Waits:
    """Return the driver and connection that each of these stacks is waiting on."""
    return {ident: found for ident, stack in threads.items() if (found := _waits_for(stack)) is not None}


def _waits_for(frames: list[FrameType]) -> tuple[str, Any] | None:
    """Return the driver and connection of the innermost frame that has one."""
    for frame in frames:
        package = module_of(frame).partition(".")[0]
        for value in list(frame.f_locals.values()):  # those of a module that is being imported still change
            if (found := _connection_in(value)) is not None and (found[0] == package or found[0] in _WITHOUT_FRAMES):
                return found
    return None


def _connection_in(value: Any) -> tuple[str, Any] | None:
    """Return the driver and connection behind a connection, a cursor or Django's cursor wrapper, or None."""
    kind = type(value)
    if kind.__name__ in {"CursorWrapper", "CursorDebugWrapper"} and kind.__module__ == "django.db.backends.utils":
        return _connection_in(value.cursor)
    driver = next((name for base in kind.__mro__ if (name := base.__module__.partition(".")[0]) in _CANCELS), None)
    if driver is None or kind.__name__.startswith("Async"):  # a task that is cancelled cancels its statement
        return None
    connection = value if callable(getattr(value, "cursor", None)) else getattr(value, "connection", None)
    return None if connection is None else (driver, connection)


def _cancel_mysql(connection: Any) -> None:
    """Kill a PyMySQL connection from a second one, made with the same parameters.

    The whole connection ends: its transaction would outlive the statement, and PyMySQL drops one that is interrupted.
    """
    other = copy.copy(connection)
    other._sock = other._rfile = other._result = None  # noqa: SLF001 - these belong to the original
    vars(other).pop("query", None)  # a transactional step's hook, which leads to the original too
    other.connect()
    try:
        other.query(f"KILL {connection.thread_id():d}")
    finally:
        other.close()


_CANCELS: Final[dict[str, Callable[[Any], None]]] = {
    "psycopg": lambda connection: connection.cancel_safe(timeout=_CANCEL_S),
    "psycopg2": lambda connection: connection.cancel(),
    "pymysql": _cancel_mysql,
    "sqlite3": lambda connection: connection.interrupt(),
}
"""By a driver's package: how a statement is cancelled from another thread."""
_WITHOUT_FRAMES: Final = frozenset({"psycopg2", "sqlite3"})
"""Drivers in C, whose waits show only in their callers' frames. Their cancel does nothing to an idle connection."""
_DATABASES: Final = frozenset({*_CANCELS, "sqlalchemy", "django"})
"""Packages whose errors may only say that a statement was interrupted."""
