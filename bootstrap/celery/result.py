"""Celery's result objects: `AsyncResult`, `EagerResult`, `ResultSet` and `GroupResult`."""

from __future__ import annotations

import contextlib
import logging
import time
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.celery import states
from callboard.celery.current import allow_join_result as allow_join_result  # noqa: PLC0414 - where Celery has it
from callboard.celery.current import check_may_wait, get_current_app
from callboard.celery.custom_states import set_state_of
from callboard.celery.exceptions import IncompleteStream, Unsupported
from callboard.celery.exceptions import TimeoutError as TaskTimeout
from callboard.celery.lookup import await_end, job_of, state_of_task
from callboard.celery.remote import IGNORED, Meta, exception_of, meta_of
from callboard.celery.result_meta import CHILDREN, GROUP, drop, load, save
from callboard.celery.routes import celery_name
from callboard.celery.values import original
from callboard.connections import default_queue
from callboard.core.errors import (
    CodecError,
    JobFailed,
    NotFound,
    PayloadTooLarge,
    QueueError,
    ResultLost,
    ResultTimeout,
)
from callboard.core.job import current_job
from callboard.core.storage.ids import flow_of
from callboard.reads.results import deadline_of, returned_by, with_retries

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from datetime import datetime

    from callboard.celery.context import Context

__all__ = ["AsyncResult", "EagerResult", "GroupResult", "ResultSet", "allow_join_result", "result_from_tuple"]

_POLL_S: Final = 0.1
_NoResult: Final[type[Exception]] = type("TimeoutError", (TaskTimeout, ResultLost), {})
"""The error for an ignored or expired result. Celery would wait until the timeout; this gives the reason at once."""
_LOG: Final = logging.getLogger("callboard.celery")


class AsyncResult:
    """A handle to a task's result. Its state is read from the store at each access, until the task has ended.

    Args:
        id: The task's id.
        app: The app whose settings apply. Defaults to the current one.
        task_name: The task's name. Defaults to the one in the store.
        parent: The result of the preceding task.
    """

    def __init__(
        self,
        id: Any,  # noqa: A002 - Celery's name
        backend: Any = None,
        task_name: str | None = None,
        app: Any = None,
        parent: Any = None,
    ) -> None:
        if id is None and type(self) is AsyncResult:
            raise ValueError(f"AsyncResult needs a task's id, not {id!r}")
        del backend
        self.id = str(id)
        self.parent = parent
        self._app = app
        self._name = task_name
        self._meta: Meta | None = None
        self._then: list[Callable[[Any], Any]] = []
        self.ignored = False
        self.promised = False  # set by `freeze`: its task may be pushed later

    @property
    def task_id(self) -> str:
        """The same as `id`."""
        return self.id

    @property
    def app(self) -> Any:
        """The app whose settings apply."""
        return self._app or get_current_app()

    def _read_meta(self) -> Meta:
        if self._meta is None:
            found = state_of_task(default_queue(), self.id, tracks_start=bool(self.app.conf.task_track_started))
            if found.state not in states.READY_STATES:
                return found
            self._meta = found
            self._call_then()
        return self._meta

    def then(self, callback: Callable[[Any], Any], on_error: Any = None, weak: bool = False) -> AsyncResult:  # noqa: FBT001, FBT002 - Celery's signature
        """Call `callback` with this result once its end is seen: now, in `get`, or when its state is read."""
        del weak

        def call(result: Any) -> None:
            try:
                callback(result)
            except Exception as error:
                if on_error is None:
                    raise
                on_error(error)

        self._then.append(call)
        if self.ready():
            self._call_then()
        return self

    def _call_then(self) -> None:
        while self._then:
            self._then.pop(0)(self)

    def get(
        self,
        timeout: float | None = None,
        propagate: bool = True,  # noqa: FBT001, FBT002 - Celery's signature
        *_: Any,
        callback: Callable[..., Any] | None = None,
        disable_sync_subtasks: bool = True,
        **__: Any,
    ) -> Any:
        """Wait for the task and return its result. Celery's other arguments are ignored.

        Args:
            timeout: Seconds to wait. By default there is no limit.
            propagate: Raise the task's exception (the default). If False, return it.
            callback: Called with the id and the result.
            disable_sync_subtasks: Refuse to wait within a task (the default).

        Raises:
            TimeoutError: The task did not end, or was not pushed, in time. Without a timeout, an unknown id raises this
                at once, unless the id came from `freeze`.
            ResultLost: The result could not be stored, or has expired.
            RuntimeError: Called within a task.
        """
        if self.ignored:
            return None
        check_may_wait(disabled=disable_sync_subtasks)
        queue = default_queue()
        deadline_s = deadline_of(None if timeout is None else max(timeout, 0))
        try:
            record = await_end(queue, self.id, timeout, promised=self.promised)
            value = original(with_retries(partial(returned_by, queue.store, record), deadline_s))
        except (ResultTimeout, NotFound) as error:
            raise TaskTimeout(str(error)) from error
        except ResultLost as error:
            if self.ready():
                raise
            raise _NoResult(str(error)) from error
        except JobFailed as failed:
            value = failure_of(failed)
            if propagate:
                raise value from failed
        finally:
            if self._then:
                self._read_meta()
        if value == IGNORED:
            value = self._read_meta().result
        if callback is not None:
            callback(self.id, value)
        return value

    wait = get

    @property
    def state(self) -> str:
        """PENDING, STARTED, RETRY, SUCCESS, FAILURE, REVOKED, or a custom state."""
        return self._read_meta().state

    status = state

    @property
    def result(self) -> Any:
        """The task's return value, its exception, or the meta of its custom state."""
        return self._read_meta().result

    info = result

    @property
    def traceback(self) -> str | None:
        """The traceback of its last failure, as text."""
        return self._read_meta().traceback

    def ready(self) -> bool:
        """Return True if the task has ended."""
        return self.state in states.READY_STATES

    def successful(self) -> bool:
        """Return True if the task has succeeded."""
        return self.state == states.SUCCESS

    def failed(self) -> bool:
        """Return True if the task has failed permanently."""
        return self.state == states.FAILURE

    def maybe_throw(self, propagate: bool = True, callback: Any = None) -> Any:  # noqa: FBT001, FBT002 - Celery's signature
        """Raise the task's exception if it failed or was revoked. Otherwise return its result."""
        meta = self._read_meta()
        if meta.state in states.PROPAGATE_STATES and propagate:
            raise meta.result
        if callback is not None:
            callback(self.id, meta.result)
        return meta.result

    maybe_reraise = maybe_throw

    def _view(self, name: str) -> Any:
        view = self._read_meta().view
        return None if view is None else getattr(view, name)

    @property
    def name(self) -> str | None:
        """The task's name."""
        return self._name or self._view("name")

    @property
    def args(self) -> Any:
        """The task's positional arguments."""
        return original((self._view("arguments") or {}).get("args"))

    @property
    def kwargs(self) -> Any:
        """The task's keyword arguments."""
        return original((self._view("arguments") or {}).get("kwargs"))

    @property
    def queue(self) -> str | None:
        """The task's queue."""
        found: str | None = self._view("queue")
        return found and celery_name(found, self.app.conf.task_default_queue)

    @property
    def worker(self) -> str | None:
        """The node that has it, or had it last."""
        found: str | None = self._view("node")
        return found

    @property
    def retries(self) -> int:
        """The number of retries so far."""
        return max((self._view("attempts") or 0) - 1, 0)

    @property
    def date_done(self) -> datetime | None:
        """The time at which the task ended, or None."""
        found: datetime | None = self._view("finished_at") if self.ready() else None
        return found

    @property
    def children(self) -> list[Any]:
        """The results of the tasks that it pushed, and of its links. Known once it has ended."""
        queue = default_queue()
        found = load(queue.store, CHILDREN, self.id)
        if isinstance(found, str):
            raise Unsupported(found)
        return [result_from_tuple(one, self._app) for one in found] if isinstance(found, list) else []

    def iterdeps(self, intermediate: bool = False) -> Iterator[tuple[Any, Any]]:  # noqa: FBT001, FBT002 - Celery's signature
        """Yield (parent, result) for this result and all its descendants, breadth first.

        Raises:
            IncompleteStream: One of them has not ended, and `intermediate` is False.
        """
        pending: deque[tuple[Any, Any]] = deque([(None, self)])
        while pending:
            by, result = pending.popleft()
            yield by, result
            if result.ready():
                pending.extend((result, child) for child in result.children)
            elif not intermediate:
                raise IncompleteStream(f"task {result.id} has not ended, and may push more")

    def collect(self, intermediate: bool = False, **kwargs: Any) -> Iterator[tuple[Any, Any]]:  # noqa: FBT001, FBT002 - Celery's signature
        """Yield (result, value) for this result and all its descendants, waiting as `get` does."""
        return ((result, result.get(**kwargs)) for _, result in self.iterdeps(intermediate))

    def get_leaf(self) -> Any:
        """Return the value of the last result that `collect` yields."""
        return [value for _, value in self.collect()][-1]

    def build_graph(self, intermediate: bool = False) -> dict[Any, list[Any]]:  # noqa: FBT001, FBT002 - Celery's signature
        """Return a mapping from this result and each descendant to its children."""
        graph = _Graph()
        for by, result in self.iterdeps(intermediate):
            graph.setdefault(result, [])
            if by is not None:
                graph[by].append(result)
        return graph

    @property
    def graph(self) -> dict[Any, list[Any]]:
        """The result of `build_graph()`."""
        return self.build_graph()

    def revoke(self, connection: Any = None, terminate: bool = False, signal: Any = None, **_: Any) -> None:  # noqa: FBT001, FBT002 - Celery's signature
        """Cancel the task. A running one is cancelled only with `terminate`."""
        del connection, signal
        queue = default_queue()
        job_id = job_of(queue, self.id)
        with contextlib.suppress(NotFound):
            if terminate or queue.job(job_id).state != "running":
                queue.cancel(job_id)

    def forget(self) -> None:
        """Delete a failed task. A successful one shows as PENDING from now on, until its result expires."""
        queue = default_queue()
        job_id = job_of(queue, self.id)
        self._meta = None
        with contextlib.suppress(NotFound):
            state = queue.job(job_id).state
            if state == "failed":
                queue.failed.forget(job_id)
            elif state == "completed":
                set_state_of(job_id, states.PENDING, None)

    def as_tuple(self) -> tuple[Any, Any]:
        """Return the id and the parents' ids as plain data. See `result_from_tuple`."""
        return (self.id, None if self.parent is None else self.parent.as_tuple()), None

    __json__ = as_tuple

    def as_list(self) -> list[str]:
        """Return the id, followed by those of its ancestors."""
        return [self.id, *([] if self.parent is None else self.parent.as_list())]

    def __eq__(self, other: object) -> bool:
        return self.id == (other.id if isinstance(other, AsyncResult) else other)

    def __hash__(self) -> int:
        return hash(self.id)

    def __str__(self) -> str:
        return self.id

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self.id}>"


class _Graph(dict[Any, list[Any]]):
    """Results, each with its children."""

    def to_dot(self, fh: Any) -> None:
        """Write it to a file, in Graphviz's language."""
        print("digraph dependencies {", file=fh)
        for result, children in self.items():
            print(f"    {_quoted(result.id)}", file=fh)
            for child in children:
                print(f"    {_quoted(result.id)} -> {_quoted(child.id)}", file=fh)
        print("}", file=fh)


def _quoted(task_id: str) -> str:
    return '"' + task_id.replace("\\", "\\\\").replace('"', '\\"') + '"'


def failure_of(failed: JobFailed) -> BaseException:
    """Return the exception of a failed job's task or, for a workflow, of its first failed task."""
    found = meta_of(default_queue(), str(failed.job), tracks_start=False).result
    return found if isinstance(found, BaseException) else exception_of(failed.kind, str(failed))


class EagerResult(AsyncResult):
    """The result of a task that ran here: `task.apply()`, or with `task_always_eager`."""

    def __init__(
        self,
        id: str | None,  # noqa: A002 - Celery's name
        ret_value: Any,
        state: str,
        traceback: str | None = None,
        name: str | None = None,
    ) -> None:
        super().__init__(id, task_name=name)
        self._meta = Meta(state, ret_value, traceback)

    def ready(self) -> bool:
        """Return True: the task has already run."""
        return True

    def get(
        self,
        timeout: float | None = None,
        propagate: bool = True,  # noqa: FBT001, FBT002 - Celery's signature
        *_: Any,
        disable_sync_subtasks: bool = True,
        **__: Any,
    ) -> Any:
        """Return the task's result or raise its exception. Within a task, raises as `AsyncResult.get`."""
        del timeout
        check_may_wait(disabled=disable_sync_subtasks)
        meta = self._read_meta()
        if meta.state in states.PROPAGATE_STATES:
            error = meta.result if isinstance(meta.result, BaseException) else RuntimeError(meta.result)
            if propagate:
                raise error
            return error
        return meta.result

    wait = get

    def revoke(self, *_: Any, **__: Any) -> None:
        """Mark the result as revoked, as Celery does. The task has already run."""
        self._meta = Meta(states.REVOKED)

    @property
    def children(self) -> list[Any]:
        """Always empty, as in Celery."""
        return []

    def forget(self) -> None:
        """Do nothing: eager results are not stored."""

    def __repr__(self) -> str:
        return f"<EagerResult: {self.id}>"


def _native_meta(result: AsyncResult) -> dict[str, Any]:
    return {"task_id": result.id, "status": result.state, "result": result.result, "traceback": result.traceback}


class ResultSet:
    """A collection of results."""

    def __init__(self, results: Iterable[Any], app: Any = None, **_: Any) -> None:
        """Keep the results, in the order in which `get` returns their values."""
        self._app = app
        self.results = list(results)

    def add(self, result: Any) -> None:
        """Add a result unless it is present."""
        if result not in self.results:
            self.results.append(result)

    def remove(self, result: Any) -> None:
        """Remove a result. Raises KeyError if it is not present."""
        try:
            self.results.remove(result)
        except ValueError:
            raise KeyError(result) from None

    def get(
        self,
        timeout: float | None = None,
        propagate: bool = True,  # noqa: FBT001, FBT002 - Celery's signature
        *_: Any,
        **more: Any,
    ) -> list[Any]:
        """Wait for all results and return them in order. `timeout` is the total seconds. Raises as AsyncResult.get."""
        deadline_s = None if timeout is None else time.monotonic() + timeout
        return [
            one.get(
                timeout=None if deadline_s is None else max(deadline_s - time.monotonic(), 0),
                propagate=propagate,
                **more,
            )
            for one in self.results
        ]

    join = get
    join_native = get

    def iter_native(self, timeout: float | None = None, **_: Any) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield each task's id and outcome as it ends. Raises TimeoutError."""
        deadline_s = float("inf") if timeout is None else time.monotonic() + timeout
        left = self._tasks()
        while left:
            ended = [one for one in left if with_retries(one.ready, deadline_s)]
            for one in ended:
                yield one.id, with_retries(partial(_native_meta, one), deadline_s)
            left = [one for one in left if one not in ended]
            if left and time.monotonic() >= deadline_s:
                raise TaskTimeout(f"task {left[0].id} has not ended within the {timeout} s for all of them")
            time.sleep(_POLL_S if left else 0)

    def _tasks(self) -> list[AsyncResult]:
        """Return the task results, with nested groups flattened."""
        return [task for one in self.results for task in (one._tasks() if isinstance(one, ResultSet) else [one])]  # noqa: SLF001 - the same class

    def ready(self) -> bool:
        """Return True if all tasks have ended."""
        return all(one.ready() for one in self.results)

    def waiting(self) -> bool:
        """Return True if any task has not ended."""
        return not self.ready()

    def successful(self) -> bool:
        """Return True if all tasks have succeeded."""
        return all(one.successful() for one in self.results)

    def failed(self) -> bool:
        """Return True if any task has failed permanently."""
        return any(one.failed() for one in self.results)

    def completed_count(self) -> int:
        """Return the number of tasks that have succeeded."""
        return sum(one.successful() for one in self.results)

    def revoke(self, *args: Any, **kwargs: Any) -> None:
        """Revoke each task. See `AsyncResult.revoke`."""
        for one in self.results:
            one.revoke(*args, **kwargs)

    def forget(self) -> None:
        """Forget each result. See `AsyncResult.forget`."""
        for one in self.results:
            one.forget()

    def __iter__(self) -> Iterator[Any]:
        return iter(self.results)

    def __getitem__(self, position: int) -> Any:
        return self.results[position]

    def __len__(self) -> int:
        return len(self.results)

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: [{', '.join(map(str, self.results))}]>"


class GroupResult(ResultSet):
    """The results of a group."""

    def __init__(self, id: str | None = None, results: Iterable[Any] = (), parent: Any = None, **kwargs: Any) -> None:  # noqa: A002 - Celery's name
        super().__init__(results, **kwargs)
        self.id = id
        self.parent = parent

    @property
    def children(self) -> list[Any]:
        """The results."""
        return self.results

    def as_tuple(self) -> tuple[Any, Any]:
        """Return the ids as plain data. See `result_from_tuple`."""
        parent = None if self.parent is None else self.parent.as_tuple()
        return (self.id, parent), [one.as_tuple() for one in self.results]

    __json__ = as_tuple

    def as_list(self) -> list[str]:
        """Return the ids of its tasks."""
        return [one.id for one in self._tasks()]

    def save(self, backend: Any = None) -> GroupResult:
        """Store the group for `restore`, for as long as its last task is retained. Return this group.

        Raises:
            Unsupported: None of its tasks is in the store.
        """
        del backend
        queue = default_queue()
        for task_id in (*reversed(self.as_list()), str(self.id)):
            if save(queue.store, flow_of(job_of(queue, task_id)), GROUP, {str(self.id): ids_of(self)}):
                return self
        raise Unsupported("GroupResult.save keeps a group with its tasks, and the store has none of them: push first")

    def delete(self, backend: Any = None) -> None:
        """Undo `save`."""
        del backend
        drop(default_queue().store, GROUP, str(self.id))

    @classmethod
    def restore(cls, id: str, backend: Any = None, app: Any = None) -> Any:  # noqa: A002 - Celery's name
        """Return the group that was saved with this id, or None."""
        del backend
        found = load(default_queue().store, GROUP, str(id))
        return None if found is None else result_from_tuple(found, app)

    def __bool__(self) -> bool:
        return bool(self.id or self.results)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, GroupResult) and (other.id, other.results) == (self.id, self.results)

    def __hash__(self) -> int:
        return hash(self.id)


def ids_of(result: Any) -> tuple[Any, Any]:
    """Return `as_tuple` without the parents, of which a chain may have a thousand."""
    return (result.id, None), [ids_of(one) for one in result.results] if isinstance(result, GroupResult) else None


def result_from_tuple(r: Any, app: Any = None) -> Any:
    """Rebuild a result from the output of `as_tuple`. Raises CodecError."""
    match r:
        case AsyncResult() | ResultSet():
            return r
        case [[str() | None as own, parent], list() | tuple() as results]:
            return GroupResult(
                own,
                [result_from_tuple(one, app) for one in results],
                result_from_tuple(parent, app) if parent else None,
                app=app,
            )
        case [[str(own), parent], None]:
            return AsyncResult(own, app=app, parent=result_from_tuple(parent, app) if parent else None)
        case [str(own), None]:
            return AsyncResult(own, app=app)
        case _:
            raise CodecError(f"expected the value of a result's as_tuple(): {r!r}"[:300])


def keep_children(task: Any, request: Context) -> None:
    """Store a run's children when it ends on a node, if it has any and `trail` is on."""
    if not request.children or not task.trail or task.setting("ignore_result"):
        return
    try:
        try:
            _save_children(request, [ids_of(one) for one in request.children])
        except PayloadTooLarge as error:  # store the error, which readers then get
            _save_children(request, str(error))
    except QueueError as error:  # the task's work is done, so this must not fail it
        _LOG.warning("the children of task %s are not stored: %s", request.id, error)


def _save_children(request: Context, value: Any) -> None:
    save(default_queue().store, current_job().job_id, CHILDREN, {str(request.id): value}, durable=False)
