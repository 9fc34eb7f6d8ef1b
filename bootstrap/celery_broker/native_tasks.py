"""The runs of native tasks' jobs, which send their tasks to Celery; see `core/celery_broker/native.py`.

The job then snoozes until its task has ended, and ends likewise, since its workflow or its sender reads the outcome
there. The task is sent as the part of a chord that never completes: Celery reports such a part's outcome after any
retries and replacements, and even with `ignore_result`.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final
from uuid import NAMESPACE_OID, uuid5

from celery import exceptions, states
from celery.app.task import Context

from callboard.celery_broker.backend import Backend
from callboard.celery_broker.native_results import NativeResults, error_of, task_id_of
from callboard.celery_broker.native_values import for_message, to_stored
from callboard.celery_broker.publisher import sending_as
from callboard.core import tags
from callboard.core.body import read_body
from callboard.core.celery_broker import native, results
from callboard.core.celery_broker.names import ADMIN_JOB, digest, job_id_of, unescape
from callboard.core.durable.children import children_of
from callboard.core.durable.history import load_history
from callboard.core.error_record import read_error
from callboard.core.errors import PermanentError, QueueFull, Snooze, Unavailable
from callboard.core.execution.result import decode_result
from callboard.core.leader.unroutable import serves
from callboard.core.lifecycle import FINISHED, Event
from callboard.core.records import JobState
from callboard.core.results.large_results import whole
from callboard.core.results.result_types import as_taken
from callboard.core.storage.ids import flow_of, is_member
from callboard.core.workflows.plan import At
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import read_flow
from callboard.core.workflows.workflow_results import read_from, step_value

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, SessionView

_SENT: Final = 2
"""The size of a task's own chord once the task is sent."""
_PARTS: Final = "parts"
"""The mark of a step's result that has those of the tasks that it added to its chord."""
_POLL_MIN_S: Final = 0.2
_POLL_MAX_S: Final = 60.0
_PAUSE_S: Final = 1.0
_CHILDREN_MAX: Final = 1_000
_ACCUMULATE: Final = "celery.accumulate"
_OF_REQUEST: Final = ("headers", "priority", "shadow", "root_id", "parent_id", "ignore_result", "replaced_task_nesting")


def run_native(app: Any, store: JobStore, job_id: str) -> Any:
    """Advance the job of a native task, or one of `native.HELPERS`, and return its result.

    Raises:
        Snooze: It has to wait.
        PermanentError: Its task has failed, or can't be sent.
    """
    try:
        job = store.job(job_id)
        if job is None:  # it was erased
            return None
        with sending_as(f"{job.id} {job.pushed_ms}"):
            return _run(app, store, job)
    except Snooze, PermanentError:
        raise
    except (Unavailable, QueueFull, exceptions.OperationalError) as error:
        raise Snooze(_PAUSE_S, str(error)) from error  # an attempt would count as the task's retry
    except Exception as error:
        raise PermanentError(f"the stored task can't be sent to Celery: {error!r}", cause=error) from error


def report_lost(app: Any, store: JobStore, job_id: str) -> None:
    """Call the errbacks of a native task whose job has failed without a run, as when its nodes kept dying."""
    if (job := store.job(job_id)) is not None and (more := read_body(job.body).arguments.get("more")):
        with sending_as(f"{job.id} {job.pushed_ms} failed"):
            _call_errbacks(app, {**more, "id": task_id_of(job)}, error_of(*read_error(job.error)[:2]))


def runs_native_tasks(session: SessionView) -> bool:
    """Return True if a node may run native tasks itself, and so would repeat one that was sent to Celery."""
    return session.info.version.startswith("1.")


def is_sent(store: JobStore, job: JobRecord) -> bool:
    """Return True if a native task's job only waits for the outcome of its task."""
    return results.read_chord(store, _chord_id_of(job)).size == _SENT


def _chord_id_of(job: JobRecord) -> str:
    return f"native-{digest(job.id)}"


def _run(app: Any, store: JobStore, job: JobRecord) -> Any:
    body = read_body(job.body)
    arguments = body.arguments | as_taken(read_from(store, body.inputs))
    if job.name == native.TURN:
        return None
    if job.name == native.GATHERED:
        return _flattened(arguments["results"])
    if job.name == native.CHORD_ERRORS:
        return _report_header(app, store, flow_of(job.id), arguments)
    if job.name == ADMIN_JOB:
        return (
            app.tasks[arguments["task"]]
            .apply_async(
                arguments["args"],
                arguments["kwargs"],
                task_id=str(uuid5(NAMESPACE_OID, job.id)),
                **({"queue": arguments["queue"]} if arguments.get("queue") else {}),
            )
            .id
        )
    task = NativeTask(app, store, job, arguments)
    if is_member(job.id) or (isinstance(app.backend, Backend) and not arguments["more"].get("ignore_result")):
        return task.run()
    task.send()
    return native.NO_RESULT


class NativeTask:
    """A native task that is due."""

    def __init__(self, app: Any, store: JobStore, job: JobRecord, arguments: dict[str, Any]) -> None:
        self._app, self._store, self._job, self._arguments = app, store, job, arguments
        self._more: dict[str, Any] = arguments["options" if job.name == native.ADDED else "more"]
        self._id = task_id_of(job)
        self._chord_id = _chord_id_of(job)

    def send(self, **options: Any) -> None:
        """Send the task, or what has replaced it. Raises Snooze and PermanentError."""
        history = load_history(self._store, self._job.id)

        def steps(prefix: str, attempts: range) -> list[Any]:
            found = (history.get(f"{prefix}:{attempt}") for attempt in attempts)
            return [decode_result(whole(self._store, data)) for data in found if data]

        attempts = self._job.attempts
        replacements = steps("celery:replace", range(1, attempts + 1))
        if signature := self._arguments.get("sig") or next(iter(replacements), None):
            self._send_replacement(signature, options)
            return
        self._check_not_killed()
        call = {"args": self._args(), "kwargs": self._arguments["kwargs"], **self._options(), **self._limits()}
        retries = self._more.get("retries", 0) + attempts
        for changes in steps("celery:retry", range(2, attempts + 2)):
            call |= {name: changes[name] for name in ("args", "kwargs", "headers") if name in changes}
            retries -= "requeued" in changes
        self._forget_outcome()
        self._app.send_task(unescape(self._job.name), retries=retries, **for_message(call), **options)

    def _forget_outcome(self) -> None:
        """Delete the outcome of a run before an operator's retry."""
        if isinstance(self._app.backend, Backend):
            self._app.backend.forget(self._id)

    def _args(self) -> list[Any]:
        takes, args = self._more.get("takes"), self._arguments["args"]
        if takes is None:
            return list(args)
        first = self._results_of(takes) if isinstance(takes, list) else self._arguments["before"]
        return [_flattened(first), *args]

    def _results_of(self, steps: Any) -> Any:
        if isinstance(steps, list):
            return [self._results_of(one) for one in steps]
        return _step_result(self._store, flow_of(self._job.id), steps)

    def _options(self) -> dict[str, Any]:
        more = self._more
        return {
            "task_id": self._id,
            "queue": unescape(self._job.queue),
            "link": more.get("callbacks"),
            "link_error": more.get("errbacks"),
            **{name: more[name] for name in _OF_REQUEST if name in more},
        }

    def _limits(self) -> dict[str, Any]:
        more, expires_ms = self._more, self._job.expires_ms
        limits: dict[str, Any] = dict(zip(("time_limit", "soft_time_limit"), more.get("timelimit") or (), strict=False))
        if more.get("sleeps"):
            limits["eta"] = datetime.fromisoformat(more["eta"])
        if expires_ms is None:  # also after an operator has restarted an expired task
            return limits
        if more.get("deadline") or more.get("too_late"):
            return {**limits, "expires": datetime.fromisoformat(more["expires"])}
        return {**limits, "expires": datetime.fromtimestamp(expires_ms / 1000, UTC)}

    def _check_not_killed(self) -> None:
        """Fail a task whose last attempt was killed: its job was retried only to report that."""
        retried = [run for run in self._job.history if run.end == Event.RETRY.value]
        if not (retried and self._job.attempts):
            return
        kind, message, _ = read_error(retried[-1].error)
        task = self._app.tasks[unescape(self._job.name)]
        if kind == "Timeout" or (kind == "ChildDied" and not task.reject_on_worker_lost):
            raise self._failure(error_of(kind, message))

    def _send_replacement(self, signature: dict[str, Any], options: dict[str, Any]) -> None:
        links = children_of(self._store, self._job.id, _CHILDREN_MAX)
        link = next((one for one in links if one.name == "celery:replacement"), None)
        if link is None:
            self._forget_outcome()
            self._replace(signature, options)
            return
        child = self._store.job(link.child)  # once it has completed, only its results may be left
        if child is not None and child.state not in FINISHED:
            raise Snooze(_poll_s(self._store, child.pushed_ms), f"it waits for its replacement, job {child.id}")
        if child is not None and child.state is not JobState.COMPLETED:
            raise self._failure(_error_of_job(self._app, self._store, child))
        result = _flattened(_step_result(self._store, link.child, link.last_step))
        call = {"args": [result], "kwargs": {"index": 0}, **self._options()}  # a task that only calls the links
        self._app.send_task(_ACCUMULATE, **for_message(call), **options)

    def _replace(self, signature: dict[str, Any], options: dict[str, Any]) -> None:
        task = self._app.tasks[_ACCUMULATE]
        request = {**for_message(self._more), "id": self._id, "group": options.get("group_id"), "chord": None}
        task.push_request(request | options)
        try:
            with suppress(exceptions.Ignore):
                task.replace(self._app.signature(for_message(signature)))
        finally:
            task.pop_request()

    def _failure(self, error: BaseException) -> PermanentError:
        self._app.backend.mark_as_failure(self._id, error)
        _call_errbacks(self._app, {**self._more, "id": self._id}, error)
        return PermanentError(f"task {self._id} raised {error!r}")

    def run(self) -> Any:
        """Send the task once, and return its result. Raises Snooze until it has ended, and PermanentError."""
        chord = results.read_chord(self._store, self._chord_id)
        if chord.size != _SENT:
            self._send_as_part()
            raise Snooze(_POLL_MIN_S, "its task was sent to Celery")
        try:
            result = self._result(chord.begun_ms)
        except PermanentError:
            results.delete_chord(self._store, self._chord_id)  # an operator's retry sends the task again
            raise
        results.delete_chord(self._store, self._chord_id)
        return result

    def _send_as_part(self) -> None:
        store = self._store
        if not isinstance(self._app.backend, Backend):
            raise PermanentError(
                "a stored chain, group or chord needs CELERY_RESULT_BACKEND=callboard://: set that, and retry this job"
            )
        for session in store.sessions():
            if runs_native_tasks(session) and serves(session, self._job.queue):
                raise Snooze(_PAUSE_S, f"it is left to node {session.info.node}, until that stops")
        begun_ms = results.update_chord(store, self._chord_id, lambda chord: chord).begun_ms
        with sending_as(f"{self._chord_id} {begun_ms}"):
            self.send(group_id=self._chord_id, group_index=0, chord=self._app.signature(_ACCUMULATE))
        results.update_chord(store, self._chord_id, lambda chord: chord._replace(size=_SENT))

    def _result(self, since_ms: int) -> Any:
        store, backend = self._store, self._app.backend
        last = self._last_job(since_ms)
        chord = results.read_chord(store, self._chord_id)  # a task reports its outcome before its job ends
        waiting = Snooze(_poll_s(store, since_ms), "it waits for its task, which Celery runs")
        if chord.ended <= chord.added:
            if last is None or not _is_final(last):
                raise waiting
            if last.state is JobState.COMPLETED and not is_member(self._job.id):
                return native.NO_RESULT
            raise self._failed(last, f"task {self._id} has no result: it was ignored, rejected, cancelled or lost")
        parts = map(backend.decode, results.read_parts(store, self._chord_id, chord) or ())
        values: list[Any] = []
        for _, task_id, state, value in sorted(parts, key=lambda part: part[0] is None):  # its own has an index
            if state != states.SUCCESS:
                if last is not None and last.state not in FINISHED:
                    raise waiting
                raise self._failed(last, f"task {task_id} raised {backend.exception_to_python(value)!r}")
            values.append(to_stored(value))
        return {"__type__": _PARTS, "__value__": values} if chord.added else values[0]

    def _last_job(self, since_ms: int) -> JobRecord | None:
        """Return the newest job of the task that was sent."""
        first = job_id_of(self._id)
        later, _ = tags.read(self._store, first, tags.Mark(), 1)
        job = self._store.job(later[0] if later else first)
        return job if job is not None and job.pushed_ms >= since_ms else None

    def _failed(self, last: JobRecord | None, reason: str) -> PermanentError:
        """Take the place of the sent task on the failed list, where a retry of both would run it twice."""
        if last is None or last.state is not JobState.FAILED:
            return PermanentError(reason)
        self._store.forget_failed([last.id])
        error = PermanentError(reason)
        error.add_note(read_error(last.error).traceback)
        return error


def _is_final(job: JobRecord) -> bool:
    """Return True if a message's job has ended, and neither a retry nor a replacement follows it."""
    if job.state is not JobState.COMPLETED:
        return job.state in FINISHED
    remark = str(decode_result(job.result)) if job.result else ""
    return remark.startswith("Ignore:") and remark != "Ignore: Replaced by new task"


def _poll_s(store: JobStore, since_ms: int) -> float:
    """Return a pause that adds about a quarter to the time waited."""
    return min(max(_POLL_MIN_S, (store.store_now_ms() - since_ms) / 4_000), _POLL_MAX_S)


def _step_result(store: JobStore, flow_id: str, step: str) -> Any:
    row = read_flow(store, flow_id)
    if row is None:
        raise PermanentError(f"it needs a result of workflow {flow_id}, which was purged, forgotten or pruned")
    return step_value(store, flow_id, plan_of(row), step, decode_result)


def _flattened(result: Any) -> Any:
    """Return steps' results, with those of tasks that were added to a chord as items of its list."""
    if not isinstance(result, list):
        return result
    items: list[Any] = []
    for one in result:
        match one:
            case {"__type__": kind, "__value__": list(values)} if kind == _PARTS:
                items += values
            case _:
                items.append(_flattened(one))
    return items


def _error_of_job(app: Any, store: JobStore, job: JobRecord) -> BaseException:
    """Return the exception of a job that has ended without a result."""
    end = NativeResults(store, lambda task_id: _reported(app, task_id)).end_of(job) or {}
    error = end.get("result")
    return error if isinstance(error, BaseException) else error_of(*read_error(job.error)[:2])


def _reported(app: Any, task_id: str) -> dict[str, Any]:
    return app.backend.stored(task_id) if isinstance(app.backend, Backend) else {"status": states.PENDING}


def _report_header(app: Any, store: JobStore, flow_id: str, arguments: dict[str, Any]) -> None:
    """Call the errbacks of a chord's body if its header has failed."""
    row, flow = read_flow(store, flow_id), store.job(flow_id)
    if row is None or flow is None or flow.state is JobState.CANCELLED:
        return
    steps = [step for step in plan_of(row).steps if step.family in arguments["steps"]]
    ids = (step.job_id(flow_id, one) for at in (At.FAILED, At.NEVER) for step in steps for one in step.positions(at))
    if (failed := next(map(store.job, ids), None)) is not None:
        cause = _error_of_job(app, store, failed)
        error = exceptions.ChordError(f"Dependency {task_id_of(failed)} raised {cause!r}")
        error.__cause__ = cause
        for task in arguments["tasks"]:
            _call_errbacks(app, task, error)


def _call_errbacks(app: Any, fields: dict[str, Any], error: BaseException) -> None:
    known = {name: for_message(fields.get(name)) for name in ("id", "task", "root_id", "errbacks")}
    request = Context(known, delivery_info={}, args=(), kwargs={})
    app.backend.mark_as_failure(request.id, error, request=request, store_result=False)
