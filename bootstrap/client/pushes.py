"""The methods of `Client` that enqueue jobs."""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from callboard.client.nodes import ClientNodes
from callboard.config.addresses import mask_url
from callboard.core.checks import did_you_mean
from callboard.core.cluster.command_check import check_command
from callboard.core.cluster.socket_messages import AskJobs, KnownJobs
from callboard.core.definitions.definition import BoundJob
from callboard.core.definitions.options import due_in
from callboard.core.errors import UnknownJob
from callboard.core.job import Job
from callboard.core.messages import (
    PushJobs,
)
from callboard.core.registry import registry
from callboard.core.storage.push_errors import before_push
from callboard.pushes.duplicates import check_receipt
from callboard.pushes.hooks import within_hooks
from callboard.pushes.job_template import Debounced, job_of_spec, push_debounced
from callboard.pushes.shared_writes import push_one
from callboard.queue import DEFAULT_QUEUE, bound_job
from callboard.queue.unnamed_store import check_push

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.body import Body
    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.records import NewJob
    from callboard.pushes.job_template import JobsTogether


class ClientPushes(ClientNodes):
    """Pushes, also by a job's name."""

    def push(self, job: Job | BoundJob | JobsTogether, **options: Any) -> str:
        """Enqueue a job. It is durable when this returns. Raises as `Queue.push`.

        Args:
            job: A `Job` instance, `function.bind(...)`, or a `Workflow`.
            **options: Job options, as for `Queue.push`. For `connection`, use `client.queue.push`.

        Returns:
            The job's id.
        """
        queue = self.queue
        if not isinstance(job, (BoundJob, Job)):
            return queue.push(job, **options)
        check_push(queue)
        return within_hooks(
            lambda: [bound_job(job).definition],
            queue.name,
            options,
            lambda given: [self._push(queue.prepare(job, given))],
        )[0]

    def push_named(
        self,
        name: str,
        arguments: Mapping[str, Any],
        *,
        texts: Mapping[str, str] = MappingProxyType({}),
        original: Body | None = None,
        **options: Any,
    ) -> str:
        """Enqueue a job by name. This process or a live node must define the job.

        Args:
            name: The job's registered name.
            arguments: Keyword arguments, as plain data. The node converts them to their annotated types.
            texts: Further arguments as typed into a shell: "5" for `n: int` is the number 5.
            original: The body of an earlier job. Missing arguments are taken from it, with their types.
            **options: Job options, as for `Queue.push`.

        Returns:
            The job's id.

        Raises:
            UnknownJob: Neither this process nor a node knows the name. The message suggests a similar one, if any.
            InvalidArgument: The arguments or options do not fit the job.

        Example:
            >>> client.push_named("send_receipt", {"order_id": 17}, id="receipt:17")
            'receipt:17'
        """
        check_push(self.queue)
        definition = registry.find(name)
        spec = self.job_spec(name) if definition is None else definition.spec()

        def write(options: Mapping[str, Any]) -> list[str]:
            with before_push():
                given = due_in(options, self.store.store_now_ms)
            return [self._push(job_of_spec(spec, arguments, given, texts, definition, original=original))]

        return within_hooks(lambda: [spec], DEFAULT_QUEUE, options, write)[0]

    def job_spec(self, name: str) -> JobSpec:
        """Return a job's parameters and options, as a live node reports them.

        Args:
            name: The job's registered name.

        Raises:
            UnknownJob: No node answered, or none defines the job.
        """
        suggestion, asked = did_you_mean(name, registry.names()), 0
        for answer in self._ask_each(self.live(), AskJobs(name)).values():
            if isinstance(answer, KnownJobs):
                asked += 1
                if answer.specs:
                    return answer.specs[0]
                suggestion = suggestion or answer.near
        if asked:
            raise UnknownJob(f"no job is named {name!r}{suggestion} on the {asked} node(s) that answered", job=name)
        raise UnknownJob(
            f"can't find the job {name!r}{suggestion}: no node of {mask_url(self.url)} answers; "
            "name the module that defines it (--app), or start a node",
            job=name,
        )

    def _push(self, job: NewJob) -> str:
        """Write the job straight to the store: that needs no node, and can't reach a node of another store."""
        if isinstance(job, Debounced):
            return push_debounced(self.store, job)
        check_command(PushJobs((job,)))
        receipt = push_one(self.store, job)
        check_receipt(self.store, (job,), receipt)
        return receipt.ids[0]
