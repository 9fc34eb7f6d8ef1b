"""The state shared by one run's steps and waits: their names, the failures seen by the job, and the run's outcome."""

from __future__ import annotations

import os
import sys
import threading
import time
import weakref
from contextvars import Context, ContextVar, copy_context
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn

from callboard.backends.durable.step_history import StepHistory, store_of_jobs
from callboard.backends.executors.engine_port import run_parts
from callboard.backends.executors.stop_signal import node_signal
from callboard.backends.interpreter.call_sites import has_cleanup, job_frames
from callboard.backends.interpreter.frames import lies_in_pool, lies_in_task
from callboard.backends.interpreter.process_state import in_loop
from callboard.backends.system import NS, boot_ns
from callboard.core.checks import DELAY_MAX_S
from callboard.core.durable import history_format
from callboard.core.durable.attempt_records import NO_DETAILS, CallDetails
from callboard.core.durable.job_warnings import MESSAGE_MAX, TOO_MANY, WARNINGS_MAX, JobWarning
from callboard.core.durable.step_arguments import (
    describe_changed,
    describe_other_details,
    describe_other_item,
    difference,
    is_other_item,
    pack_checksums,
)
from callboard.core.durable.steps import describe_duplicate, step_name
from callboard.core.errors import (
    Asleep,
    InvalidArgument,
    PermanentError,
    RetryLater,
    Snooze,
    StepFailed,
    StoreUnavailable,
    TimeLimitExceeded,
)
from callboard.core.execution.error_groups import causes_of, parts_of
from callboard.core.execution.stopping import Interrupted
from callboard.core.lifecycle import Event
from callboard.core.records import JobState
from callboard.core.text.printable import storable

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
    from concurrent.futures import Executor

    from callboard.backends.durable.argument_changes import WatchedArguments
    from callboard.backends.durable.step_attempts import Attempt
    from callboard.backends.durable.stream_writer import StreamWriter
    from callboard.backends.durable.value_buffer import ValueBuffer
    from callboard.core.context import JobContext
    from callboard.core.durable.steps import Primitive
    from callboard.core.execution.runs import WarningCode
    from callboard.core.kv.values import Put

_PAUSE_S: Final = 0.5
"""The interval between tries while the store is unavailable."""
_STORE_THREADS: Final = 32
_SLOW_S: Final = 1.0
"""Unwinding the job's function counts towards its sleep only if it takes longer than this: a clock may be frozen."""
_FINAL_ENDS: Final = frozenset(
    event.value for event in (Event.FAIL, Event.FAIL_TO_HOOK, Event.QUARANTINE, Event.OPERATOR_RETRY)
)
"""The records that show a permanent failure. An expiry ends no run, so only its retry is recorded."""


class Sleeping(NamedTuple):
    """The decision that the run ends as a sleep, whatever its code does next."""

    why: str
    after_s: float
    since_ns: int

    def leave(self) -> Asleep:
        """Return the exception that leaves the job's function."""
        return Asleep(self.why)

    def left_s(self) -> float:
        """Return how long it sleeps from now on, unless it is woken."""
        passed_s = (boot_ns() - self.since_ns) / NS
        return max(0.0, self.after_s - passed_s) if passed_s > _SLOW_S else self.after_s


@dataclass(slots=True, eq=False)
class DurableCall:
    """One call of a step or a wait.

    Attributes:
        number: The number of earlier failures of this name in this run.
        outer: The enclosing step.
        inner: The names used within it; None unless its function is running.
        code: The code object of a step's function.
        task: The asyncio task that awaits it.
        coroutine_code: The code object of the coroutine that an async wait is.
        find_siblings: `siblings_of` for that task, unless it is the job's own.
        error: The exception that it raised into the job.
        replayed: True if that error was rebuilt from the store.
        key: Its name in the job's history.
        is_cleanup: True if it began as cleanup, after a stop.
        checksums: Those of its plain arguments.
        values: The arguments of a step, a child or a compensation.
        implicit: The names of those that the call does not show: a lambda's variables, and a method's object.
        mutated: The names of those that the step has changed.
        changes: Those changes, encoded for a replay, or nothing.
        context: The context variables of the task that waits, for push hooks.
        details: What the record of its attempt says about it. An agent's step adds to them.
        handled_error: The error of a tool, if its library has made the step's result of it.
    """

    state: RunState
    name: str
    number: int
    outer: DurableCall | None
    inner: list[str] | None = None
    code: object = None
    task: Any = None
    coroutine_code: object = None
    find_siblings: Callable[[Iterable[Collection[object]]], Collection[object]] | None = None
    error: Exception | None = field(default=None, repr=False)
    replayed: bool = False
    in_transaction: bool = False
    is_cleanup: bool = False
    policy: object = None
    attempt: Attempt | None = None
    checksums: dict[str, bytes] | None = None
    values: Mapping[str, object] | None = field(default=None, repr=False)
    implicit: Collection[str] = ()
    mutated: Collection[str] = ()
    changes: bytes = field(default=b"", repr=False)
    context: Context | None = None
    details: CallDetails = NO_DETAILS
    handled_error: Exception | None = field(default=None, repr=False)
    key: str = field(init=False)

    def __post_init__(self) -> None:
        self.key = f"{self.number} {self.name}"

    @property
    def outer_calls(self) -> list[DurableCall]:
        """The steps around it, innermost first."""
        return [] if self.outer is None else [self.outer, *self.outer.outer_calls]

    def in_context[T](self, function: Callable[..., T], *args: Any) -> T:
        """Call a function with the context variables of the task that made this call."""
        return function(*args) if self.context is None else self.context.copy().run(function, *args)

    def check_running(self) -> None:
        """Raise if this step must not commit."""
        if self.state.misuse is not None:
            raise self.state.misuse
        if self.attempt is not None:
            self.attempt.begin_commit()


current_step: ContextVar[DurableCall | None] = ContextVar("callboard_step", default=None)
cleaning_up: ContextVar[bool] = ContextVar("callboard_cleaning_up", default=False)
"""True in a thread that works for the cleanup of a stopped run."""
_last_call: ContextVar[tuple[weakref.ref[RunState], str] | None] = ContextVar("callboard_last_call", default=None)
"""The last step or wait of a task or thread, with its run. The order of all calls may differ in a replay."""


def call_before(state: RunState) -> str:
    """Return the name of the last step or wait of the calling task or thread, or an empty string."""
    last = _last_call.get()
    return last[1] if last is not None and last[0]() is state else ""


def inherited_by_thread(context: JobContext) -> dict[ContextVar[Any], object]:
    """Return the context variables for work that the caller gives to another thread."""
    return {current_step: current_step.get(), cleaning_up: starts_cleanup(context), _last_call: _last_call.get()}


def starts_cleanup(context: JobContext) -> bool:
    """Return True if the job is stopped, and the caller is its cleanup."""
    return run_parts(context).run.stopped is not None and (cleaning_up.get() or has_cleanup(job_frames()))


class RunState:
    """The state of one run. Thread-safe.

    Attributes:
        strict: True if `warn` refuses the job.
        retried_errors: The steps that failed in this run and get another attempt, with their errors.
        calls: The number of steps and waits so far, without nested ones.
        reached_calls: The kind and name of each so far, also of the choices of a `wait_first`.
        threads: The number of threads that are in a step.
        attempts: The attempts whose functions are running.
        stopped_attempts: Those that were stopped, until their work has ended.
        last_step: The last step that this run has finished, without nested ones and cleanup.
        unbound_children: `join_saga` of the children without a close policy that came before its first compensation.
        changed_by_steps: The arguments that a step has changed, by their ids.
        watched: None until a step gets data that it can change.
        is_over: True once nothing more that the job sees is to be stored.
        misuse: The error with which the job fails permanently.
        has_unfit_arguments: True if the job's own arguments can't be read by its annotations.
        broken: The error that has ended the run: an interruption, or if async, the store's or a snooze for a replay.
        concurrent: True if several things were awaited at once since the last commit.
        stream: None until the job emits, or is known to have emitted.
        values: None until the job publishes.
    """

    runs_steps = True
    """False in a dry run, where a step without an outcome is a wait that never ends."""

    def __init__(self, context: JobContext) -> None:
        self.context = context
        self.execution = run_parts(context).run
        self.strict = self.execution.is_strict
        self.retried_errors: list[tuple[str, Exception]] = []
        self.history = StepHistory(context.job_id, context.token)
        self.history.ends_refusal = not self.execution.is_failed_hook
        self.history.has_compensate_on = self.execution.compensate_on is not None
        self.changed = threading.Condition()
        self.names: set[str] = set()
        self.calls = 0
        self.reached_calls: set[tuple[Primitive, str]] = set()
        self.threads = 0
        self.attempts: set[Attempt] = set()
        self.stopped_attempts: set[Attempt] = set()
        self.last_step = ""
        self.unbound_children: dict[str, Callable[[], Sequence[Put]]] = {}
        self.changed_by_steps: dict[int, object] = {}
        self.watched: WatchedArguments | None = None
        self.concurrent = False
        self.misuse: PermanentError | None = None
        self.has_unfit_arguments = False
        self.broken: Exception | None = None
        self.sleeping: Sleeping | None = None
        self.stream: StreamWriter | None = None
        self.values: ValueBuffer | None = None
        self._failed: dict[str, list[DurableCall]] = {}
        self._unstored: list[DurableCall] = []
        # Tasks' failures, until other than their siblings go on.
        self._collected: dict[DurableCall, Collection[object]] = {}
        self._stand_ins: list[tuple[BaseException, str, int]] = []  # each with its message, and the calls until then
        self._order: dict[str, bytes] = {}  # like those failures, stored only if the job goes on
        self._delivered = 0
        self._undelivered: dict[str, Exception] = {}
        self._reached: set[str] = set()
        self.is_over = False

    def ending(self) -> BaseException | None:
        """Return the exception that ends this run whatever its code does next, or None."""
        return self.misuse or self.broken or (None if self.sleeping is None else self.sleeping.leave())

    def interrupt(self, error: BaseException) -> Exception:
        """End the run as a kill would: no further step begins, not even as cleanup. Return the error to raise."""
        interrupted = Interrupted(self.execution.describe_error(error)).with_traceback(error.__traceback__)
        self.broken = self.execution.stopped = interrupted
        self.is_over = True
        return interrupted

    def check_going(self) -> None:
        """Raise the exception of `ending`, if there is one."""
        if (error := self.ending()) is not None:
            raise error from error.__cause__

    def claim(self, name: str) -> DurableCall:
        """Begin a call. Raises if the name is in use, or the run is already refused or asleep."""
        with self.changed:
            outer = self.running_step()
            if self.sleeping is not None:
                self._record_cleanup(name)
            self.check_going()
            if outer is not None and outer.in_transaction:
                self.refuse(
                    f"{name!r} is within the step {outer.name!r}, which has transaction=, and would stay done "
                    "after a rollback: call it before or after that step"
                )
            if step_name(name) in self.names:
                self.refuse(describe_duplicate(name))
            self._undelivered.pop(name, None)
            for error in self._undelivered.values():  # this may be the fallback of a step that was done
                raise error
            self.names.add(name)
            self._reached.add(name)
            if outer is None or outer.inner is None:
                self.calls += 1
                if self._collected:
                    self._go_on_from_collected()
            else:
                outer.inner.append(name)
            return DurableCall(self, name, len(self._failed.get(name, ())), outer)

    def begin_after(self, name: str) -> None:
        """Make this call the one that the caller's further pushes follow, unless it is within a step."""
        if self.running_step() is None:
            _last_call.set((weakref.ref(self), name))

    def _record_cleanup(self, name: str) -> None:
        """Record the first call that a sleep skips on its way out. If the job never wakes up, that is a warning."""
        from callboard.core.durable.job_warnings import pack_cleanup, put_warned  # noqa: PLC0415 - few jobs have one

        cleanup = self.history.cleanup
        if is_unwinding() and not (self.history.knows(step_name(name)) or self.history.is_unwritten(cleanup.key())):
            cleanup.set(pack_cleanup(self.context.token, name), put_warned(self.context.job_id))

    def _go_on_from_collected(self) -> None:
        """Make final the failures that the calling task may have seen."""
        from asyncio import current_task  # noqa: PLC0415 - async jobs only

        task = current_task() if in_loop() else None
        self._collected = {
            call: siblings for call, siblings in self._collected.items() if task in siblings and task is not call.task
        }

    def release(self, call: DurableCall, error: BaseException | None) -> None:
        """End a call that has raised: the job may try its name again."""
        with self.changed:
            self.names.discard(call.name)
            if isinstance(error, Exception) and error is not call.error and self.history.knows(call.name):
                self._undelivered[call.name] = error

    def has_reached(self, name: str) -> bool:
        """Return True if this run has called a step or wait of this name."""
        return name in self._reached

    def stage_order(self, key: str) -> None:
        """Record that the job gets this outcome now, after all earlier ones."""
        with self.changed:
            self._delivered = max(self._delivered, self.history.delivered.get()) + 1
            self._order[self.history.order.key(key)] = history_format.pack_numbers(self._delivered, self.calls)
            self._order[self.history.delivered.key()] = history_format.pack_numbers(self._delivered)

    def refuse(self, why: str) -> NoReturn:
        """Fail the job permanently, even if it catches the error."""
        self.misuse = PermanentError(why)
        raise self.misuse

    @property
    def is_refused(self) -> bool:
        """True if callboard itself fails the job, so that nothing is to be undone."""
        return self.misuse is not None or self.has_unfit_arguments

    def warn(self, code: WarningCode, name: str, message: str) -> None:
        """Warn of doubtful code whose results are still right, or refuse a strict job."""
        if self.strict:
            self.refuse(message)
        self.add_warning(code, name, f"{message} (with strict=True the job fails instead)")

    def report_divergence(self, code: WarningCode, name: str, message: str) -> None:
        """Refuse a job whose replay differs from what is stored, and so would give a wrong result.

        An unchecked history may have gone on after such a replay. No code could mend that, so its job is only warned.
        """
        if not self.history.is_unchecked:
            self.refuse(message)
        self.warn(code, name, message)

    def add_warning(self, code: WarningCode, name: str, message: str) -> None:
        """Log a warning, unless the job has it already. It is stored with the run's next write."""
        from callboard.core.durable.job_warnings import put_warned  # noqa: PLC0415 - few jobs have one

        warning = JobWarning(code, storable(name), storable(message[:MESSAGE_MAX]))
        with self.changed:
            if self.history.knows(warning.key) or self.history.knows(TOO_MANY.key):
                return
            count = len(self.history.warnings.names())
            warning = warning if count < WARNINGS_MAX else TOO_MANY
            if has_store():
                flags = [] if count else [put_warned(self.context.job_id)]
                self.history.add(warning.key, warning.message.encode(), *flags)
        self.execution.log_event(
            "job.warning", {"code": warning.code, "subject": warning.name, "message": warning.message}
        )

    def load(self) -> None:
        """Read the job's history, once."""
        if not self.history.is_read:
            self.with_retries(self.history.read)
        if self.history.refusal:
            self.refuse(self.history.refusal)
        if self.history.has_predecessor:
            self.sleeping = Sleeping("it waits until the earlier job with its id is undone", DELAY_MAX_S, boot_ns())
            raise self.sleeping.leave()
        if self.history.stream_head and self.stream is None:
            self.open_stream().add()  # for the rollback of what an earlier run has left unfinished

    def open_stream(self) -> StreamWriter:
        """Return the writer of the job's stream."""
        with self.changed:
            if self.stream is None:
                from callboard.backends.durable.stream_writer import StreamWriter  # noqa: PLC0415 - few jobs emit

                warn = None if self.execution.is_failed_hook else self.report_divergence
                self.stream = StreamWriter(store_of_jobs(), self.history, warn)
                self.history.stream = self.stream
            return self.stream

    def running_step(self) -> DurableCall | None:
        """Return the step of this run that encloses the calling code, or None."""
        call = current_step.get()
        return call if call is not None and call.inner is not None and call.state is self else None

    def store_arguments(self, call: DurableCall) -> None:
        """Add the checksums of a call's arguments to the history, its changes, and whether it is within a step."""
        self.history.arguments.put(call.key, pack_checksums(call.checksums or {}, call.mutated))
        if call.changes or self.history.changes.has(call.key):  # an earlier attempt may have stored others
            self.history.changes.put(call.key, call.changes)
        if call.outer is not None:
            self.history.nested.put(call.name, b"+")

    def check_arguments(
        self, call: DurableCall, *, is_approval: bool = False, other_items: Collection[str] = ()
    ) -> None:
        """Report a call that gets the stored outcome of one with other arguments, or an answer to other details.

        `other_items` names arguments that the step changes, and whose ids differ from those of the stored call.
        """
        if call.checksums is None or (stored := self.history.arguments.get(call.key)) is None:
            return
        name, values = call.name, call.values or {}
        changed, doubtful, has_other_names = difference(stored, call.checksums, values)
        explicit = [one for one in (*changed, *other_items) if one not in call.implicit]
        if changed and is_approval:
            self.report_divergence("arguments_changed", name, describe_other_details(name, changed))
        elif explicit and is_other_item(name, values, explicit):
            is_step = ("step", name) in self.reached_calls
            self.report_divergence("arguments_changed", name, describe_other_item(name, explicit, is_step=is_step))
        elif changed:
            self.report_arguments(name, describe_changed(name, changed))
        elif doubtful:
            self.add_warning("arguments_changed", name, describe_changed(name, doubtful))
        elif has_other_names:  # new code does this, and must not fail the jobs that sleep
            self.add_warning(
                "arguments_changed",
                name,
                f"{name!r} is called with more or fewer arguments "
                "than in an earlier run, and keeps its stored outcome: to run it again, rename it",
            )

    def report_arguments(self, name: str, message: str) -> None:
        """Warn of a changed argument that is probably harmless."""
        self.add_warning("arguments_changed", name, message)

    def was_retried_since(self, token: tuple[int, int]) -> bool:
        """Return True if the job has failed permanently in that run or later, so that an operator has retried it."""
        own = store_of_jobs().job(self.context.job_id)
        runs = own.history if own is not None and own.state is JobState.RUNNING else ()  # else it is a replay
        return any(run.end in _FINAL_ENDS and run.token >= token for run in runs)

    # Failures

    def raise_failure(self, call: DurableCall, error: Exception | None) -> None:
        """Raise the call's error, or else the one that it had in an earlier run, if there is any."""
        if error is None:
            if (data := self.history.failures.get(call.key)) is None:
                return
            from callboard.backends.durable.step_failures import decode_failure  # noqa: PLC0415 - few steps fail

            try:
                error, call.replayed = decode_failure(call.name, data, self), True
            except PermanentError as refusal:
                self.refuse(refusal.message)
        call.error = error
        with self.changed:
            self._failed.setdefault(call.name, []).append(call)
            if not call.replayed:
                self._unstored.append(call)
                if call.find_siblings is not None:
                    self._collected[call] = call.find_siblings(self._collected.values())
        raise error

    def commit(self, retrying: Collection[str] = (), *, with_values: bool = True) -> None:
        """Add to the history all that the job has seen, because it is about to act on it. A write is to follow.

        Failures of the steps in `retrying` are left out, since a job that retries a step has not moved past it.
        """
        with self.changed:
            if self.is_over:
                return
            if self.stream is not None:
                self.stream.go_on()
            for call in self._unstored:
                if call.name not in retrying and call.error is not None:
                    self.store_failure(call, call.error)
            self._unstored = [call for call in self._unstored if call.name in retrying]
            while self._order:
                self.history.add(*self._order.popitem())
            if self.concurrent and self.calls > self.history.calls.get():
                self.history.calls.set(self.calls)
            self.concurrent = False
            # A run that is stopped in the middle of its replay has old values.
            if self.values is not None and with_values and self.execution.stopped is None and self.sleeping is None:
                self.values.commit()

    def store_failure(self, call: DurableCall, error: Exception) -> None:
        """Add a call's error to the history."""
        from callboard.backends.durable.error_encoding import encode_failure  # noqa: PLC0415 - few steps fail

        if not self.history.failures.has(call.key):
            self.store_arguments(call)
            self.history.failures.put(call.key, encode_failure(error))

    def is_failure(self, error: BaseException) -> bool:
        """Return True if a step or wait has raised this error."""
        return bool(self.calls_that_raised(error))

    def calls_that_raised(self, error: BaseException) -> list[str]:
        """Return the names of the steps and waits that have raised this error."""
        with self.changed:
            return [call.name for calls in self._failed.values() for call in calls if call.error is error]

    def end_attempt(self, error: BaseException) -> None:
        """Forget the failures that have ended the attempt, so that the next one tries those steps again."""
        with self.changed:
            self.is_over = True
            causes = causes_of(error)
            for stand_in, message, calls in self._stand_ins:
                if id(stand_in) in causes and self._is_behind(calls):
                    self.misuse = self.misuse or PermanentError(message)
            if self.is_refused:  # its retry must take the branches that it took before
                self._forget(error, [name for name, calls in self._failed.items() if not calls[-1].replayed])
            else:
                self._forget(error, list(self._failed))

    def expect_handler(self, error: BaseException, message: str) -> None:
        """Refuse the job if this replayed error ends the run sooner than the one in which it was caught."""
        self._stand_ins.append((error, message, self.calls))

    def _is_behind(self, calls: int) -> bool:
        """Return True if the run has made only so many calls, or has not reached the job's last wait."""
        last = self.history.last_wait.get()
        return self.calls == calls or (bool(last) and not self.has_reached(last))

    def end_try(self, names: Collection[str], error: BaseException) -> None:
        """Do as `end_attempt` for the steps nested in a failed step, and free their names for its next try."""
        with self.changed:
            self._forget(error, names)
            self.names.difference_update(names)
            for name in names:
                self._failed.pop(name, None)

    def _forget(self, error: BaseException, names: Collection[str]) -> None:
        calls = [call for name in names for call in self._failed.get(name, ())]
        causes, handled = causes_of(error), causes_of(error, implicit=True)
        ended = [call for call in calls if id(call.error) in causes]
        # A step with a policy stores its failure at once; the job has not gone on if it raises from the handler.
        ended += [
            call
            for call in self._unstored
            if call.name in names and isinstance(call.error, StepFailed) and id(call.error) in handled
        ]
        if not ended:  # the pauses of a retry loop that has given up do not count as progress
            ended = [
                call
                for call in calls
                if call.number
                and call is self._failed[call.name][-1]
                and history_format.has_only_slept(self.history.names(""), self.history.failures.key(call.key))
            ]
        ended += self._retried_later(error, [call for call in calls if call not in ended])
        codes = {call.code for call in ended}
        again = {call.name for call in calls if call in self._collected or _is_unseen(call, codes)}
        again.update(call.name for call in ended)
        for call in calls:
            if call.name in again and not self.history.knows(call.name):
                for entries in (self.history.failures, self.history.tries, self.history.order):
                    entries.drop(call.key)
        self._unstored = [call for call in self._unstored if call.name not in names]

    def _retried_later(self, error: BaseException, calls: Collection[DurableCall]) -> list[DurableCall]:
        """Return the stored failures whose handler asks for a retry."""
        handled = {
            key
            for part in parts_of(error)
            if isinstance(part, RetryLater)
            and not self.is_failure(part)
            and not part.__suppress_context__
            and part.__context__
            for key in causes_of(part.__context__)
        }
        return [call for call in calls if id(call.error) in handled and self.history.failures.has(call.key)]

    @property
    def replayed_failures(self) -> list[str]:
        """The steps whose stored failure this run has raised again, and later runs will."""
        with self.changed:
            return [
                name
                for name, calls in self._failed.items()
                if calls[-1].replayed and name not in self.names and self.history.failures.get(calls[-1].key)
            ]

    # The store

    def with_retries[T](self, ask: Callable[[], T]) -> T:
        """Call the store, and retry until the job's time limit while it is unavailable. In an event loop, try once."""
        while True:
            try:
                return ask()
            except StoreUnavailable:
                if self.left_s() < _PAUSE_S or in_loop():
                    raise
            time.sleep(_PAUSE_S)  # nothing signals that a server is back

    async def with_retries_async[T](self, ask: Callable[[], T]) -> T:
        """Do as `with_retries` without blocking the event loop, and hold no thread between tries."""
        from asyncio import get_running_loop, sleep  # noqa: PLC0415 - async jobs only

        threads = store_threads()
        while True:
            try:
                return await get_running_loop().run_in_executor(threads, copy_context().run, ask)
            except StoreUnavailable:
                if self.left_s() < _PAUSE_S:
                    raise
            await sleep(_PAUSE_S)

    def left_s(self) -> float:
        """Return the time until the job's time limit."""
        return self.context.deadline_boot_s + self.execution.extra_s - boot_ns() / NS


def store_threads() -> Executor | None:
    """Return a worker process's threads for store calls; None elsewhere. With asyncio's few, few would share a trip."""
    return _threads_of(os.getpid()) if node_signal() else None


@cache
def _threads_of(_pid: int) -> Executor:
    from concurrent.futures import ThreadPoolExecutor  # noqa: PLC0415 - async jobs only

    return ThreadPoolExecutor(_STORE_THREADS, "callboard-steps")


def is_unwinding() -> bool:
    """Return True if the caller handles a sleep, a stop or a cancel, in an `except` or `finally` block."""
    error = sys.exception()
    return error is not None and (not isinstance(error, Exception) or isinstance(error, Snooze | TimeLimitExceeded))


def _is_unseen(call: DurableCall, codes: Collection[object]) -> bool:
    """Return True if a new failure still lies in a task, or in a thread pool beside one that ended the attempt."""
    if call.replayed or call.error is None:
        return False
    if call.task is not None:
        return lies_in_task(call.error, call.task)
    return call.code in codes and lies_in_pool(call.error)


def has_store() -> bool:
    """Return False on a node with the memory store, which its jobs can't reach."""
    try:
        store_of_jobs()
    except InvalidArgument:
        return False
    return True
