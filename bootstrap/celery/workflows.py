"""Chains, groups and chords as callboard workflows: one push writes all their tasks, so none is lost in between.

A task that depends on one step gets its result as the first argument, through `callboard.result`. After a group of
chains it depends on several steps, listed in `more["takes"]`, and reads their results itself.

A task's id is that of its job, `FLOW~step`. The last one has the workflow's instead, and one whose signature has an id
keeps it: it is stored in `more["id"]`, and `result_meta.py` maps it to the job.
"""

from __future__ import annotations

import warnings
from dataclasses import field, replace
from typing import TYPE_CHECKING, Any, ClassVar, Final, NamedTuple

from callboard.celery.canvas import chord, group, is_empty, listed, signature, uuid
from callboard.celery.context import Context
from callboard.celery.current import running_request
from callboard.celery.exceptions import ChordError, InvalidTaskError, NotKept
from callboard.celery.lookup import first_failed, plan_in
from callboard.celery.publish import TaskCall, family, prepared, push_with_retries
from callboard.celery.remote import job_id_of, meta_of
from callboard.celery.result import AsyncResult, GroupResult
from callboard.celery.result_meta import TASK, save
from callboard.celery.trace import ExceptionInfo, call_errback
from callboard.celery.values import original, plain
from callboard.connections import default_queue
from callboard.core.definitions.options import parse_options
from callboard.core.job import Job, current_job
from callboard.core.storage.ids import MEMBER, SINGLE, flow_of, id_in_step
from callboard.core.workflows.plan import STEP_NAME_MAX, Root
from callboard.workflows import Workflow, result

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    Given = tuple[Any, Any]
    """Positional and keyword arguments."""

_OF_LAST: Final = ("task_id", "group_id", "group_index", "chord")
"""Options of a chain or chord that apply to its last task."""
_OF_WHOLE: Final = (*_OF_LAST, "link", "link_error")
_OF_START: Final = ("countdown", "eta")
_NOTHING: Final = ((), dict[str, Any]())


class _Part(NamedTuple):
    """A signature that has been added to the workflow.

    Attributes:
        steps: The steps that provide its result: one name, or a list for a group of several steps.
        result: Its Celery result object.
        family: The `parent_id` and `root_id` for the tasks that follow it.
        errbacks: The errbacks, each with its task, to call if it is a chord's body and the header fails.
        gives: True if the next part receives its result.
    """

    steps: Any
    result: Any
    family: dict[str, Any]
    errbacks: list[dict[str, Any]]
    gives: bool = True


def start_flow(app: Any, whole: Any, args: Any, kwargs: Any, options: Mapping[str, Any]) -> Any:
    """Push a chain, group or chord, and return its result object.

    Args:
        app: The tasks' app.
        whole: The signature.
        args: Positional arguments for the first tasks.
        kwargs: Keyword arguments for the first tasks.
        options: The push's options.

    Raises:
        Unsupported: An option is not supported.
        InvalidArgument: There are more than 1,000 steps or 10,000 tasks.
    """
    given = options.get("task_id")
    own_id = uuid() if not given or _is_frozen(whole, given) else str(given)
    flow_id, options = job_id_of(own_id), {**family(), **options, "task_id": given or own_id}
    flow = Flow(app, flow_id, str(whole.subtask_type), own_id)
    found = flow.add(whole.clone(task_id=None), None, (tuple(args), dict(kwargs)), options).result
    push_with_retries(flow.workflow, {"id": flow_id, **flow.options}, app.conf, options)
    flow.pushed()
    if isinstance(whole, group) and len(found) == 1 and isinstance(found[0], GroupResult):
        found = found[0]  # as Celery, where a group is one chain that ends with a group
    if (request := running_request()) is not None:
        request.children.append(found)
    return found


def _is_frozen(sig: Any, task_id: str) -> bool:
    """Return True if the id came from `freeze`. Unlike an id given to a push, that does not deduplicate."""
    if isinstance(sig, group):
        return sig.id == task_id and bool(sig.tasks) and all(one.id for one in sig.tasks)
    if isinstance(sig, chord):
        return sig.body is not None and _is_frozen(sig.body, task_id)
    if sig.subtask_type == "chain":
        return bool(sig.tasks) and _is_frozen(sig.tasks[-1], task_id)
    return bool(sig.id == task_id)


class Flow:
    """A builder of the workflow for a signature.

    Attributes:
        queue: The queue of the last task added, or None for the default queue.
        options: Options for its push. It is retained as long as its tasks' results, which are found through it.
    """

    def __init__(self, app: Any, flow_id: str, name: str, known_id: str, more: Mapping[str, Any] | None = None) -> None:
        """Start an empty workflow. `known_id` already finds its last task; `more` goes into each task's request."""
        self.workflow = Workflow(name)
        self.queue: str | None = None
        self.options: dict[str, Any] = {}
        self._calls: list[TaskCall] = []
        self._jobs: dict[str, str] = {}  # job ids, by the task ids that signatures came with
        self._names: list[str] = []
        self._app = app
        self._id = flow_id
        self._known_id = known_id
        self._more = more or {}

    def pushed(self) -> None:
        """Store the mapping from task ids to jobs, and send the publish signals."""
        if self._jobs and not save(default_queue().store, self._id, TASK, self._jobs):
            warnings.warn(
                f"the ids of the tasks of {self._id} can't be stored, as the store does not have it: push it "
                "outside of a transaction, or once that is committed",
                NotKept,
                stacklevel=4,
            )
        for call in self._calls:
            call.after_publish()

    def add(self, sig: Any, before: _Part | None, given: Given, options: Mapping[str, Any]) -> _Part:
        """Add a signature after a part, with the push's arguments and options."""
        if sig.subtask_type == "chunks":
            sig = sig.group().set(**sig.options)
        if _is_task(sig):
            return self._step([(sig, options)], before, given, many=False)
        given = sig.given(*given)
        if before is not None and sig.immutable:
            before = before._replace(gives=False)
        sig = sig.clone(**{**options, "task_id": sig.id or options.get("task_id")})
        if isinstance(sig, chord):
            return self._chord(sig, before, given)
        return self._group(sig, before, given) if isinstance(sig, group) else self._chain(sig, before, given)

    def _chain(self, sig: Any, before: _Part | None, given: Given) -> _Part:
        if is_empty(sig) and not any(isinstance(one, group) for one in sig.tasks):
            raise InvalidTaskError("a chain needs a task")
        steps = sig.steps()
        for position in reversed(range(len(steps) - 1)):
            if isinstance(steps[position], group):  # as a chord, so that its failure reaches the next step
                steps[position : position + 2] = [chord(steps[position], steps[position + 1], app=self._app)]
        parts: list[_Part] = []
        for step in steps:
            options = _only(sig.options, _OF_LAST) if step is steps[-1] else {}
            parts.append(
                self.add(step, parts[-1], _NOTHING, options)
                if parts
                else self.add(step, before, given, {**_without(sig.options, _OF_WHOLE), **options})
            )
        return parts[-1]._replace(errbacks=parts[0].errbacks)

    def _chord(self, sig: Any, before: _Part | None, given: Given) -> _Part:
        body, first = sig.linked_body(), len(self._names)
        shared = _without(sig.options, _OF_WHOLE)
        header = self.add(sig.kwargs["header"], before, given, {**shared, "chord": {"task": body.task}})
        watched = self._names[first:]
        part = self.add(body, header, _NOTHING, {**_without(shared, _OF_START), **_only(sig.options, _OF_LAST)})
        if part.errbacks:
            self.workflow.add(
                self._unused_name("errbacks"),
                ChordErrors(steps=watched, tasks=plain(part.errbacks)),
                after=flat(header.steps),
                always=True,
                queue=self.queue,
                result_ttl=0,
            )
        return part

    def _group(self, sig: Any, before: _Part | None, given: Given) -> _Part:
        group_id = sig.id or uuid()
        shared = {**_without(sig.options, _OF_WHOLE), **_only(sig.options, ("chord",)), "group_id": group_id}
        members = [(one, {**shared, "group_index": position}) for position, one in enumerate(sig.members())]
        if all(_is_task(one) for one, _ in members):
            part = self._step(members, before, given, many=True)
            part.result.id = group_id
            return part
        parts = [self.add(one, before, given, options) for one, options in members]
        for part in parts:  # their predecessor is recorded once, as the group's parent
            _cut(part.result, before)
        found = GroupResult(group_id, [part.result for part in parts], parent=before.result if before else None)
        follows = {**parts[-1].family, **_only(parts[0].family, ("root_id",))}
        return _Part([part.steps for part in parts], found, follows, [one for part in parts for one in part.errbacks])

    def _step(
        self, tasks: Sequence[tuple[Any, Mapping[str, Any]]], before: _Part | None, given: Given, *, many: bool
    ) -> _Part:
        """Add one step of tasks with the same dependencies, each with its push options."""
        name = self._unused_name(tasks[0][0].task.rpartition(".")[2] if tasks else "none")
        parent, follows = (None, {}) if before is None else (before.result, before.family)
        results: list[AsyncResult] = []
        errbacks: list[dict[str, Any]] = []
        jobs: list[Any] = []
        root_id = follows.get("root_id")
        for position, (task, options) in enumerate(tasks):
            job_id = id_in_step(f"{self._id}{MEMBER}{name}", position if many else SINGLE)
            task_id = str(task.id or options.get("task_id") or job_id)
            merged: dict[str, Any] = {**options, **follows, "task_id": task_id}
            merged["root_id"] = merged.get("root_id") or task_id
            root_id = root_id or merged["root_id"]
            if many and "chord" in merged:
                merged["chord"] = {**merged["chord"], "step": name}
            if task_id not in (job_id, self._known_id):
                self._jobs[task_id] = job_id
            call = self._call(task, before, given, merged, job_id)
            jobs.append(call.job)
            results.append(AsyncResult(task_id, app=self._app, task_name=task.task, parent=None if many else parent))
            results[-1].ignored = call.options.get("result_ttl") == 0
            if linked := listed(task.options.get("link_error")):
                errbacks.append({"id": task_id, "task": task.task, "root_id": merged["root_id"], "errbacks": linked})
        self.workflow.add(name, jobs if many else jobs[0], after=flat(before.steps) if before else ())
        self._names.append(name)
        return _Part(
            name,
            GroupResult(None, results, parent=parent) if many else results[0],
            {"parent_id": results[-1].id, "root_id": root_id} if results else follows,
            errbacks,
        )

    def _call(self, task: Any, before: _Part | None, given: Given, options: Mapping[str, Any], job_id: str) -> TaskCall:
        """Build one task's job, with its options merged into its definition."""
        args, kwargs, merged = task.merged(*given, options)
        known = self._app.tasks.get(task.task)
        merged = {**(known.options_of_calls() if known else {}), **merged}
        takes = before.steps if before is not None and before.gives and not task.immutable else None
        call = prepared(self._app, known, task.task, args, kwargs, merged, takes=takes)
        own = {name: value for name, value in call.options.items() if name != "id"}
        more = {**call.job.arguments["more"], **self._more, **_only(merged, ("chord",))}
        if before is not None and own.pop("eta", None):  # a step's delay counts from the end of those before it
            more["sleeps"] = True
        if merged["task_id"] != job_id:
            more["id"] = merged["task_id"]
        arguments = {**call.job.arguments, "more": more}
        if takes is not None:
            self.workflow.take(flat(takes))
        if isinstance(takes, str):
            arguments["before"] = result(takes)
        definition = call.job.definition
        definition = definition._replace(options=parse_options(own).over(definition.options))
        self._calls.append(call)
        self.queue = own.get("queue")
        if own.get("result_ttl"):
            self.options["result_ttl"] = own["result_ttl"]
        return call._replace(job=replace(call.job, definition=definition, arguments=arguments))

    def _unused_name(self, name: str) -> str:
        """Return an unused step name."""
        name, number = name[: STEP_NAME_MAX - 10], 1
        found = name
        while self.workflow.has(found):
            number += 1
            found = f"{name}-{number}"
        return found


def flat(steps: Any) -> list[str]:
    """Flatten a step name, or nested lists of names, into one list."""
    return [one for part in steps for one in flat(part)] if isinstance(steps, list) else [steps]


def _is_task(sig: Any) -> bool:
    return sig.subtask_type in (None, "xmap", "xstarmap")


def _cut(found: Any, before: _Part | None) -> None:
    """Cut a result's chain of parents where it reaches this part."""
    while before is not None and found is not None:
        if found.parent is before.result:
            found.parent = None
        found = found.parent


def _only(options: Mapping[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    return {name: options[name] for name in names if options.get(name) is not None}


def _without(options: Mapping[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    return {name: value for name, value in options.items() if name not in names and value is not None}


class ChordErrors(Job):
    """A job that runs after a chord's header has ended, whatever its outcome.

    If the header fails, the body never starts, so this job calls its errbacks.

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
