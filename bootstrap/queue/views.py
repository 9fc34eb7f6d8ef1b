"""The methods of `Queue` that read without waiting."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Unpack

from callboard.core.checks import lookup_id
from callboard.queue.base import QueueBase
from callboard.reads.results import unknown

if TYPE_CHECKING:
    from callboard.core.monitoring.family import ChildView
    from callboard.core.monitoring.job_filter import MoreConditions
    from callboard.reads.entities import EntityView
    from callboard.reads.jobs import JobPage, JobView
    from callboard.reads.workflows import StepView


class QueueViews(QueueBase):
    """Snapshots of jobs, steps and entities."""

    def state(self, key: str) -> dict[str, Any]:
        """Return a copy of the state that the last job of a serial key has saved, without waiting for a turn.

        Args:
            key: The key with its arguments filled in, such as "account:7". An unknown one has an empty state.

        Raises:
            StoreUnavailable: The store can't be reached.
        """
        from callboard.core.durable.state import read  # noqa: PLC0415 - keeps a producer's import fast

        return read(self.store, key)

    async def astate(self, key: str) -> dict[str, Any]:
        """Return the state of a serial key without blocking the event loop. See `state`.

        Args:
            key: The key with its arguments filled in, such as "account:7".
        """
        return await self._threads().run(partial(self.state, key))

    def entity(self, key: str) -> EntityView:
        """Return a serial key's state, the job that has its turn, those that wait, and the last that ran.

        Args:
            key: The key with its arguments filled in, such as "account:7".

        Raises:
            StoreUnavailable: The store can't be reached.
        """
        from callboard.reads.entities import entity_view  # noqa: PLC0415 - keeps a producer's import fast

        return entity_view(self.store, key)

    def steps(self, flow_id: str) -> dict[str, StepView]:
        """Return the steps of a workflow or a durable function by name, each with its state and `result()`.

        This also works after a failure. A durable function has the steps, children, sleeps and waits that it has
        stored so far, in their order: a step's first attempt appears when it ends.

        Args:
            flow_id: The id of the workflow or job.

        Raises:
            NotFound: No workflow or job has this id.
            CodecError: A job's steps can't be read, for example without the payload key.
        """
        from callboard.reads.steps import step_views  # noqa: PLC0415 - keeps a producer's import fast

        return step_views(self.store, lookup_id(flow_id))

    async def asteps(self, flow_id: str) -> dict[str, StepView]:
        """Return the steps of a workflow or job without blocking the event loop. Raises as `steps`.

        A step's `result()` reads the store, so call it through `asyncio.to_thread`.

        Args:
            flow_id: The workflow's id.
        """
        return await self._threads().run(partial(self.steps, flow_id))

    def job(self, job_id: str) -> JobView:
        """Return a snapshot of a job: its state, progress, attempts, error, result, times and parent.

        Args:
            job_id: The id that the push returned.

        Raises:
            NotFound: No job has this id.

        Example:
            >>> job = queue.job(queue.push(send_receipt.bind(17)))
            >>> job.state, job.arguments
            ('ready', {'order_id': 17})
        """
        from callboard.core.scheduling.debounce import find_job  # noqa: PLC0415 - keeps a producer's import fast
        from callboard.reads.jobs import views_of  # noqa: PLC0415 - keeps a producer's import fast

        if (record := find_job(self.store, lookup_id(job_id))) is None:
            raise unknown(job_id)
        return views_of(self.store, [record])[0]

    async def ajob(self, job_id: str) -> JobView:
        """Return a snapshot of a job without blocking the event loop. Raises as `job`.

        Args:
            job_id: The id that the push returned.
        """
        return await self._threads().run(partial(self.job, job_id))

    def children(self, job_id: str) -> list[ChildView]:
        """Return the jobs and workflows that a job has started with `job.run` or `job.wait_first`, oldest first.

        Args:
            job_id: The id of the parent job.

        Raises:
            NotFound: No job has that id.
            StoreUnavailable: The store can't be reached.

        Example:
            >>> @callboard.job
            ... def table() -> list[int]:
            ...     return callboard.current_job().run("rows", callboard.group([square.bind(1), square.bind(2)]))
            >>> job_id = table.push()
            >>> report = callboard.testing.drain(queue)  # in production, nodes run the jobs
            >>> [f"{child.name}: {child.done} of {child.jobs}" for child in queue.children(job_id)]
            ['rows: 2 of 2']
        """
        from callboard.reads.family import read_children  # noqa: PLC0415 - keeps a producer's import fast

        return read_children(self.store, self.job(job_id).id)[0]

    async def achildren(self, job_id: str) -> list[ChildView]:
        """Return a job's children without blocking the event loop. Raises as `children`.

        Args:
            job_id: The id of the parent job.
        """
        return await self._threads().run(partial(self.children, job_id))

    def jobs(
        self,
        *,
        state: str | None = None,
        queue: str | None = None,
        name: str | None = None,
        tag: str | None = None,
        limit: int = 100,
        before: str | None = None,
        scan: bool = False,
        **conditions: Unpack[MoreConditions],
    ) -> JobPage:
        """Return a page of matching jobs, the most recently pushed first.

        A search scans at most 10,000 jobs per call, so a short or empty page may still have a `next`.

        Args:
            state: "waiting", "delayed", "ready", "assigned", "running", "completed", "cancelled" or "failed". Defaults
                to any.
            queue: A queue's name. Defaults to any or, after `named`, to that queue.
            name: The job's name, with its version if it has one.
            tag: One of the job's tags. Tags are indexed, so this works among millions of jobs.
            limit: The page size, 1 to 1,000. Defaults to 100.
            before: The previous page's `next`.
            scan: Search for the tag in the jobs themselves, to find those pushed before the tag index existed.
            **conditions: `tenant`, `version`, and a list of `ids`. `since` and `until` bound the time of the push: an
                aware datetime, or an age in seconds or as a timedelta. `step` selects the jobs that have reached it,
                and sets `JobView.step`. With it go `step_state` ("done", "failed" or "open") and `result`: a function
                that tests the step's result, a number, or a text such as "<0" or "total.currency=EUR". `error` is
                the last attempt's error: its class (not a base class), that class's name, or its whole message, in
                which `*` stands for any text.

        Raises:
            InvalidArgument: A condition is invalid, or `limit` is out of range.
            NotFound: The job that `before` refers to no longer exists.

        Example:
            >>> job_id = queue.push(send_receipt.bind(17), tags=["customer:4711"])
            >>> [job.name for job in queue.jobs(tag="customer:4711")]
            ['send_receipt']
        """
        from callboard.reads.jobs import page_of  # noqa: PLC0415 - keeps a producer's import fast

        wanted = self._filter({"state": state, "queue": queue, "name": name, "tag": tag, **conditions}, only_reads=True)
        return page_of(self.store, wanted, limit, before, scan=scan)

    async def ajobs(
        self,
        *,
        state: str | None = None,
        queue: str | None = None,
        name: str | None = None,
        tag: str | None = None,
        limit: int = 100,
        before: str | None = None,
        scan: bool = False,
        **conditions: Unpack[MoreConditions],
    ) -> JobPage:
        """Return a page of matching jobs without blocking the event loop. See `jobs`.

        Args:
            state: A job state, such as "running". Defaults to any.
            queue: A queue's name. Defaults to any or, after `named`, to that queue.
            name: The job's name, with its version if it has one.
            tag: One of the job's tags.
            limit: The page size, 1 to 1,000. Defaults to 100.
            before: The previous page's `next`.
            scan: Search for the tag in the jobs themselves instead of the index.
            **conditions: Further conditions, as for `jobs`.
        """
        return await self._threads().run(
            partial(
                self.jobs,
                state=state,
                queue=queue,
                name=name,
                tag=tag,
                limit=limit,
                before=before,
                scan=scan,
                **conditions,
            )
        )
