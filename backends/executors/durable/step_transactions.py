"""Steps whose result commits in the application's own transaction. `docs/internals/durable.md` has the rules."""

from __future__ import annotations

import functools
import inspect
from contextlib import contextmanager
from contextvars import ContextVar
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NoReturn, cast

from callboard.backends.executors.durable.step_memory import store_of_jobs
from callboard.backends.executors.imported import imported
from callboard.core.errors import Conflict, InvalidArgument, PermanentError, StaleToken, TimeLimitExceeded
from callboard.core.execution.result import RESULT_MAX_BYTES
from callboard.core.execution.steps import pack_steps, steps_of
from callboard.core.kv.runs import STEP
from callboard.core.kv.values import ByIds, Change, Drop, Put
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.backends.executors.durable.run_state import Call
    from callboard.core.kv.events import Joining

_EARLY: Final = ("has committed before it returned, so a retry writes those rows again: leave the commit to the "
                 "step's end")
_current: Final[ContextVar[Transaction | None]] = ContextVar("callboard_transaction", default=None)


class Transaction:
    """One attempt of a transactional step. It inserts a lock before the function, and the result after it.

    Attributes:
        committed: The step's result, once the store is known to have it.
    """

    def __init__(self, call: Call, encode: Callable[[object], bytes]) -> None:
        """Refuse a store that can't take part."""
        self._call, self._encode, self._store = call, encode, store_of_jobs()
        self._job_id, self._token = call.state.memory.run
        self._result_id = f"{self._job_id} tx {sha256(call.name.encode(errors='replace')).hexdigest()[:32]}"
        self._lock = Put(STEP, f"{self._result_id} lock", pack_steps({}, ""), self._job_id)
        self._result: bytes | None = None
        self._error: Exception | None = None
        self._has_begun = False
        self._is_stand_in = getattr(self._store, "is_stand_in", False)  # of a test or a replay: it is in no database
        self.committed: bytes | None = None
        if not hasattr(self._store, "claim_within"):
            self.refuse(f"it needs a SQL store in the application's database, not {self._store.characteristics.name}")

    def refuse(self, why: str) -> NoReturn:
        """Fail the job permanently."""
        self._call.state.refuse(f"step {self._call.name!r} has transaction=, and {why}")

    def prepare(self) -> None:
        """Flag the job, so that its entries are pruned with it, and check whether an earlier run has committed."""
        flag = self._lock._replace(data=None)
        if not self._store.note([Change([flag, Drop(STEP, flag.id)], run=(self._job_id, self._token))]).done[0]:
            raise self._stale()
        self._read()

    @contextmanager
    def current(self) -> Generator[None]:
        """Have the next call of an `in_transaction` function work for this attempt, and hold back its error."""
        mark = _current.set(self)
        try:
            yield
        except Exception as error:
            if type(error) is TimeLimitExceeded or self._call.state.misuse is not None:
                raise
            self._error = error  # raised by `outcome`, unless the step has committed all the same
        finally:
            _current.reset(mark)

    def lock(self, connection: object) -> None:
        """Keep other runs out of this step until the transaction ends."""
        if self._is_stand_in:
            return
        self._insert(self._lock, connection)
        job = self._store.job(self._job_id)  # had it been pruned, its lock and its result would be gone
        if job is None or job.state is not JobState.RUNNING or job.token != self._token:
            raise self._stale()
        self._has_begun = True

    def _is_lock_committed(self) -> bool:
        return bool(self._store.notes([ByIds(STEP, [self._lock.id])]).notes[0])

    def add_result(self, value: object, connection: object) -> None:
        """Write the result within the transaction. Raises PermanentError if it can't be stored."""
        name = self._call.name
        try:
            data = self._encode(value)
        except InvalidArgument as error:
            raise PermanentError(f"{error.message}; its transaction is rolled back", cause=error) from error
        if len(data) > RESULT_MAX_BYTES:
            raise PermanentError(f"step {name!r} returned {len(data):,} bytes, and with transaction= the limit is "
                                 f"{RESULT_MAX_BYTES:,}: return an id; its transaction is rolled back")
        if not self._is_stand_in:
            if self._is_lock_committed():
                self.refuse(_EARLY)
            self._insert(Put(STEP, self._result_id, pack_steps({name: data}, name), self._job_id), connection)
        self._result = data

    def _insert(self, put: Put, connection: object) -> None:
        try:
            is_first = cast("Joining", self._store).claim_within([put], connection, rings="")
        except InvalidArgument as error:
            self.refuse(f"its connection can't be used: {error.message}")
        if not is_first:
            raise Conflict(f"another run of job {self._job_id} is in step {self._call.name!r}", self._job_id)

    def settle(self) -> None:
        """Find out whether the step has committed, here or in another run. Store errors propagate."""
        if self._is_stand_in:
            self.committed = self._result if self._error is None else None
            return
        if self._error is not None and self._result is not None:
            # The commit may still be under way. This write waits for its lock.
            self._store.note([Change([self._lock], run=(self._job_id, self._token))])
        is_early = self._has_begun and self._result is None and self._is_lock_committed()
        self._read()
        if is_early and self.committed is None:
            self.refuse(_EARLY)

    def outcome(self) -> bytes:
        """Return the encoded result, or raise the attempt's error."""
        if self.committed is not None:
            return self.committed
        if self._error is not None:
            raise self._error
        return self.refuse("the store can't see its result: the transaction has to commit when its block ends (as that "
                           "of engine.begin does), be within no other one, and be in the store's database")

    def _read(self) -> None:
        (notes,) = self._store.notes([ByIds(STEP, [self._result_id])]).notes
        self.committed = steps_of(notes[0].data).get(self._call.name) if notes else None

    def _stale(self) -> StaleToken:
        return StaleToken(f"job {self._job_id} has been reassigned: step {self._call.name!r} is not run here")


def in_transaction(function: Callable[..., Any], begin: Callable[[], Any]) -> Callable[..., Any]:
    """Return a function that calls this one within `begin()`, with the connection as its first argument."""
    at = int(next(iter(inspect.signature(function).parameters), "") in ("self", "cls"))

    def call(*args: Any, **kwargs: Any) -> Any:
        step, manager = _take(), _checked(begin(), "__enter__")
        with manager as given:
            connection = _connection(manager, given)
            if step is not None:
                step.lock(connection)
            value = function(*args[:at], connection, *args[at:], **kwargs)
            if step is not None:
                step.add_result(value, connection)
            return value

    async def acall(*args: Any, **kwargs: Any) -> Any:
        from callboard.backends.store.sql.async_push import within  # noqa: PLC0415 - they load asyncio
        from callboard.backends.store_threads import threads_of  # noqa: PLC0415

        step, manager = _take(), begin()
        manager = _checked(await manager if inspect.iscoroutine(manager) else manager, "__aenter__")
        async with manager as given:
            connection = _connection(manager, given)
            if step is not None:
                await within(connection, step.lock, threads_of(store_of_jobs()))
            value = await function(*args[:at], connection, *args[at:], **kwargs)
            if step is not None:
                await within(connection, functools.partial(step.add_result, value), threads_of(store_of_jobs()))
            return value

    return functools.wraps(function)(acall if inspect.iscoroutinefunction(function) else call)


def _take() -> Transaction | None:
    """Return the attempt that calls. A function that is called from within it gets a transaction of its own."""
    step = _current.get()
    _current.set(None)
    return step


def _checked(manager: Any, method: str) -> Any:
    if not hasattr(manager, method):
        raise PermanentError(f"transaction= returned a {type(manager).__name__}: a plain step needs a context manager "
                             "(engine.begin), and an async step an async one (async_engine.begin)")
    return manager


def _connection(manager: Any, given: Any) -> Any:
    """Return the connection of a transaction. Django's yields nothing, and psycopg's yields itself."""
    if (django := imported("django.db.transaction")) is not None and isinstance(manager, django.Atomic):
        return django.get_connection(manager.using)
    psycopg = imported("psycopg")
    if psycopg is not None and isinstance(given, psycopg.Transaction | psycopg.AsyncTransaction):
        return given.connection
    return given
