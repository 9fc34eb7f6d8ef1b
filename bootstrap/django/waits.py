"""Waits within `atomic()`. One that only the commit could end is refused, since the commit comes after it."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false
# ruff: noqa: ASYNC109 - the timeouts are those of `Queue`

from __future__ import annotations

from contextlib import aclosing
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from callboard.core.checks import lookup_id
from callboard.core.errors import UsageError
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.scheduling.debounce import find_job
from callboard.core.storage.ids import flow_of
from callboard.django.threads import on_djangos_thread
from callboard.django.transactions import has_pending_writes
from callboard.queue import Queue
from callboard.queue.redirects import target_of
from callboard.reads.queries import Query
from callboard.reads.step_results import StepResult

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Generator, Iterable

    from callboard.core.durable.streams import Piece
    from callboard.reads.results import AwaitedStep

Timeout = float | timedelta | None


class CheckedWaits(Queue):
    """A queue that does not wait for a job which the caller's open transaction has pushed or changed."""

    def _check_wait(self, job_ids: Iterable[str], timeout: Timeout, step: AwaitedStep | None = None) -> None:
        """Raise UsageError for such a job, unless the wait is over already. It only reads: SQLite may be locked."""
        if timeout in (0, timedelta(0)) or target_of(self) is not self or (transaction := self._transaction()) is None:
            return
        for job_id in map(lookup_id, job_ids):
            flow_id = flow_of(job_id)
            is_pushed, is_changed = transaction.has(("pushed", flow_id)), transaction.has(("changed", flow_id))
            if not (is_pushed or is_changed):
                continue
            job = find_job(self.store, job_id)
            if job is None or job.state is JobState.FORGOTTEN:
                if is_pushed:
                    raise _refusal(job_id, "its push")
            elif is_changed and job.state in LIVE and not (step is not None and step.is_there(job)):
                raise _refusal(job_id, "an event, post, cancel or new due time for it")

    async def _acheck_wait(self, job_ids: Iterable[str], timeout: Timeout, step: AwaitedStep | None = None) -> None:
        if has_pending_writes():  # most waits need no turn on Django's thread
            await on_djangos_thread(self._check_wait, job_ids, timeout, step)

    def _unwatched(self, step: str | None) -> AwaitedStep | None:
        return None if step is None else StepResult(self.store, step, only_reads=True)

    def result(self, job_id: str, timeout: Timeout = None, *, step: str | None = None) -> Any:
        """See Queue."""
        self._check_wait([job_id], timeout, self._unwatched(step))
        return super().result(job_id, timeout, step=step)

    async def aresult(self, job_id: str, timeout: Timeout = None, *, step: str | None = None) -> Any:
        """See Queue."""
        await self._acheck_wait([job_id], timeout, self._unwatched(step))
        return await super().aresult(job_id, timeout, step=step)

    def results(self, job_ids: Iterable[str], timeout: Timeout = None, *, return_exceptions: bool = False) -> list[Any]:
        """See Queue."""
        self._check_wait(job_ids := _repeatable(job_ids), timeout)
        return super().results(job_ids, timeout, return_exceptions=return_exceptions)

    async def aresults(
        self, job_ids: Iterable[str], timeout: Timeout = None, *, return_exceptions: bool = False
    ) -> list[Any]:
        """See Queue."""
        await self._acheck_wait(job_ids := _repeatable(job_ids), timeout)
        return await super().aresults(job_ids, timeout, return_exceptions=return_exceptions)

    def query(self, job_id: str, name: str, timeout: Timeout = None) -> Any:
        """See Queue."""
        self._check_wait([job_id], timeout, Query(self.store, job_id, name))
        return super().query(job_id, name, timeout)

    async def aquery(self, job_id: str, name: str, timeout: Timeout = None) -> Any:
        """See Queue."""
        await self._acheck_wait([job_id], timeout, Query(self.store, job_id, name))
        return await super().aquery(job_id, name, timeout)

    def stream(self, job_id: str, after: str | None = None, timeout: Timeout = None) -> Generator[Piece]:
        """See Queue. The check comes with the first piece, since a streamed response is read after the commit."""
        pieces = super().stream(job_id, after, timeout)

        def checked() -> Generator[Piece]:
            self._check_wait([job_id], timeout)
            yield from pieces

        return checked()

    def astream(self, job_id: str, after: str | None = None, timeout: Timeout = None) -> AsyncGenerator[Piece]:
        """As stream."""
        pieces = super().astream(job_id, after, timeout)

        async def checked() -> AsyncGenerator[Piece]:
            await self._acheck_wait([job_id], timeout)
            async with aclosing(pieces):
                async for piece in pieces:
                    yield piece

        return checked()


def _repeatable(job_ids: Iterable[str]) -> Iterable[str]:
    """Return ids that can be read twice. A single string stays one, for `results` to refuse."""
    return job_ids if isinstance(job_ids, str) else list(job_ids)


def _refusal(job_id: str, write: str) -> UsageError:
    return UsageError(
        f"job {job_id} can't be awaited within this transaction.atomic() block, since {write} takes effect only at "
        "the commit: wait after the block. With ATOMIC_REQUESTS, decorate the view with "
        "@transaction.non_atomic_requests",
        job_id,
    )
