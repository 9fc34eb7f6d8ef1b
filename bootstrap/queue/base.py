"""The state that the parts of `Queue` share."""

from __future__ import annotations

from contextlib import nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, cast, runtime_checkable

from callboard.core.storage.push_errors import before_push
from callboard.queue.redirects import Redirected

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from contextlib import AbstractContextManager

    from callboard.backends.store.sql import SqlStore
    from callboard.backends.store_threads import StoreThreads
    from callboard.core.messages import Done, Message
    from callboard.core.monitoring.job_filter import JobFilter
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob, PushReceipt
    from callboard.pushes.deferred import Transaction


@runtime_checkable
class JoiningStore(Protocol):
    """A store that can push in a transaction of the caller's own."""

    def push_within(self, jobs: Sequence[NewJob], connection: object) -> PushReceipt:
        """Push jobs that take effect when the connection commits."""
        ...


class InlineRunner(NamedTuple):
    """The means by which `testing.inline` runs jobs in the pushing program.

    Attributes:
        run: Runs all waiting jobs.
        in_running_loop: Returns a block in which async jobs run in the caller's event loop.
    """

    run: Callable[[], None]
    in_running_loop: Callable[[], AbstractContextManager[None]]


class QueueBase:
    """A queue's store, and the ways to call it."""

    store: Redirected[JobStore] = Redirected()
    url: Redirected[str] = Redirected()
    name: str
    _whole: bool
    _order: Redirected[Callable[[JobStore, str, Message], Done]] = Redirected()
    _inline: Redirected[InlineRunner | None] = Redirected()

    def _after_write[T](self, outcome: T) -> T:
        """Return a write's outcome. Under `testing.inline`, first run the jobs that it has made ready."""
        if (inline := self._inline) is not None:
            inline.run()
        return outcome

    def _transaction(self) -> Transaction | None:
        """Return the transaction that a framework has open, if this queue follows it. A test's queue does."""
        find: Callable[[], Transaction | None] | None = getattr(self.store, "open_transaction", None)
        return None if find is None else find()

    def _transaction_of_message(self) -> Transaction | None:
        """Return the transaction that an event, post, cancel or reschedule belongs to, or None."""
        found = self._transaction()
        return found if found is not None and found.takes_messages else None

    def _filter(self, conditions: Mapping[str, Any], *, only_reads: bool = False) -> JobFilter:
        from callboard.core.monitoring.job_filter import filter_of  # noqa: PLC0415 - keeps a producer's import fast

        queue = conditions.get("queue")
        if queue is None or (only_reads and not queue):
            queue = None if self._whole else self.name
        return filter_of({**conditions, "queue": queue}, self.store.store_now_ms, only_reads=only_reads)

    def _reading_within(self, connection: object, *, always: bool = False) -> AbstractContextManager[None]:
        """Return a block whose store reads never wait for the caller's transaction to free its server connection.

        With `always`, they are made in that transaction, and see its jobs.
        """
        if connection is None or getattr(self.store, "is_stand_in", False) or not isinstance(self.store, JoiningStore):
            return nullcontext()
        return cast("SqlStore", self.store).reading_within(connection, always=always)

    def _clock(self, connection: object) -> Callable[[], int]:
        """Return the function that reads the store's time for a push."""
        return partial(self._now_ms_within, connection)

    def _now_ms_within(self, connection: object) -> int:
        with before_push(), self._reading_within(connection):
            return self.store.store_now_ms()

    def _threads(self) -> StoreThreads:
        """Return the threads that run store calls for asyncio."""
        # Imported late: async callers have asyncio loaded, but it would cost all others a fifth of their start.
        from callboard.backends.store_threads import threads_of  # noqa: PLC0415

        return threads_of(self.store)

    async def _beside[T](self, connection: object, push: Callable[[object], T]) -> T:
        """Push in a thread; within the transaction of a connection that belongs to this loop, if there is one."""
        with nullcontext() if (inline := self._inline) is None else inline.in_running_loop():
            if connection is None:
                call: Callable[[], T] = partial(push, None)
                if (for_task := getattr(self.store, "for_task", None)) is not None:  # a test's store
                    call = await for_task(call)
                return await self._threads().run(call)
            from callboard.backends.store.sql.async_push import within  # noqa: PLC0415 - as above

            return await within(connection, push, self._threads())
