"""`self.replace` and `self.add_to_chord`: a running task has others done for it.

The job of a replaced task stays, so that its result, and all that waits for it, become the replacement's. `replace`
writes the signature down as a step, and the run ends as a retry: only later attempts read what a job remembers. These
don't call the task. They run the signature as a workflow of the job's own, once, and sleep until that has ended.
"""

from __future__ import annotations

from dataclasses import field
from typing import TYPE_CHECKING, Any, ClassVar, Final

from callboard.backends.executors.jobsteps import steps_of_run
from callboard.celery.canvas import is_empty, listed, signature
from callboard.celery.children import keep_children
from callboard.celery.chorderrors import call_errbacks
from callboard.celery.context import Context
from callboard.celery.current import get_current_app, pop_request, push_request
from callboard.celery.exceptions import Ignore, ImproperlyConfigured, Unsupported
from callboard.celery.flows import Flow
from callboard.celery.jobs import Ended, bound
from callboard.celery.lookup import REPLACED
from callboard.celery.result import failure_of
from callboard.celery.trace import call_links
from callboard.celery.values import original, plain
from callboard.core.errors import JobFailed, StaleToken
from callboard.core.job import Job, current_job
from callboard.queue import DEFAULT_QUEUE
from callboard.workflows import result

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.defining.definition import JobDefinition
    from callboard.core.records import NewJob

_RUN: Final = "celery:replacement"


def replace(request: Context, sig: Any) -> Any:
    """Have this done in place of the task that runs here; of one that runs eagerly, its result.

    Raises:
        Ignore: Raised on a node, to leave the task.
        Unsupported: Raised when the task was called as a function.
        Unserialisable: Raised when an argument is no plain data.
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
    """A copy of what is to replace a task. Raises ImproperlyConfigured, in the words that programs look for."""
    found = signature(sig, app=task.app, clone=True)
    if found.subtask_type == "chain" and is_empty(found):
        raise ImproperlyConfigured("Cannot replace with an empty chain")
    return found


def _step(attempt: int) -> str:
    return f"celery:replace:{attempt}"


def result_of_replacement(task: Any, request: Context) -> list[Any]:
    """What replaced the task at an earlier attempt has returned, as a list of one; an empty list: nothing did.

    The job sleeps until then. Raises what the replacement raised.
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
    options = {"task_id": request.id, "parent_id": request.id, "root_id": request.root_id, "group_id": request.group,
               "group_index": request.group_index}
    more = {"replaced_task_nesting": request.replaced_task_nesting + 1}
    try:
        value = _run(_Own(task.app, sig, options, more))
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


def _run(own: _Own) -> Any:
    """What it returned; the job sleeps until then. Raises what it raised."""
    try:
        return original(current_job().run(_RUN, own))
    except JobFailed as failed:
        raise failure_of(failed) from failed
    finally:
        own.pushed()


class _Own:
    """A signature as a job's own workflow, which is written only when it is pushed: its id is not known before."""

    def __init__(self, app: Any, sig: Any, options: Mapping[str, Any], more: Mapping[str, Any]) -> None:
        self._app, self._sig, self._options, self._more = app, sig, options, more
        self._flow: Flow | None = None

    @property
    def definitions(self) -> list[JobDefinition]:
        """Of its jobs, for hooks around the push."""
        return [bound(name, (), {}, {}).definition for name in _names(self._sig)]

    def jobs(self, flow_id: str, queue: str, given: Mapping[str, Any]) -> list[NewJob]:
        """What the push writes. What names no queue goes to the default one, as all tasks do."""
        del queue
        self._flow = self._written(flow_id)
        return self._flow.workflow.jobs(flow_id, DEFAULT_QUEUE, {**self._flow.options, **given})

    def _written(self, flow_id: str) -> Flow:
        flow = Flow(self._app, flow_id, "replacement", self._options.get("task_id") or flow_id, self._more)
        steps = flow.add(self._sig, None, ((), {}), self._options).steps
        if isinstance(steps, list):  # a workflow's result is that of one step
            flow.workflow.add("all-results", Gathered(results=_results(steps)), queue=flow.queue)
        return flow

    def pushed(self) -> None:
        """If this run has pushed it."""
        if self._flow is not None:
            self._flow.pushed()


def _names(sig: Any) -> list[str]:
    """Of its tasks."""
    parts = [*getattr(sig, "tasks", ()), *listed(getattr(sig, "body", None))]
    return [name for one in parts for name in _names(one)] if hasattr(sig, "tasks") else [sig.task]


def _results(steps: Any) -> Any:
    return [_results(one) for one in steps] if isinstance(steps, list) else result(steps)


class Gathered(Job):
    """The results of a group of several steps, as one."""

    results: Any = None

    job_name: ClassVar[Any] = "celery.gathered"

    def handle(self) -> Any:
        """As they came."""
        return self.results


def add_to_chord(task: Any, sig: Any, *, lazy: bool) -> Any:
    """Add a signature to the header of the chord that the running task is in; its result to come.

    Raises:
        ValueError: Raised when the task is in no chord's header.
        Unsupported: Raised when the header has chains or chords, and for `lazy`.
    """
    request = task.request
    if not request.chord:
        raise ValueError(f"task {request.id} is in no chord's header: add_to_chord() has nothing to add to")
    if lazy:
        raise Unsupported("add_to_chord(lazy=True) can't be kept: what is added is pushed at once")
    if "step" not in request.chord:
        raise Unsupported("add_to_chord() can't be kept where the header has chains or chords: use self.replace()")
    number = request.get("added_to_chord", 0)
    request.update(added_to_chord=number + 1)
    added = signature(sig, app=task.app, clone=True)
    task_id = request.id_of(f"add_to_chord:{number}")  # the same at each attempt, so that it is added once
    options = {"parent_id": request.id, "root_id": request.root_id, "group_id": request.group}
    context = current_job()
    context.workflow.add(request.chord["step"], [Added(sig=plain(added), task_id=task_id, options=options)],
                         queue=context.queue)
    found = task.app.AsyncResult(added.id or task_id)
    found.promised = True
    return found


class Added(Job):
    """Stands in a chord's header for what a task has added to it, which may be a chain or chord itself."""

    sig: dict[str, Any] = field(default_factory=dict[str, Any])
    task_id: str = ""
    options: dict[str, Any] = field(default_factory=dict[str, Any])

    job_name: ClassVar[Any] = "celery.added_to_chord"
    permanent: ClassVar[Any] = Ended

    def handle(self) -> Any:
        """What that returned. Raises what it raised."""
        app = get_current_app()
        sig = signature(original(self.sig), app=app)
        return plain(_run(_Own(app, sig.set(task_id=sig.id or self.task_id), self.options, {})))
