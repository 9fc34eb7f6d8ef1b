"""The methods of `Queue` that wait for a job."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.core.checks import lookup_id
from callboard.queue.base import QueueBase
from callboard.reads.results import wait_result, wait_results

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Generator, Iterable
    from datetime import timedelta

    from callboard.core.durable.streams import Piece
    from callboard.reads.results import AwaitedStep


class QueueResults(QueueBase):
    """Results, published values and streams."""

    def result(self, job_id: str, timeout: float | timedelta | None = None, *, step: str | None = None) -> Any:
        """Wait for a job to finish and return its result, which is retained for its `result_ttl` (an hour by default).

        Args:
            job_id: The id that the push returned.
            timeout: Seconds or a timedelta. 0 checks without waiting. By default there is no limit.
            step: Wait only for this step of the job or workflow, and return its result while the job goes on. A job's
                step that returned a model or a dataclass gives its plain data.

        Raises:
            JobFailed: The job failed permanently or was cancelled. The message has the cause.
            ResultTimeout: The job did not end in time, and goes on. Also a `TimeoutError`.
            ResultLost: The job completed, but its result was not stored or has expired.
            NotFound: No job has this id, or the job has completed without that step.
            StoreUnavailable: The store stayed unreachable until the timeout, or for a minute.

        Example:
            >>> job_id = queue.push(square.bind(7))
            >>> report = callboard.testing.drain(queue)  # in production, nodes run the jobs
            >>> queue.result(job_id, timeout=10)
            49
        """
        return wait_result(self.store, lookup_id(job_id), timeout, self._step(step))

    async def aresult(
        self,
        job_id: str,
        timeout: float | timedelta | None = None,  # noqa: ASYNC109 - as `result`
        *,
        step: str | None = None,
    ) -> Any:
        """Wait for a job's result without blocking the event loop. Returns and raises as `result`.

        Args:
            job_id: The id that the push returned.
            timeout: Seconds or a timedelta. By default there is no limit.
            step: Wait only for this step, as for `result`.
        """
        from callboard.reads.async_results import await_result  # noqa: PLC0415 - it loads asyncio

        return await await_result(self.store, lookup_id(job_id), timeout, self._step(step))

    def query(self, job_id: str, name: str, timeout: float | timedelta | None = None) -> Any:
        """Return the latest value that a job has published under a name, or wait for the first. It needs no node.

        Args:
            job_id: The id that the push returned.
            name: The name that the job gives to `job.publish`.
            timeout: Seconds or a timedelta. 0 checks without waiting. By default there is no limit.

        Raises:
            ResultTimeout: The job has not published it in time, and goes on. Also a `TimeoutError`.
            NotFound: No job has this id, or the job has completed without that value.
            JobFailed: The job failed permanently or was cancelled without that value.
            CodecError: The value can't be read, for example without the payload key.
            StoreUnavailable: The store stayed unreachable until the timeout, or for a minute.
        """
        from callboard.reads.queries import Query  # noqa: PLC0415 - keeps a producer's import fast

        query = Query(self.store, lookup_id(job_id), name)
        return query.value if query.peek() else wait_result(self.store, job_id, timeout, query)

    async def aquery(self, job_id: str, name: str, timeout: float | timedelta | None = None) -> Any:  # noqa: ASYNC109 - as `query`
        """Read or wait for a published value without blocking the event loop. Returns and raises as `query`.

        Args:
            job_id: The id that the push returned.
            name: The name that the job gives to `job.publish`.
            timeout: Seconds or a timedelta. By default there is no limit.
        """
        from callboard.reads.async_results import await_result  # noqa: PLC0415 - it loads asyncio
        from callboard.reads.queries import Query  # noqa: PLC0415 - keeps a producer's import fast

        query = Query(self.store, lookup_id(job_id), name)
        is_published = await self._threads().run(query.peek)
        return query.value if is_published else await await_result(self.store, job_id, timeout, query)

    def _step(self, name: str | None) -> AwaitedStep | None:
        if name is None:
            return None
        from callboard.reads.step_results import StepResult  # noqa: PLC0415 - keeps a producer's import fast

        return StepResult(self.store, name)

    def stream(
        self, job_id: str, after: str | None = None, timeout: float | timedelta | None = None
    ) -> Generator[Piece]:
        """Yield what a job emits, each piece once and in order, until the job has ended.

        It ends in the same way if the job fails or is cancelled: `result` tells which.

        Args:
            job_id: The id that the push returned.
            after: The id of the last piece that the caller has. Default: read from the start.
            timeout: Seconds or a timedelta for the whole stream; 0 yields what is there. Default: no limit.

        Raises:
            NotFound: No job has this id, or it was pruned.
            InvalidArgument: `after` is not the id of a piece.
            StreamReset: The stream no longer has the piece that was read last. Read it from the start.
            ResultTimeout: All pieces so far were yielded, and the job has not ended in time.
            StoreUnavailable: The store stayed unreachable until the timeout, or for a minute.
        """
        from callboard.reads.streams import Reader  # noqa: PLC0415 - keeps a producer's import fast

        return Reader(self.store, lookup_id(job_id), after, timeout).pieces()

    def astream(
        self, job_id: str, after: str | None = None, timeout: float | timedelta | None = None
    ) -> AsyncGenerator[Piece]:
        """Yield what a job emits, for `async for`. A reader holds no thread or connection. See `stream`.

        Args:
            job_id: The id that the push returned.
            after: The id of the last piece that the caller has. Default: read from the start.
            timeout: Seconds or a timedelta for the whole stream; 0 yields what is there. Default: no limit.
        """
        from callboard.reads.streams import Reader  # noqa: PLC0415 - keeps a producer's import fast

        return Reader(self.store, lookup_id(job_id), after, timeout).apieces()

    def results(
        self, job_ids: Iterable[str], timeout: float | timedelta | None = None, *, return_exceptions: bool = False
    ) -> list[Any]:
        """Wait for many jobs, and return their results in the order of `job_ids`. They are read 100 at a time.

        Args:
            job_ids: The ids that the pushes returned.
            timeout: Seconds or a timedelta for all jobs together. By default there is no limit.
            return_exceptions: Put each job's error into the list, instead of raising the first.

        Raises:
            JobFailed: As for `result`, once the jobs before it have ended.
            ResultLost: Likewise.
            NotFound: Likewise.
            ResultTimeout: A job did not end in time. This error is never put into the list.

        Example:
            >>> job_ids = queue.push_many(square.bind(number) for number in (1, 2, 3))
            >>> report = callboard.testing.drain(queue)  # in production, nodes run the jobs
            >>> queue.results(job_ids, timeout=10)
            [1, 4, 9]
        """
        return wait_results(self.store, job_ids, timeout, return_exceptions=return_exceptions)

    async def aresults(
        self,
        job_ids: Iterable[str],
        timeout: float | timedelta | None = None,  # noqa: ASYNC109 - as `results`
        *,
        return_exceptions: bool = False,
    ) -> list[Any]:
        """Wait for many results without blocking the event loop. Returns and raises as `results`.

        Args:
            job_ids: The ids that the pushes returned.
            timeout: Seconds or a timedelta for all jobs together. By default there is no limit.
            return_exceptions: Put each job's error into the list, instead of raising the first.
        """
        from callboard.reads.async_results import await_results  # noqa: PLC0415 - it loads asyncio

        return await await_results(self.store, job_ids, timeout, return_exceptions=return_exceptions)
