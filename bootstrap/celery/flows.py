"""Chains, groups and chords as workflows of callboard: one push writes all of their tasks, and none is lost between.

A task that waits for one step gets what that returned as its first argument, by `callboard.result`. Behind a group of
chains it waits for several, and reads their results itself: which ones stands in `more["takes"]`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.celery.canvas import chord, group, listed, signature, uuid
from callboard.celery.exceptions import InvalidTaskError, Unsupported
from callboard.celery.publish import Call, prepared, push_with_retries
from callboard.celery.result import AsyncResult, GroupResult
from callboard.core.defining.options import parse_options
from callboard.core.storing.ids import LONE, MEMBER, id_in_step
from callboard.core.workflows.flowplan import STEP_NAME_MAX
from callboard.workflows import Workflow, result

if TYPE_CHECKING:
    from collections.abc import Mapping

_OF_WHOLE: Final = ("task_id", "link", "link_error", "group_id", "root_id", "parent_id")
"""Options of a chain that are not its first task's."""


class _Part(NamedTuple):
    """What was added.

    Attributes:
        steps: whose results are its own: a step's name, or a list of such for a group of several steps.
        result: as Celery's users get it.
    """

    steps: Any
    result: Any


def start_flow(app: Any, whole: Any, args: Any, kwargs: Any, options: Mapping[str, Any]) -> Any:
    """Push a chain, group or chord; its result to come.

    Args:
        app: whose tasks they are.
        whole: the signature.
        args: given to the tasks that begin.
        kwargs: likewise.
        options: of the push.

    Raises:
        Unsupported: Raised when an option can't be kept.
        InvalidArgument: Raised when there are more than 1,000 steps or 10,000 tasks.
    """
    flow_id = str(options.get("task_id") or uuid())
    flow = _Flow(app, flow_id, str(whole.subtask_type))
    part = flow.add(whole.clone(), None, (tuple(args), dict(kwargs)), {**options, "task_id": None})
    push_with_retries(flow.workflow, {"id": flow_id}, app.conf, options)
    for call in flow.calls:
        call.tell()
    if isinstance(part.result, GroupResult):
        part.result.id = flow_id
        return part.result
    last = AsyncResult(flow_id, app=app, parent=part.result.parent)
    last.ignored = part.result.ignored
    return last


class _Flow:
    """A workflow that is being written."""

    def __init__(self, app: Any, flow_id: str, name: str) -> None:
        self.workflow = Workflow(name)
        self.calls: list[Call] = []
        self._app = app
        self._id = flow_id

    def add(self, sig: Any, before: _Part | None, given: tuple[Any, Any], options: Mapping[str, Any]) -> _Part:
        """Add a signature behind a part, with arguments and options of the push."""
        if isinstance(sig, chord):
            return self._chord(sig, before, given, options)
        if isinstance(sig, group):
            return self._group(sig, before, given, options)
        if sig.subtask_type == "chain":
            return self._chain(sig, before, given, options)
        if sig.subtask_type == "chunks":
            return self._group(sig.group(), before, given, options)
        return self._step([sig], before, given, options, many=False)

    def _chain(self, sig: Any, before: _Part | None, given: tuple[Any, Any], options: Mapping[str, Any]) -> _Part:
        if not sig.tasks:
            raise InvalidTaskError("a chain needs a task")
        options = {**sig.options, **options}
        for task in sig.tasks:
            for errback in listed(options.get("link_error")):
                task.link_error(errback)
        for callback in listed(options.get("link")):
            sig.tasks[-1].link(callback)
        first = {name: value for name, value in options.items() if name not in _OF_WHOLE}
        part = before
        for position, task in enumerate(sig.tasks):
            part = self.add(task, part, given if position == 0 else ((), {}), {} if position else first)
        assert part is not None  # noqa: S101 - there was a task
        return part

    def _chord(self, sig: Any, before: _Part | None, given: tuple[Any, Any], options: Mapping[str, Any]) -> _Part:
        if sig.body is None:
            raise InvalidTaskError("a chord needs a body: chord(header)(body), or chord(header, body)")
        options = {**sig.options, **options}
        for errback in listed(options.get("link_error")):
            sig.body.link_error(errback)
        for callback in listed(options.get("link")):
            sig.body.link(callback)
        header = sig.kwargs["header"]
        for errback in listed(sig.body.options.get("link_error")):
            header.link_error(errback)
        rest = {name: value for name, value in options.items() if name not in _OF_WHOLE}
        return self.add(sig.body, self._group(header, before, given, rest), ((), {}), rest)

    def _group(self, sig: Any, before: _Part | None, given: tuple[Any, Any], options: Mapping[str, Any]) -> _Part:
        options = {name: value for name, value in {**sig.options, **options}.items() if value is not None}
        if options.get("link") or options.get("link_error"):
            raise Unsupported("a group takes no link=: what runs behind all of it is the body of a chord")
        tasks = [signature(task, app=self._app) for task in sig.tasks]
        if all(task.subtask_type in (None, "xmap", "xstarmap") for task in tasks):
            return self._step(tasks, before, given, options, many=True)
        parts = [self.add(task, before, given, options) for task in tasks]
        return _Part([part.steps for part in parts], GroupResult(None, [part.result for part in parts],
                                                                 parent=before and before.result))

    def _step(self, tasks: list[Any], before: _Part | None, given: tuple[Any, Any], options: Mapping[str, Any], *,
              many: bool) -> _Part:
        """One step of tasks that wait for the same."""
        name = self._free(tasks[0].task.rpartition(".")[2] if tasks else "none")
        results: list[AsyncResult] = []
        jobs: list[Any] = []
        for place, task in enumerate(tasks):
            job_id = id_in_step(f"{self._id}{MEMBER}{name}", place if many else LONE)
            call = self._call(task, before, given, options, job_id)
            self.calls.append(call)
            jobs.append(call.job)
            results.append(AsyncResult(job_id, app=self._app, task_name=task.task, parent=before and before.result))
            results[-1].ignored = call.options.get("result_ttl") == 0
        self.workflow.add(name, jobs if many else jobs[0], after=_flat(before.steps) if before else ())
        return _Part(name, GroupResult(None, results, parent=before and before.result) if many else results[0])

    def _call(self, task: Any, before: _Part | None, given: tuple[Any, Any], options: Mapping[str, Any],
              job_id: str) -> Call:
        """The job of one task, with its options as its own."""
        args, kwargs, said = task.merged(*given, options)
        known = self._app.tasks.get(task.task)
        said = {**(known.options_of_calls() if known else {}), **said, "task_id": job_id, "root_id": self._id}
        if before is not None and said.get("eta"):
            raise Unsupported(f"{task!r} waits for other tasks: give it countdown=, not eta=")
        takes = None if before is None or task.immutable else before.steps
        call = prepared(self._app, known, task.task, args, kwargs, said, takes=takes)
        own = {name: value for name, value in call.options.items() if name != "id"}
        definition = call.job.definition
        job = replace(call.job, definition=definition._replace(options=parse_options(own).over(definition.options)))
        if takes is not None:
            self.workflow.take(_flat(takes))
        if isinstance(takes, str):
            job = replace(job, arguments={**job.arguments, "before": result(takes)})
        return call._replace(job=job)

    def _free(self, name: str) -> str:
        """A name that no step has."""
        name, number = name[: STEP_NAME_MAX - 10], 1
        found = name
        while self.workflow.has(found):
            number += 1
            found = f"{name}-{number}"
        return found


def _flat(steps: Any) -> list[str]:
    return [one for part in steps for one in _flat(part)] if isinstance(steps, list) else [steps]
