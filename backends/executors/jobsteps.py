"""A job's steps, each done once for the job: remembered in the store that the job comes from."""

from __future__ import annotations

import os
import threading
import time
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from callboard.backends.executors.imported import imported
from callboard.backends.executors.stepmemory import StepMemory, store_of_jobs
from callboard.backends.system import NS, boot_ns
from callboard.core.errors import InvalidArgument, PermanentError, StoreUnavailable, TimeLimitExceeded
from callboard.core.running.errorgroups import only_sleeps
from callboard.core.running.result import reference_in
from callboard.core.running.steps import ADDED, decode_step, encode_step, step_name, told_twice, told_undone

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from callboard.backends.executors.jobwaits import JobWaits, Sleeping
    from callboard.core.job import JobContext
    from callboard.core.running.steps import FlowOfRun

T = TypeVar("T")
_PAUSE_S: Final = 0.5
"""Between two tries while the store is away."""
_LAST_S: Final = 1.0
"""For what is being written when the job has reached its time limit: less than it has until it is killed."""


class JobSteps:
    """`callboard.core.running.steps.Steps` of one run; the store is opened at its first step."""

    def __init__(self, context: JobContext) -> None:
        """Nothing is read yet."""
        self._context = context
        self._memory = StepMemory(context.job_id, context.token)
        self._process = os.getpid()
        self._names: set[str] = set()
        self._changed = threading.Condition()
        self._threads = 0  # that do a step now
        self._tasks: set[asyncio.Future[None]] = set()  # the same in event loops: each is done when its step has ended
        self._flow: FlowOfRun | None = None
        self._waits: JobWaits | None = None
        self.misuse: PermanentError | None = None
        self.sleeping: Sleeping | None = None

    # Each step

    def call(self, name: str, function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """See `Steps`."""
        self._begin(name)
        try:
            self.until_back(self._memory.read)
            data = self._memory.find(name) or self._did(name, function, _plain(name, function(*args, **kwargs)))
            self.until_back(self._memory.write)
            self._memory.find(name)  # raises where it was refused meanwhile
            return decode_step(name, function, self.until_back(lambda: whole_result(data)))
        except BaseException:
            self._names.discard(name)
            raise
        finally:
            with self._changed:
                self._threads -= 1
                self._changed.notify_all()

    async def acall(self, name: str, function: Callable[..., Awaitable[Any]], args: Sequence[Any],
                    kwargs: Mapping[str, Any]) -> Any:
        """See `Steps`. The loop goes on while the store is asked."""
        from asyncio import get_running_loop  # noqa: PLC0415 - who awaits this has it

        self._begin(name, threads=0)
        ended = get_running_loop().create_future()
        self._tasks.add(ended)
        try:
            await self._until_back_async(self._memory.read)
            if (data := self._memory.find(name)) is None:
                value: Any = function(*args, **kwargs)
                data = self._did(name, function, await value if hasattr(value, "__await__") else value)
            await self._until_back_async(self._memory.write)
            self._memory.find(name)  # as in `call`
            if reference_in(data) is not None:
                data = await self._until_back_async(partial(whole_result, data))
            return decode_step(name, function, data)
        except BaseException:
            self._names.discard(name)
            raise
        finally:
            self._tasks.discard(ended)
            if not ended.done():
                ended.set_result(None)

    def workflow(self, queue: str) -> FlowOfRun:
        """See `Steps`."""
        del queue
        if self._flow is None:
            running = import_module("callboard.runningflow")
            self._flow = cast("FlowOfRun", running.RunningWorkflow(store_of_jobs(), self._context, self))
        return self._flow

    @property
    def waits(self) -> JobWaits:
        """See `Steps`."""
        from callboard.backends.executors.jobwaits import JobWaits  # noqa: PLC0415 - few jobs wait

        with self._changed:
            if self._waits is None:
                self._waits = JobWaits(self._context, self, self._memory)
            return self._waits

    def claim(self, name: str) -> None:
        """The name is one of a sleep or an event. Raises as a step that begins."""
        self._begin(name, threads=0)

    def check(self) -> None:
        """Raise what the job was refused with, or went to sleep by, though its code went on."""
        if self.misuse is None and self._waits is not None and (forgotten := self._waits.unawaited):
            self.misuse = PermanentError(f"job.{forgotten} was never awaited, and the job went on without it: write "
                                         "`await` before it")
        if self.misuse is not None:
            raise self.misuse
        if self.sleeping is not None:
            raise self.sleeping.leave()

    def added(self, name: str) -> bytes | None:
        """See `callboard.runningflow.Notes`."""
        self.until_back(self._memory.read)
        found = self._memory.find(ADDED + name)
        return None if found is None else found[1:]

    def note_added(self, name: str, data: bytes) -> None:
        """See `callboard.runningflow.Notes`."""
        self._memory.add(ADDED + name, b"+" + data)
        self.until_back(self._memory.write)

    def _begin(self, name: str, threads: int = 1) -> None:
        with self._changed:
            if self.sleeping is not None:
                raise self.sleeping.leave()
            if step_name(name) in self._names:
                self.misuse = PermanentError(told_twice(name))
                raise self.misuse
            self._names.add(name)
            self._threads += threads

    def _did(self, name: str, function: Callable[..., Any], value: object) -> bytes:
        try:
            data = encode_step(name, function, value)
            self._memory.add(name, data, timed=True)
        except InvalidArgument as error:
            self._memory.refuse(name, error)
            raise
        return data

    def until_back(self, ask: Callable[[], T]) -> T:
        """Ask the store, again and again while it is away, for as long as the job may run; in an event loop once."""
        while True:
            try:
                return ask()
            except StoreUnavailable:
                if self._left_s() < _PAUSE_S or _in_loop():
                    raise
            time.sleep(_PAUSE_S)  # nothing tells that a server is back

    async def _until_back_async(self, ask: Callable[[], T]) -> T:
        from asyncio import sleep, to_thread  # noqa: PLC0415 - as in acall

        while True:
            try:
                return await to_thread(ask)
            except StoreUnavailable:
                if self._left_s() < _PAUSE_S:
                    raise
            await sleep(_PAUSE_S)

    def _left_s(self) -> float:
        return self._context.deadline_boot_s - boot_ns() / NS

    # The end of the run

    def end(self, error: BaseException) -> None:
        """The run has failed or sleeps: let the steps end that threads still do, and the store have what was done."""
        if self._process != os.getpid():
            return  # a fork has none of its threads
        try:
            if not _at_limit(error):
                self._let_threads_end()
                self.until_back(self._memory.write)
        except Exception:  # noqa: BLE001, S110 - the job's own error is told, and `undone` says what is not kept
            pass
        if self._memory.undone:
            last = threading.Thread(target=self._write_if_possible, daemon=True)
            last.start()
            last.join(_LAST_S)

    async def aend(self, error: BaseException) -> None:
        """The same of an async job, whose loop goes on."""
        import asyncio  # noqa: PLC0415 - as in acall

        if self._process != os.getpid():
            return
        here = asyncio.get_running_loop()
        try:
            if not _at_limit(error):
                if tasks := [one for one in self._tasks if one.get_loop() is here]:
                    await asyncio.wait(tasks, timeout=max(0.0, self._left_s()))
                if self._threads:
                    await asyncio.to_thread(self._let_threads_end)
                await self._until_back_async(self._memory.write)
        except Exception:  # noqa: BLE001, S110 - as in `end`
            pass
        if self._memory.undone:
            await asyncio.wait([asyncio.ensure_future(asyncio.to_thread(self._write_if_possible))], timeout=_LAST_S)

    def _let_threads_end(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._threads, max(0.0, self._left_s()))

    def _write_if_possible(self) -> None:
        with suppress(Exception):  # as in `end`
            self._memory.write()

    @property
    def undone(self) -> str:
        """Why the job must not be tried again; empty where it may."""
        return told_undone(found) if (found := self._memory.undone) else ""


def _in_loop() -> bool:
    """Whether this thread runs an event loop now, which may be that of other jobs, too."""
    asyncio = imported("asyncio")
    return asyncio is not None and asyncio._get_running_loop() is not None  # noqa: SLF001 - the public one raises


def _plain(name: str, value: Any) -> Any:
    """What a plain function returned. Raises PermanentError where nothing has run yet."""
    if not hasattr(value, "__await__"):
        return value
    if hasattr(value, "close"):
        value.close()
    raise PermanentError(f"step {name!r} has an async function, of which nothing has run: write `await job.astep(...)` "
                         "in an async job")


def _at_limit(error: BaseException) -> bool:
    """Whether the job has no time left: it was cancelled, say."""
    return isinstance(error, TimeLimitExceeded) or not (isinstance(error, Exception) or only_sleeps(error))


def steps_of_run(context: JobContext) -> JobSteps:
    """Those of this run. They hang at its own function for reports: most runs have none, and pay nothing for them."""
    found = steps_begun(context)
    return vars(context.report).setdefault("steps", JobSteps(context)) if found is None else found


def steps_begun(context: JobContext) -> JobSteps | None:
    """The same, if the run has any."""
    return cast("JobSteps | None", getattr(context.report, "steps", None))


def whole_result(data: bytes) -> bytes:
    """See `callboard.core.notes.large.whole`."""
    if reference_in(data) is None:
        return data
    from callboard.core.notes.large import whole  # noqa: PLC0415 - for such results alone

    return whole(store_of_jobs(), data)


def result_aside(context: JobContext, data: bytes) -> bytes:
    """Keep a job's large result beside it, once the store is there; the reference. Raises as `large.put_aside`."""
    from callboard.core.notes.large import put_aside  # noqa: PLC0415 - as above

    return steps_of_run(context).until_back(lambda: put_aside(store_of_jobs(), (context.job_id, context.token), data))


def throttle(job_id: str, after_s: float) -> None:
    """Have nothing begin under the job's keys for so long."""
    store_of_jobs().throttle(job_id, after_s)
