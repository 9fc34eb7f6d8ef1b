"""Steps whose result commits in the application's own transaction. `docs/internals/durable.md` has the rules."""

from __future__ import annotations

import functools
import inspect
import threading
import traceback
from contextlib import ExitStack, contextmanager, nullcontext
from contextvars import ContextVar
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NoReturn, cast

from callboard.backends.durable.step_history import store_of_jobs
from callboard.backends.executors.runs.time_limit import raising
from callboard.backends.interpreter.frames import is_from_commit_hook
from callboard.backends.interpreter.imported import imported
from callboard.backends.interpreter.statement_hooks import install, install_async
from callboard.backends.interpreter.statements import cancel_statements, stacks_of, statements_in
from callboard.backends.store.sql.dialect import ReadOnlyTransaction
from callboard.core.definitions.signatures import signature_of
from callboard.core.durable.steps import pack_steps, steps_of
from callboard.core.errors import (
    Conflict,
    InvalidArgument,
    StaleToken,
    TimeLimitExceeded,
    usage_failure,
)
from callboard.core.execution.result import RESULT_MAX_BYTES
from callboard.core.execution.stopping import StepTimeout
from callboard.core.kv.kinds import STEP
from callboard.core.kv.values import ByIds, Change, Drop, Put
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from contextlib import AbstractContextManager

    from callboard.backends.durable.run_state import DurableCall
    from callboard.backends.store.sql.store import SqlStore

_EARLY: Final = (
    "has committed before it returned, so a retry writes those rows again: leave the commit to the step's end"
)
_SIGNAL_S: Final = 0.5
"""The time that the node gets to send the signal of a job's timeout."""
_current: Final[ContextVar[Transaction | None]] = ContextVar("callboard_transaction", default=None)


class Transaction:
    """One attempt of a transactional step. It inserts a lock before the first query, and the result after the last.

    Attributes:
        committed: The step's result, once the store is known to have it.
        needs_lock: True until the lock is taken, or the transaction is known to be read-only.
        has_committed_early: True if the library has reported a commit by the function.
        is_stand_in: True if the store is that of a test or a replay, and so in no database.
    """

    def __init__(
        self, call: DurableCall, encode: Callable[[object], bytes], more: Callable[[], dict[str, bytes]]
    ) -> None:
        """Refuse a store that can't take part. `more` returns the entries that commit with the result."""
        self._more = more
        self._call, self._encode, self._store = call, encode, cast("SqlStore", store_of_jobs())
        self._job_id, self._token = call.state.history.run
        self._result_id = f"{self._job_id} tx {sha256(call.name.encode(errors='replace')).hexdigest()[:32]}"
        self._lock = Put(STEP, f"{self._result_id} lock", pack_steps({}, ""), self._job_id)
        self._fence: Put | None = None
        self._transaction_id: int | None = None
        self._result = b""
        self._error: Exception | None = None
        self._is_entered = self._has_lock = self._is_committing = self.has_committed_early = False
        self.needs_lock = True
        self.is_stand_in: bool = getattr(self._store, "is_stand_in", False)
        self.committed: bytes | None = None
        if not hasattr(self._store, "claim_within"):
            self.refuse(f"it needs a SQL store in the application's database, not {self._store.characteristics.name}")

    def refuse(self, why: str) -> NoReturn:
        """Fail the job permanently."""
        self._call.state.refuse(f"step {self._call.name!r} has transaction=, and {why}")

    def prepare(self) -> None:
        """Flag the job, so that its entries are pruned with it, and check whether an earlier run has committed."""
        flag = self._lock._replace(data=None)
        writes: list[Put | Drop] = [flag, Drop(STEP, flag.id)]
        if not self.is_stand_in and self._store.is_behind_pooler:
            self._fence = self._lock._replace(id=f"{self._result_id} fence")
            writes.append(self._fence)
        if not self._store.apply_changes([Change(writes, run=(self._job_id, self._token))]).done[0]:
            raise self._stale()
        self._read()

    @contextmanager
    def current(self) -> Generator[None]:
        """Have the next call of an `in_transaction` function work for this attempt, and hold back its error."""
        mark = _current.set(self)
        try:
            yield
        except Exception as error:
            is_of_job = isinstance(error, TimeLimitExceeded) and not isinstance(error, StepTimeout)
            if is_of_job or self._call.state.misuse is not None:
                raise
            self._error = error  # raised by `outcome`, unless the step has committed all the same
        finally:
            _current.reset(mark)

    def enter(self) -> None:
        """Refuse a second transaction in this attempt: it would commit without the result."""
        if self._is_entered:
            self.refuse(
                "a decorator calls it a second time after an error: remove that, and use the step's max_attempts"
            )
        self._is_entered = True

    def check_start(self) -> None:
        """Raise if the job was reassigned while the step waited for its connection."""
        if not self.is_stand_in and not self._store.is_behind_pooler and not self._holds_job():
            raise self._stale()

    def _holds_job(self) -> bool:
        job = self._store.job(self._job_id)
        return job is not None and job.state is JobState.RUNNING and job.token == self._token

    def lock(self, connection: object, *, required: bool = True) -> None:
        """Keep other runs out of this step until the transaction ends.

        Args:
            connection: The step's.
            required: False if a session has other connections, which may lead to the store.
        """
        try:
            self._claim(self._lock, connection)
        except ReadOnlyTransaction:
            pass  # it writes nothing that could be repeated, so its result is stored like any step's
        except InvalidArgument as error:
            if not required:
                return
            self._refuse_connection(error)
        else:
            self._has_lock = True
            self._transaction_id = self._store.transaction_id(connection)
        self.needs_lock = False

    def _refuse_connection(self, error: InvalidArgument) -> NoReturn:
        self.refuse(f"its connection can't be used: {error.message}")

    def _is_lock_committed(self) -> bool:
        return bool(self._store.read_entries([ByIds(STEP, [self._lock.id])]).entries[0])

    def refuse_write(self, database: str) -> None:
        """Refuse a write that would not commit with the step's result."""
        name = self._call.name
        self._call.state.refuse(
            f"step {name!r} writes to {database!r} on a connection that does not store its result, so a crash can "
            "repeat or lose that write: give it a step of its own"
        )

    def set_result(self, value: object) -> None:
        """Encode the function's result. Raises PermanentError if it can't be stored."""
        if self.has_committed_early:
            self.refuse(_EARLY)
        name = self._call.name
        try:
            data = self._encode(value)
        except InvalidArgument as error:
            raise usage_failure(f"{error.message}; its transaction is rolled back", cause=error) from error
        if len(data) > RESULT_MAX_BYTES:
            raise usage_failure(
                f"step {name!r} returned {len(data):,} bytes, and with transaction= the limit is "
                f"{RESULT_MAX_BYTES:,}: return an id; its transaction is rolled back"
            )
        self._result = data

    def add_result(self, connection: object) -> None:
        """Write the result within the transaction, and check that this run may still commit it."""
        name = self._call.name
        try:
            if not self._has_lock or self._transaction_id != self._store.transaction_id(connection):
                self.lock(connection)  # after a commit this conflicts, and `settle` finds out why
            elif self._transaction_id is None and self._is_lock_committed():
                raise self._conflict()
            if not self._has_lock:
                return
            entries = pack_steps({**self._more(), name: self._result}, name)
            self._claim(Put(STEP, self._result_id, entries, self._job_id), connection)
        except InvalidArgument as error:
            self._refuse_connection(error)
        # Pruning removes another run's lock and result. An old snapshot hides that from a read, but not from an insert.
        is_pruned = self._fence is not None and self._store.claim_within([self._fence], connection, topic="")
        with self._store.reading_within(connection):
            if is_pruned or not self._holds_job():
                raise self._stale()

    def before_commit(self) -> None:
        """Make the last check within the transaction."""
        self._call.check_running()
        self._is_committing = True

    def job_limit(self) -> AbstractContextManager[None]:
        """Return a block whose SQLite statement ends at the job's timeout: no signal handler runs during one."""
        if (
            self.is_stand_in
            or self._call.is_cleanup
            or threading.current_thread() is not threading.main_thread()
            or self._store.characteristics.name != "sqlite"
        ):
            return nullcontext()
        threads, leftovers = [threading.get_ident()], self._call.state.execution.leftovers
        after_s = max(0.0, self._call.state.left_s()) + _SIGNAL_S
        return raising([(after_s, lambda _: cancel_statements(statements_in(stacks_of(threads)), leftovers))])

    def _claim(self, put: Put, connection: object) -> None:
        if not self._store.claim_within([put], connection, topic=""):
            raise self._conflict()

    def _conflict(self) -> Conflict:
        return Conflict(f"another run of job {self._job_id} is in step {self._call.name!r}", self._job_id)

    def settle(self) -> None:
        """Find out whether the step has committed, here or in another run. Store errors propagate."""
        if self.is_stand_in or (self._is_committing and not self._has_lock):
            is_done = self._is_committing and (self._error is None or is_from_commit_hook(self._error))
            self.committed = self._result if is_done else None
            return
        if self._error is not None and self._is_committing:
            self._wait_for_commit()
        is_early = self._has_lock and not self._is_committing and self._is_lock_committed()
        self._read()
        if (is_early or self.has_committed_early) and self.committed is None:
            self.refuse(_EARLY)

    def settle_after_cancel(self) -> None:
        """Wait for a commit that the server may still be working on, so that the job's replay knows its outcome."""
        if self._is_committing and self._has_lock:
            self._wait_for_commit()

    def _wait_for_commit(self) -> None:
        # it waits for that row's lock
        self._store.apply_changes([Change([self._lock], run=(self._job_id, self._token))])

    def outcome(self) -> bytes:
        """Return the encoded result, or raise the attempt's error."""
        if self.committed is not None:
            if self._error is not None and self._is_committing:
                self._report_after_commit(self._error)
            return self.committed
        if self._error is not None:
            raise self._error
        if not self._is_committing:
            self.refuse(
                "a decorator has skipped it or swallowed its error: put @callboard.step above other "
                "decorators, and give an async step async ones"
            )
        return self.refuse(
            "the store can't see its result: the transaction has to commit when its block ends (as that "
            "of engine.begin does), be within no other one, and be in the store's database"
        )

    def _report_after_commit(self, error: Exception) -> None:
        """Report an error that can't fail the step: a retry or a fallback would run beside its rows."""
        name, state = self._call.name, self._call.state
        frame = traceback.extract_tb(error.__traceback__)[-1]
        cause = f"{type(error).__name__}: {error} ({frame.filename}:{frame.lineno})"
        if is_from_commit_hook(error):
            state.refuse(
                f"step {name!r} has committed, but a callback after the commit failed; it is not retried, and later "
                f"ones were skipped: {cause}. Do their work by hand, and then retry the job"
            )
        else:
            state.add_warning(
                "error_after_commit",
                name,
                f"step {name!r} has committed, although the end of its transaction raised {cause}",
            )

    def _read(self) -> None:
        (entries,) = self._store.read_entries([ByIds(STEP, [self._result_id])]).entries
        self.committed = steps_of(entries[0].data).get(self._call.name) if entries else None

    def _stale(self) -> StaleToken:
        return StaleToken(f"job {self._job_id} has been reassigned: step {self._call.name!r} is not run here")


def in_transaction(function: Callable[..., Any], begin: Callable[[], Any]) -> Callable[..., Any]:
    """Return a function that calls this one within `begin()`, with the connection as its first argument."""
    at = int(next(iter(signature_of(function).parameters), "") in ("self", "cls"))

    def call(*args: Any, **kwargs: Any) -> Any:
        with _taken() as step, ExitStack() as hooks, (manager := _checked(begin(), "__enter__")) as given:
            connection = _connection(manager, given)
            if step is None:
                return function(*args[:at], connection, *args[at:], **kwargs)
            step.check_start()
            hooks.enter_context(step.job_limit())
            with ExitStack() as driver_hooks:
                finish = None if step.is_stand_in else install(step, connection, driver_hooks, hooks)
                value = function(*args[:at], connection, *args[at:], **kwargs)
            step.set_result(value)
            if finish is not None:
                finish()
            step.before_commit()
            return value

    async def acall(*args: Any, **kwargs: Any) -> Any:
        from callboard.backends.store_threads import threads_of  # noqa: PLC0415 - it loads asyncio

        with _taken() as step, ExitStack() as hooks:
            manager = begin()
            manager = _checked(await manager if inspect.iscoroutine(manager) else manager, "__aenter__")
            async with manager as given:
                connection = _connection(manager, given)
                if step is None:
                    return await function(*args[:at], connection, *args[at:], **kwargs)
                await threads_of(store_of_jobs()).run_unqueued(step.check_start)
                with ExitStack() as driver_hooks:
                    finish = None if step.is_stand_in else await install_async(step, connection, driver_hooks, hooks)
                    value = await function(*args[:at], connection, *args[at:], **kwargs)
                step.set_result(value)
                if finish is not None:
                    await finish()
                step.before_commit()
                return value

    return functools.wraps(function)(acall if inspect.iscoroutinefunction(function) else call)


@contextmanager
def _taken() -> Generator[Transaction | None]:
    """Yield the attempt that calls. A function that is called from within it gets a transaction of its own."""
    if (step := _current.get()) is not None:
        step.enter()
    mark = _current.set(None)
    try:
        yield step
    except Exception:
        _current.reset(mark)  # so that a decorator's retry is noticed
        raise


def _checked(manager: Any, method: str) -> Any:
    if not hasattr(manager, method):
        raise usage_failure(
            f"transaction= returned a {type(manager).__name__}: a plain step needs a context manager "
            "(engine.begin), and an async step an async one (async_engine.begin)"
        )
    return manager


def _connection(manager: Any, given: Any) -> Any:
    """Return the connection of a transaction. Django's yields nothing, and most others may yield themselves."""
    if (django := imported("django.db.transaction")) is not None and isinstance(manager, django.Atomic):
        return django.get_connection(manager.using)
    psycopg = imported("psycopg")
    if psycopg is not None and isinstance(given, psycopg.Transaction | psycopg.AsyncTransaction):
        return given.connection
    kind: type[object] = type(cast("object", given))
    if kind.__module__.startswith("sqlalchemy.") and kind.__name__.endswith("Transaction"):
        return given.session if hasattr(given, "session") else given.connection
    return given
