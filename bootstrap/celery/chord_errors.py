"""The errbacks of a chord whose header fails. The body never starts, so a separate job calls them."""

from __future__ import annotations

from dataclasses import field
from typing import Any, ClassVar

from callboard.celery.canvas import listed, signature
from callboard.celery.context import Context
from callboard.celery.exceptions import ChordError
from callboard.celery.lookup import first_failed, plan_in
from callboard.celery.remote import meta_of
from callboard.celery.trace import ExceptionInfo, call_errback
from callboard.celery.values import original
from callboard.connections import default_queue
from callboard.core.job import Job, current_job
from callboard.core.storage.ids import flow_of
from callboard.core.workflows.plan import Root


class ChordErrors(Job):
    """A job that runs after a chord's header has ended, whatever its outcome.

    Attributes:
        steps: All steps of the header.
        tasks: The body's first tasks, each with `id`, `task`, `root_id` and `errbacks`.
    """

    steps: list[str] = field(default_factory=list[str])
    tasks: list[dict[str, Any]] = field(default_factory=list[dict[str, Any]])

    job_name: ClassVar[Any] = "celery.chord_errors"

    def handle(self) -> None:
        """Call the errbacks with the header's first failure, if any."""
        queue, flow_id = default_queue(), flow_of(current_job().job_id)
        plan = plan_in(queue, flow_id)
        job_id = None if plan is None or plan.root is Root.CANCELLED else first_failed(plan, flow_id, self.steps)
        if job_id is None:
            return
        meta = meta_of(queue, job_id, tracks_start=False)
        more: Any = meta.view.arguments.get("more") if meta.view else None
        error = ChordError(f"Dependency {(more or {}).get('id', job_id)} raised {meta.result!r}")
        error.__cause__ = meta.result if isinstance(meta.result, BaseException) else None
        for task in original(self.tasks):
            call_errbacks(Context(task, called_directly=False, args=(), kwargs={}), error)


def call_errbacks(request: Context, error: BaseException) -> None:
    """Call the errbacks of a task that failed because another did. Its handlers are skipped; there is no traceback."""
    info = ExceptionInfo(error)
    info.traceback = ""
    for position, errback in enumerate(listed(request.errbacks)):
        call_errback(signature(errback, clone=True), position, request, error, info)
