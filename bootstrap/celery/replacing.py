"""`self.replace` and `self.add_to_chord`: delegating a running task's work to other tasks.

A replaced task's job stays, so that the replacement takes over its result and its dependants. `replace` stores the
signature as a durable step and ends the run as a retry, since only later attempts read stored steps. Those attempts do
not call the task. They run the signature once, as a child workflow, and sleep until it ends.
"""

from __future__ import annotations

from dataclasses import field
from typing import TYPE_CHECKING, Any, ClassVar, Final

from callboard.backends.durable.job_steps import steps_of_run
from callboard.celery.canvas import is_empty, listed, signature
from callboard.celery.context import Context
from callboard.celery.current import get_current_app, pop_request, push_request
from callboard.celery.exceptions import Ignore, ImproperlyConfigured, Unsupported
from callboard.celery.jobs import Ended, bound
from callboard.celery.lookup import REPLACED
from callboard.celery.result import failure_of, keep_children
from callboard.celery.trace import call_links
from callboard.celery.values import original, plain
from callboard.celery.workflows import Flow, call_errbacks
from callboard.core.errors import JobFailed, StaleToken
from callboard.core.job import Job, current_job
from callboard.queue import DEFAULT_QUEUE
from callboard.workflows import result

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.records import NewJob

_RUN: Final = "celery:replacement"


def replace(request: Context, sig: Any) -> Any:
    """Replace the running task with a signature. For an eager task, run that and return its result.

    Raises:
        Ignore: On a node, to leave the task.
        Unsupported: The task was called as a function.
        Unserialisable: An argument can't be serialised.
    """
    if request.is_eager:
        return sig.apply(task_id=request.id, replaced_task_nesting=request.replaced_task_nesting + 1).get()
    if request.called_directly:
        raise Unsupported("self.replace() needs a task that was pushed, and this is called as a function: use apply()")
    context = current_job()
    context.step(_step(context.attempt), plain, sig)
    request.update(is_replaced=True)
    raise Ignore(REPLACED)


def replacement(task: Any, sig: Any) -> Any:
    """Return a copy of the replacing signature. Raises ImproperlyConfigured, with the message that programs match."""
    found = signature(sig, app=task.app, clone=True)
    if found.subtask_type == "chain" and is_empty(found):
        raise ImproperlyConfigured("Cannot replace with an empty chain")
    return found


def _step(attempt: int) -> str:
    return f"celery:replace:{attempt}"


def result_of_replacement(task: Any, request: Context) -> list[Any]:
    """Return the result of an earlier attempt's replacement in a list, which is empty if there was none.

    The job sleeps until the replacement ends. Raises the replacement's exception.
    """
    context = current_job()
    for attempt in range(1, context.attempt):
        if (sig := steps_of_run(context).stored(_step(attempt))) is not None:
            return [_in_place(task, _Replaced(vars(request)), signature(original(sig), app=task.app))]
    return []


class _Replaced(Context):
    """The request of a replaced task. Its replacement has its id, and may have links too: theirs must differ."""

    def id_of(self, what: str) -> str:
        return super().id_of(f"replaced:{self.replaced_task_nesting}:{what}")


def _in_place(task: Any, request: Context, sig: Any) -> Any:
    options = {
        "task_id": request.id,
        "parent_id": request.id,
        "root_id": request.root_id,
        "group_id": request.group,
        "group_index": request.group_index,
    }
    more = {"replaced_task_nesting": request.replaced_task_nesting + 1}
    try:
        value = _run(_ChildWorkflow(task.app, sig, options, more))
    except StaleToken:  # the job runs elsewhere, and goes on there
        raise
    except Exception as error:
        call_errbacks(request, error)
        raise
    request.children = task.AsyncResult(request.id).children if request.callbacks else []
    push_request(task, request)
    try:
        call_links(request, value)
    finally:
        pop_request(task)
    keep_children(task, request)
    return value


def _run(workflow: _ChildWorkflow) -> Any:
    """Run a child workflow, sleep until it ends, and return its result or raise its exception."""
    try:
        return original(current_job().run(_RUN, workflow))
    except JobFailed as failed:
        raise failure_of(failed) from failed
    finally:
        workflow.pushed()


class _ChildWorkflow:
    """A signature as a child workflow. It is built only when pushed, since its id is unknown before."""

    def __init__(self, app: Any, sig: Any, options: Mapping[str, Any], more: Mapping[str, Any]) -> None:
        self._app, self._sig, self._options, self._more = app, sig, options, more
        self._flow: Flow | None = None

    @property
    def definitions(self) -> list[JobDefinition]:
        """The definition of each job, for `around_push` hooks."""
        return [bound(name, (), {}, {}).definition for name in _names(self._sig)]

    def jobs(self, flow_id: str, queue: str, given: Mapping[str, Any]) -> list[NewJob]:
        """Build the records to write. Tasks that name no queue go to the default queue, as always."""
        del queue
        flow = Flow(self._app, flow_id, "replacement", self._options.get("task_id") or flow_id, self._more)
        steps = flow.add(self._sig, None, ((), {}), self._options).steps
        if isinstance(steps, list):  # a workflow's result is that of one step
            flow.workflow.add("all-results", Gathered(results=_results(steps)), queue=flow.queue)
        self._flow = flow
        return flow.workflow.jobs(flow_id, DEFAULT_QUEUE, {**flow.options, **given})

    def pushed(self) -> None:
        """Call `Flow.pushed` if this run pushed the workflow."""
        if self._flow is not None:
            self._flow.pushed()


def _names(sig: Any) -> list[str]:
    """Return the names of a signature's tasks."""
    parts = [*getattr(sig, "tasks", ()), *listed(getattr(sig, "body", None))]
    return [name for one in parts for name in _names(one)] if hasattr(sig, "tasks") else [sig.task]


def _results(steps: Any) -> Any:
    return [_results(one) for one in steps] if isinstance(steps, list) else result(steps)


class Gathered(Job):
    """A job that combines the results of a group with several steps."""

    results: Any = None

    job_name: ClassVar[Any] = "celery.gathered"

    def handle(self) -> Any:
        """Return the results unchanged."""
        return self.results


def add_to_chord(task: Any, sig: Any, *, lazy: bool) -> Any:
    """Add a signature to the header of the running task's chord, and return its result object.

    Raises:
        ValueError: The task is not in a chord's header.
        Unsupported: The header has chains or chords, or `lazy` is set.
    """
    request = task.request
    if not request.chord:
        raise ValueError(f"task {request.id} is in no chord's header: add_to_chord() has nothing to add to")
    if lazy:
        raise Unsupported("add_to_chord(lazy=True) is not supported: what is added is pushed at once")
    if "step" not in request.chord:
        raise Unsupported("add_to_chord() is not supported where the header has chains or chords: use self.replace()")
    number = request.get("added_to_chord", 0)
    request.update(added_to_chord=number + 1)
    added = signature(sig, app=task.app, clone=True)
    task_id = request.id_of(f"add_to_chord:{number}")  # the same at each attempt, so that it is added once
    options = {"parent_id": request.id, "root_id": request.root_id, "group_id": request.group}
    context = current_job()
    context.workflow.add(
        request.chord["step"], [Added(sig=plain(added), task_id=task_id, options=options)], queue=context.queue
    )
    found = task.app.AsyncResult(added.id or task_id)
    found.promised = True
    return found


class Added(Job):
    """A job in a chord's header that runs an added signature, which may itself be a chain or chord."""

    sig: dict[str, Any] = field(default_factory=dict[str, Any])
    task_id: str = ""
    options: dict[str, Any] = field(default_factory=dict[str, Any])

    job_name: ClassVar[Any] = "celery.added_to_chord"
    permanent: ClassVar[Any] = Ended

    def handle(self) -> Any:
        """Run the signature, and return its result or raise its exception."""
        app = get_current_app()
        sig = signature(original(self.sig), app=app)
        return plain(_run(_ChildWorkflow(app, sig.set(task_id=sig.id or self.task_id), self.options, {})))
