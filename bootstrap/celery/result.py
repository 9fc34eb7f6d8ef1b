"""Results as Celery's users ask for them: `AsyncResult`, those of a group, and those of what ran eagerly."""

from __future__ import annotations

import contextlib
import time
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.celery import states
from callboard.celery.byhand import say_of
from callboard.celery.current import get_current_app
from callboard.celery.exceptions import IncompleteStream, Unsupported
from callboard.celery.exceptions import TimeoutError as TaskTimeout
from callboard.celery.kept import CHILDREN, GROUP, drop, keep, kept
from callboard.celery.lookup import await_end, job_of, look
from callboard.celery.queuenames import theirs
from callboard.celery.remote import IGNORED, Meta, exception_of, meta_of
from callboard.celery.routes import DEFAULT
from callboard.celery.values import original
from callboard.celery.waiting import allow_join_result as allow_join_result  # noqa: PLC0414 - where Celery has it
from callboard.celery.waiting import check_may_wait
from callboard.config.beside import cluster_beside
from callboard.connections import default_queue
from callboard.control.orders import Orders, broadcasts_to
from callboard.core.errors import CodecError, JobFailed, NotFound, ResultLost, ResultTimeout
from callboard.core.messages import CancelJob, ForgetFailed
from callboard.core.storing.ids import flow_of
from callboard.reads.results import deadline_of, returned_by, with_retries

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from datetime import datetime

    from callboard.queue import Queue

_LOOK_S: Final = 0.1
_NeverComes: Final[type[Exception]] = type("TimeoutError", (TaskTimeout, ResultLost), {})
"""Of a result that is ignored, or has expired: Celery waits for it until the timeout, and this says why at once."""


class AsyncResult:
    """A task's result, asked of the store at each look.

    Args:
        id: the task's.
        app: whose settings count; the current one unless given.
        task_name: where the store knows no name.
        parent: the result of what ran before.
    """

    def __init__(self, id: Any, backend: Any = None, task_name: str | None = None, app: Any = None,  # noqa: A002 - Celery's name
                 parent: Any = None) -> None:
        """Ask nothing yet."""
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
        self.promised = False  # by `freeze`: its task may be pushed later

    @property
    def task_id(self) -> str:
        """The same as `id`."""
        return self.id

    @property
    def app(self) -> Any:
        """Whose settings count."""
        return self._app or get_current_app()

    def _look(self) -> Meta:
        if self._meta is None:
            found = look(default_queue(), self.id, tracks_start=bool(self.app.conf.task_track_started))
            if found.state not in states.READY_STATES:
                return found
            self._meta = found
            self._call_then()
        return self._meta

    def then(self, callback: Callable[[Any], Any], on_error: Any = None, weak: bool = False) -> AsyncResult:  # noqa: FBT001, FBT002 - as users call it
        """Call this with the result once it is seen to have ended: now, or by `get` or a look at its state."""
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

    def get(self, timeout: float | None = None, propagate: bool = True, *_: Any,  # noqa: FBT001, FBT002 - as users call it
            callback: Callable[..., Any] | None = None, disable_sync_subtasks: bool = True, **__: Any) -> Any:
        """Wait for what the task returned. What else Celery takes is not needed.

        Args:
            timeout: seconds; None waits without an end.
            propagate: raise what the task raised; else return it.
            callback: called with the id and the result.
            disable_sync_subtasks: refuse to wait within a task.

        Raises:
            TimeoutError: Raised when it has not ended in time, or was not pushed by then. Without a timeout at
                once where no task has this id, unless it came by `freeze`.
            ResultLost: Raised when it has returned what can't be kept, or so long ago that it is not kept.
            RuntimeError: Raised within a task.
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
            raise _NeverComes(str(error)) from error
        except JobFailed as failed:
            value = failure_of(failed)
            if propagate:
                raise value from failed
        finally:
            if self._then:
                self._look()
        if value == IGNORED:
            value = self._look().result
        if callback is not None:
            callback(self.id, value)
        return value

    wait = get

    @property
    def state(self) -> str:
        """PENDING, STARTED, RETRY, SUCCESS, FAILURE, REVOKED, or what the task gave itself."""
        return self._look().state

    status = state

    @property
    def result(self) -> Any:
        """What it returned, the exception it raised, or what it says of itself while it runs."""
        return self._look().result

    info = result

    @property
    def traceback(self) -> str | None:
        """Of its last failure, as text."""
        return self._look().traceback

    def ready(self) -> bool:
        """Whether it has ended."""
        return self.state in states.READY_STATES

    def successful(self) -> bool:
        """Whether it has returned."""
        return self.state == states.SUCCESS

    def failed(self) -> bool:
        """Whether it has failed for good."""
        return self.state == states.FAILURE

    def maybe_throw(self, propagate: bool = True, callback: Any = None) -> Any:  # noqa: FBT001, FBT002 - as users call it
        """Raise what it failed of, if it has."""
        meta = self._look()
        if meta.state in states.PROPAGATE_STATES and propagate:
            raise meta.result
        if callback is not None:
            callback(self.id, meta.result)
        return meta.result

    maybe_reraise = maybe_throw

    def _view(self, name: str) -> Any:
        view = self._look().view
        return None if view is None else getattr(view, name)

    @property
    def name(self) -> str | None:
        """The task's name."""
        return self._name or self._view("name")

    @property
    def args(self) -> Any:
        """Its arguments by place."""
        return original((self._view("arguments") or {}).get("args"))

    @property
    def kwargs(self) -> Any:
        """Its arguments by name."""
        return original((self._view("arguments") or {}).get("kwargs"))

    @property
    def queue(self) -> str | None:
        """Where it waits, or waited."""
        found: str | None = self._view("queue")
        usual = found == "default" and self.app.conf.task_default_queue == DEFAULT
        return DEFAULT if usual else found and theirs(found)

    @property
    def worker(self) -> str | None:
        """The node that has it, or had it last."""
        found: str | None = self._view("node")
        return found

    @property
    def retries(self) -> int:
        """How often it was tried again."""
        return max((self._view("attempts") or 0) - 1, 0)

    @property
    def date_done(self) -> datetime | None:
        """When it ended."""
        found: datetime | None = self._view("finished_at") if self.ready() else None
        return found

    @property
    def children(self) -> list[Any]:
        """The results of what it has pushed, and of its links; known once it has ended."""
        queue = default_queue()
        found = kept(queue.store, CHILDREN, self.id)
        if isinstance(found, str):
            raise Unsupported(found)
        return [result_from_tuple(one, self._app) for one in found] if isinstance(found, list) else []

    def iterdeps(self, intermediate: bool = False) -> Iterator[tuple[Any, Any]]:  # noqa: FBT001, FBT002 - as users call it
        """Itself and all that came of it, each behind who pushed it.

        Raises:
            IncompleteStream: Raised when one has not ended, unless `intermediate` is given.
        """
        line: deque[tuple[Any, Any]] = deque([(None, self)])
        while line:
            by, result = line.popleft()
            yield by, result
            if result.ready():
                line.extend((result, child) for child in result.children)
            elif not intermediate:
                raise IncompleteStream(f"task {result.id} has not ended, and may push more")

    def collect(self, intermediate: bool = False, **kwargs: Any) -> Iterator[tuple[Any, Any]]:  # noqa: FBT001, FBT002 - as users call it
        """Itself and all that came of it, each with what it returned; waits as `get`."""
        return ((result, result.get(**kwargs)) for _, result in self.iterdeps(intermediate))

    def get_leaf(self) -> Any:
        """What the last of those returned."""
        return [value for _, value in self.collect()][-1]

    def build_graph(self, intermediate: bool = False) -> dict[Any, list[Any]]:  # noqa: FBT001, FBT002 - as users call it
        """For each of those, what it has pushed."""
        graph = _Graph()
        for by, result in self.iterdeps(intermediate):
            graph.setdefault(result, [])
            if by is not None:
                graph[by].append(result)
        return graph

    @property
    def graph(self) -> dict[Any, list[Any]]:
        """The same."""
        return self.build_graph()

    def revoke(self, connection: Any = None, terminate: bool = False, signal: Any = None, **_: Any) -> None:  # noqa: FBT001, FBT002 - as users call it
        """Cancel it; if it runs, only with `terminate`."""
        del connection, signal
        queue = default_queue()
        job_id = job_of(queue, self.id)
        with contextlib.suppress(NotFound):
            if terminate or queue.job(job_id).state != "running":
                _orders(queue).give(CancelJob(job_id))

    def forget(self) -> None:
        """Take it off the failed list; one that has returned is PENDING from now on, until its result goes."""
        queue = default_queue()
        job_id = job_of(queue, self.id)
        self._meta = None
        with contextlib.suppress(NotFound):
            state = queue.job(job_id).state
            if state == "failed":
                _orders(queue).give(ForgetFailed((job_id,)))
            elif state == "completed":
                say_of(job_id, states.PENDING, None)

    def as_tuple(self) -> tuple[Any, Any]:
        """The id and the parent's, as plain data; see `result_from_tuple`."""
        return (self.id, None if self.parent is None else self.parent.as_tuple()), None

    __json__ = as_tuple

    def as_list(self) -> list[str]:
        """Its id, and those of its parents."""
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


def _orders(queue: Queue) -> Orders:
    return Orders(lambda: queue.store, lambda: broadcasts_to(cluster_beside(queue.url, None), queue.url))


def failure_of(failed: JobFailed) -> BaseException:
    """What the task raised whose job has failed; of a workflow, the first one that did."""
    found = meta_of(default_queue(), str(failed.job), tracks_start=False).result
    return found if isinstance(found, BaseException) else exception_of(failed.kind, str(failed))


class EagerResult(AsyncResult):
    """The result of a task that ran here: `task.apply()`, or with `task_always_eager`."""

    def __init__(self, id: str | None, ret_value: Any, state: str, traceback: str | None = None,  # noqa: A002 - Celery's name
                 name: str | None = None) -> None:
        """Keep what became of it."""
        super().__init__(id, task_name=name)
        self._meta = Meta(state, ret_value, traceback)

    def _look(self) -> Meta:
        assert self._meta is not None  # noqa: S101 - set above
        return self._meta

    def ready(self) -> bool:
        """It has run."""
        return True

    def get(self, timeout: float | None = None, propagate: bool = True, *_: Any,  # noqa: FBT001, FBT002 - as users call it
            disable_sync_subtasks: bool = True, **__: Any) -> Any:
        """What it returned. Raises what it raised, and within a task as `AsyncResult.get`."""
        del timeout
        check_may_wait(disabled=disable_sync_subtasks)
        meta = self._look()
        if meta.state in states.PROPAGATE_STATES:
            error = meta.result if isinstance(meta.result, BaseException) else RuntimeError(meta.result)
            if propagate:
                raise error
            return error
        return meta.result

    wait = get

    def revoke(self, *_: Any, **__: Any) -> None:
        """It has run: from now on it says that it was revoked, as Celery's does."""
        self._meta = Meta(states.REVOKED)

    @property
    def children(self) -> list[Any]:
        """None, as in Celery."""
        return []

    def forget(self) -> None:
        """There is nothing to forget."""

    def __repr__(self) -> str:
        return f"<EagerResult: {self.id}>"


def _native_meta(result: AsyncResult) -> dict[str, Any]:
    return {"task_id": result.id, "status": result.state, "result": result.result, "traceback": result.traceback}


class ResultSet:
    """Several results."""

    def __init__(self, results: Iterable[Any], app: Any = None, **_: Any) -> None:
        """In the order in which `get` returns them."""
        self._app = app
        self.results = list(results)

    def add(self, result: Any) -> None:
        """One more, unless it is there."""
        if result not in self.results:
            self.results.append(result)

    def remove(self, result: Any) -> None:
        """Leave one out. Raises KeyError when it is not there."""
        try:
            self.results.remove(result)
        except ValueError:
            raise KeyError(result) from None

    def get(self, timeout: float | None = None, propagate: bool = True, *_: Any,  # noqa: FBT001, FBT002 - as users call it
            **more: Any) -> list[Any]:
        """All results, in order; the timeout is for all of them together. Raises as AsyncResult.get."""
        deadline_s = None if timeout is None else time.monotonic() + timeout
        return [one.get(timeout=None if deadline_s is None else max(deadline_s - time.monotonic(), 0),
                        propagate=propagate, **more)
                for one in self.results]

    join = get
    join_native = get

    def iter_native(self, timeout: float | None = None, **_: Any) -> Iterator[tuple[str, dict[str, Any]]]:
        """Each id with what became of the task, as they end. Raises TimeoutError."""
        deadline_s = float("inf") if timeout is None else time.monotonic() + timeout
        left = self._tasks()
        while left:
            ended = [one for one in left if with_retries(one.ready, deadline_s)]
            for one in ended:
                yield one.id, with_retries(partial(_native_meta, one), deadline_s)
            left = [one for one in left if one not in ended]
            if left and time.monotonic() >= deadline_s:
                raise TaskTimeout(f"task {left[0].id} has not ended within the {timeout} s for all of them")
            time.sleep(_LOOK_S if left else 0)

    def _tasks(self) -> list[AsyncResult]:
        """Also those of groups within."""
        return [task for one in self.results for task in (one._tasks() if isinstance(one, ResultSet) else [one])]  # noqa: SLF001 - as ours

    def ready(self) -> bool:
        """Whether all have ended."""
        return all(one.ready() for one in self.results)

    def waiting(self) -> bool:
        """Whether one has not."""
        return not self.ready()

    def successful(self) -> bool:
        """Whether all have returned."""
        return all(one.successful() for one in self.results)

    def failed(self) -> bool:
        """Whether one has failed for good."""
        return any(one.failed() for one in self.results)

    def completed_count(self) -> int:
        """How many have returned."""
        return sum(one.successful() for one in self.results)

    def revoke(self, *args: Any, **kwargs: Any) -> None:
        """Cancel them; see AsyncResult."""
        for one in self.results:
            one.revoke(*args, **kwargs)

    def forget(self) -> None:
        """Forget each."""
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
        """With the group's id."""
        super().__init__(results, **kwargs)
        self.id = id
        self.parent = parent

    @property
    def children(self) -> list[Any]:
        """The results."""
        return self.results

    def as_tuple(self) -> tuple[Any, Any]:
        """The ids, as plain data; see `result_from_tuple`."""
        parent = None if self.parent is None else self.parent.as_tuple()
        return (self.id, parent), [one.as_tuple() for one in self.results]

    __json__ = as_tuple

    def as_list(self) -> list[str]:
        """The ids of its tasks."""
        return [one.id for one in self._tasks()]

    def save(self, backend: Any = None) -> GroupResult:
        """Let `restore` find it, for as long as the store has its last task; itself.

        Raises:
            Unsupported: Raised when the store has none of its tasks.
        """
        del backend
        queue = default_queue()
        for task_id in (*reversed(self.as_list()), str(self.id)):
            if keep(queue.store, flow_of(job_of(queue, task_id)), GROUP, {str(self.id): ids_of(self)}):
                return self
        raise Unsupported("GroupResult.save keeps a group with its tasks, and the store has none of them: push first")

    def delete(self, backend: Any = None) -> None:
        """Undo `save`."""
        del backend
        drop(default_queue().store, GROUP, str(self.id))

    @classmethod
    def restore(cls, id: str, backend: Any = None, app: Any = None) -> Any:  # noqa: A002 - Celery's name
        """The group that was saved with this id; None: there is none."""
        del backend
        found = kept(default_queue().store, GROUP, str(id))
        return None if found is None else result_from_tuple(found, app)

    def __bool__(self) -> bool:
        return bool(self.id or self.results)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, GroupResult) and (other.id, other.results) == (self.id, self.results)

    def __hash__(self) -> int:
        return hash(self.id)


def ids_of(result: Any) -> tuple[Any, Any]:
    """As `as_tuple`, without parents: a chain may have a thousand."""
    return (result.id, None), [ids_of(one) for one in result.results] if isinstance(result, GroupResult) else None


def result_from_tuple(r: Any, app: Any = None) -> Any:
    """The result of which `as_tuple` gave this. Raises CodecError."""
    match r:
        case AsyncResult() | ResultSet():
            return r
        case [[str() | None as own, parent], list() | tuple() as results]:
            return GroupResult(own, [result_from_tuple(one, app) for one in results],
                               result_from_tuple(parent, app) if parent else None, app=app)
        case [[str(own), parent], None]:
            return AsyncResult(own, app=app, parent=result_from_tuple(parent, app) if parent else None)
        case [str(own), None]:
            return AsyncResult(own, app=app)
        case _:
            raise CodecError(f"this is not what as_tuple() gives of a result: {r!r}"[:300])
