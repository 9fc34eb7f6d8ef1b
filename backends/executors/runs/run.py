"""The state of one run of a job, and what it shares with its assignment and its worker process."""

from __future__ import annotations

import functools
import os
import time
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.engine_port import DurableRun, Execution, RunParts
from callboard.backends.executors.ports import providers
from callboard.backends.executors.runs.endings import Ending, timeout_message, unfit
from callboard.backends.executors.runs.error_records import describe
from callboard.backends.executors.runs.interruption import SeenPrograms, may_be_of_sigterm, wait_until, wait_until_async
from callboard.backends.executors.stop_signal import has_sigterm, node_signal
from callboard.backends.system import NS, boot_ns, children_usage
from callboard.core.body import Body, plain_arguments, read_body
from callboard.core.context import JobContext
from callboard.core.definitions.retry import DEFAULT_BACKOFF, DEFAULT_MAX_ATTEMPTS
from callboard.core.definitions.signature_compat import fault
from callboard.core.error_record import error_record
from callboard.core.errors import InvalidArgument, PermanentError, QueueError, RetryLater, Snooze, TimeLimitExceeded
from callboard.core.execution.error_groups import decisive, only_sleeps
from callboard.core.execution.runs import Discard, EndKind
from callboard.core.execution.stopping import stop_in, unwrapped
from callboard.core.records import ErrorRecord, Step, TakenJob, Token
from callboard.core.registry import registry
from callboard.core.storage.history import first_due_ms
from callboard.core.storage.ids import id_after, is_fresh

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.backends.executors.shared_memory import SharedState
    from callboard.core.definitions.definition import JobDefinition

engine: Final = providers.engine()
_USAGE_TTL_NS: Final = 1_000_000
"""The time for which runs share a reading of `children_usage`. A program takes longer, and brief jobs save the call."""
_HANDLE: Final = Step.HANDLE


class Run(Execution):
    """One execution of a job. `Batch.begin` creates it; parts that few jobs need are created on demand.

    Attributes:
        index: The job's index in its worker process.
        usage_before: `children_usage` at its start.
        arguments: The arguments, if the function can be called with them directly.
        made: The job's context, once requested. Without one, the job has printed, reported and started nothing.
        instance: The Job object, once it is created; None for a function.
        returned: The return value, in a tuple, once a run with a context has returned.
        result: The encoded return value, if it is to be stored.
        why_result_lost: The reason why the return value can't be stored.
        unreadable: The error from converting the arguments to their annotated types.
        reported: True if the job has reported progress.
        has_logged: True if another message was sent about the job, which its result must not overtake.
        stopped: The cancel, timeout or snooze with which the run ends, whatever its code catches.
        is_cancelled: True if the stop was a cancel.
        extra_s: The time that steps with a longer timeout have added to a default time limit.
        within_hooks: True if the caller runs hooks around `call`, and calls `complete` after them.
        clock_offset_ns: How far the clock of `started_ns` is ahead of the boot clock, as a test's may be.
    """

    batch: Batch
    index: int
    started_ns: int
    usage_before: object
    arguments: dict[str, Any] | None = None
    read: Body | None = None
    made: JobContext | None = None
    instance: Any = None
    result: bytes | None = None
    reported = False
    has_logged = False
    unreadable: InvalidArgument | None = None
    within_hooks = False
    clock_offset_ns = 0
    _first_due_ms = 0
    is_cancelled = False
    why_result_lost = ""
    _slot: int | None = None
    returned: tuple[object] | None = None

    @property
    def job(self) -> TakenJob:
        """The first job of the assignment. It differs from this one only in id, token and body."""
        return self.batch.job

    @property
    def definition(self) -> JobDefinition:
        """The job's definition."""
        return self.batch.definition

    @property
    def body(self) -> Body:
        """The job's decoded body."""
        return self.read or Body(self.arguments or {})

    @property
    def token(self) -> Token:
        """The fencing token of this run."""
        epoch, seq = self.batch.job.token
        return Token(epoch, seq + self.index - self.batch.first)

    @property
    def context(self) -> JobContext:
        """The job's context. All threads get the same object."""
        if self.made is not None:
            return self.made
        batch, token = self.batch, self.token
        job, options = batch.job, {} if self.read is None else self.read.options

        def report(fields: dict[str, Any]) -> None:
            self.reported = True
            batch.runs.progress(token, fields)

        context = JobContext(
            id_after(job.id, self.index - batch.first),
            token,
            batch.definition.name,
            job.queue,
            job.attempt,
            job.losses,
            batch.timeout_s,
            self.started_ns / NS + batch.timeout_s,
            options.get("headers", {}),
            RunParts(self, report),
            options.get("tags", ()),
            engine.prepare_run(is_new=self.is_new),
            options.get("tenant"),
            job.at_most_once,
            options.get("serial"),
        )
        first: JobContext = vars(self).setdefault("made", context)
        return first

    @property
    def is_new(self) -> bool:
        """True if nothing can be stored for the job yet."""
        job = self.batch.job
        return job.first_run and is_fresh(job.id, job.pushed_ms)

    def log_event(self, event: str, fields: dict[str, Any]) -> None:
        """Send an event from inside user code."""
        self.has_logged = True
        self.batch.runs.log_event(event, self.token, fields)

    @property
    def is_failed_hook(self) -> bool:
        return self.job.step == Step.FAILED_HOOK

    @property
    def executor(self) -> str:
        return self.batch.runs.executor

    @property
    def job_key(self) -> str:
        return f"{self.context.job_id} {self.job.pushed_ms}"

    @property
    def first_due_ms(self) -> int:
        if not self._first_due_ms:
            self._first_due_ms = self._read_first_due_ms()
        return self._first_due_ms

    def _read_first_due_ms(self) -> int:
        job = self.job
        if job.first_run or (record := engine.store_of_jobs().job(self.context.job_id)) is None:
            return job.due_ms or job.pushed_ms
        return first_due_ms(record)

    @property
    def spare_slots(self) -> int:
        is_limited = self.body.options.get("limit") or self.context.tenant
        return 0 if is_limited or not self.definition.is_async else self.batch.runs.async_slots // 2

    @property
    def is_strict(self) -> bool:
        return self.definition.strict

    @property
    def compensate_on(self) -> tuple[type[Exception], ...] | None:
        return None if self.is_failed_hook else self.definition.compensate_on

    @property
    def records_arguments(self) -> bool:
        return self.definition.record_arguments

    def describe_error(self, error: BaseException) -> ErrorRecord:
        return describe(error)

    @property
    def is_overdue(self) -> bool:
        return boot_ns() - self.started_ns >= (self.batch.timeout_s + self.extra_s) * NS

    @property
    def time_left_s(self) -> float:
        spent_s = (boot_ns() + self.clock_offset_ns - self.started_ns) / NS
        return max(self.batch.timeout_s + self.extra_s - spent_s, 0.0)

    def is_timeout_free(self) -> bool:
        if self.batch_caller is None or self.job.at_most_once or self.is_cancelled or not self.is_overdue:
            return False
        return self.batch_caller.is_timeout_free(self.batch.timeout_s, time.monotonic())

    def stop(self, thread: int | None, *, cancelled: bool) -> str:
        """Mark the run as stopped, and return why. The caller then raises in `thread`, or cancels the job's task."""
        message = "the job was cancelled" if cancelled else timeout_message(self.batch.timeout_s)
        self.stopped, self.is_cancelled = TimeLimitExceeded(message), cancelled
        self.leftovers.record_stop(self.leftovers.programs, is_timeout=True)
        if (steps := self.steps()) is not None:
            steps.stop(thread)
        return message

    def interrupts(self, error: BaseException, permanent: tuple[type[BaseException], ...] = ()) -> bool:
        stop_signal = node_signal()
        if stop_signal is None or not stop_signal.has_sigterm or not self._may_interrupt(error):
            return False
        is_verdict = self.is_permanent(error) or isinstance(decisive(error, permanent), (RetryLater, *permanent))
        return (
            may_be_of_sigterm(error, self._seen_programs(), is_verdict=is_verdict) and stop_signal.is_sigterm_to_all()
        )

    def _seen_programs(self) -> SeenPrograms:
        leftovers = self.leftovers
        own = leftovers.programs
        return SeenPrograms(self.usage_before, leftovers.shares_process, own.statuses_before_sigterm, own.exit_statuses)

    def _may_interrupt(self, error: BaseException) -> bool:
        """Return False for a snooze or a sleep, and if the job can't run again, so that its own error says more."""
        if self.is_failure_recorded or self.is_cancelled or (self.job.at_most_once and self.job.step == _HANDLE):
            return False
        return not (isinstance(error, Discard) or isinstance(stop_in(unwrapped(error)), Snooze) or only_sleeps(error))

    def _sigterm_wait_s(self, error: BaseException) -> float:
        if node_signal() is None or self.stopped is not None:
            return 0.0
        wait_s = self._seen_programs().wait_s(error)
        if not (wait_s and self._may_interrupt(error)):
            return 0.0
        return min(wait_s, self.time_left_s / 2)  # the error must not turn into a timeout

    def wait_for_sigterm(self, error: BaseException) -> None:
        if wait_s := self._sigterm_wait_s(error):
            wait_until(has_sigterm, wait_s)

    async def await_sigterm(self, error: BaseException) -> None:
        if wait_s := self._sigterm_wait_s(error):
            await wait_until_async(has_sigterm, wait_s)

    def before_program(self) -> None:
        self.batch.runs.before_program(self.context)

    def record_steps(self, names: str) -> None:
        if (memory := self.batch.runs.memory) is not None:
            if self._slot is None:
                self._slot = memory.slot_of(self.index)
            if self._slot is not None:
                memory.keep_steps(self._slot, self.index, names)

    def extend(self, extra_s: float) -> bool:
        """Move a default time limit. Return False if the job has named its own."""
        if self.job.timeout_s is not None:
            return False
        self.extra_s += extra_s
        self.batch.runs.extend(self.index, self.extra_s)
        return True

    def steps(self) -> DurableRun | None:
        """Return the run's durable steps, or None if it has used none."""
        return None if self.made is None else engine.steps_begun(self.made)

    @property
    def attempts_max(self) -> int:
        """The job's `max_attempts`, or else its pool's."""
        return self.job.max_attempts or self.batch.runs.retries[0]

    @property
    def permanent(self) -> tuple[type[BaseException], ...]:
        return (PermanentError, *self.definition.permanent)

    def is_permanent(self, error: BaseException) -> bool:
        """Return True if this error fails the job, however many attempts it has left."""
        if self.made is not None and engine.failed_with_child(self.made, error):
            return True
        return isinstance(decisive(error, self.permanent), self.permanent)


@functools.cache
def _as_set(names: tuple[str, ...]) -> frozenset[str]:
    """Return a function's parameter names as a set that all its jobs share."""
    return frozenset(names)


class Batch:
    """The jobs of one assignment in a worker process, and the data that they share.

    Attributes:
        job: The first job.
        first: The first job's index.
        definition: Unset if the app defines no job of this name. No run is created then.
        function: The callable for jobs with plain arguments.
        spent_ns: The list that collects the durations of the runs.
        start_by_ns: The time at which the jobs expire, if they do.
    """

    __slots__ = (
        "_names",
        "_required",
        "definition",
        "first",
        "function",
        "job",
        "known",
        "runs",
        "spent_ns",
        "start_by_ns",
        "timeout_s",
    )
    spent_ns: list[int]

    def __init__(self, runs: Runs, job: TakenJob, first: int, timeout_s: float) -> None:
        """Look up the jobs' definition. `timeout_s` applies to each job."""
        self.runs, self.job, self.first, self.timeout_s = runs, job, first, timeout_s
        self.start_by_ns = None if job.start_by_s is None else job.start_by_s * NS
        self._names: frozenset[str] | None = None
        definition = registry.find(job.name)
        self.known = definition is not None
        if definition is None:
            return
        self.definition = definition
        callee = definition.callee
        self.function = callee.target
        simple = callee.outer is None and definition.calls is None and not definition.is_class
        simple = simple and not definition.annotations.convertible
        if simple and definition.compensate_on is None and callee.parameters is not None and job.step == _HANDLE:
            self._names, self._required = _as_set(callee.parameters.names), callee.parameters.required

    def begin(self, index: int, data: bytes, started_ns: int) -> Run | Ending:
        """Prepare the job with this body without running user code. Return an Ending if it can't run."""
        if self.start_by_ns is not None and started_ns >= self.start_by_ns:
            return Ending(EndKind.NOT_STARTED)  # the store then cancels it as expired
        run = Run()  # an __init__ would take longer than all these lines
        run.batch = self
        run.index = index
        run.started_ns = started_ns
        runs = self.runs
        if started_ns >= runs.usage_until_ns:
            runs.children_usage, runs.usage_until_ns = children_usage(), started_ns + _USAGE_TTL_NS
        run.usage_before = runs.children_usage
        arguments, names = plain_arguments(data), self._names
        if (
            arguments is not None
            and names is not None
            and (names.issuperset(arguments) and (len(arguments) == len(names) or arguments.keys() >= self._required))
        ):
            run.arguments = arguments
            return run
        name = self.job.name
        if not self.known:
            message = f"no job is named {name!r} in this node's app"
            return Ending(EndKind.UNKNOWN_JOB, error_record("UnknownJob", message))
        try:
            run.read = read_body(data) if arguments is None else Body(arguments)
        except QueueError as error:
            return Ending(EndKind.RAISED, error_record(type(error).__name__, str(error)), permanent=True)
        if need := self.definition.lacks(run.read):
            return unfit(self.job, need, error_record("InvalidArgument", f"job {name!r}: {fault(need)}"))
        return run


class Runs:
    """The factory of a worker process's runs, with what they all share."""

    def __init__(
        self,
        log_event: Callable[[str, Token | None, dict[str, Any]], None],
        progress: Callable[[Token, dict[str, Any]], None],
        extend: Callable[[int, float], None] = lambda _index, _extra_s: None,
        *,
        reports_state: bool = False,
        executor: str = "",
        memory: SharedState | None = None,
    ) -> None:
        """Store the callbacks that send events, progress and a longer time limit from within user code.

        With `reports_state`, the caller has `Ending.state` stored with the outcome.
        """
        self.reports_state = reports_state
        self.executor, self.memory = executor, memory
        self.before_program: Callable[[JobContext], None] = lambda _: None
        self.retries: tuple[int, Sequence[float]] = (DEFAULT_MAX_ATTEMPTS, DEFAULT_BACKOFF)  # the pool's
        self.async_slots = 0  # those that share an event loop
        self.extend = extend
        self.log_event = log_event
        self.progress = progress
        self.process = os.getpid()
        self.children_usage, self.usage_until_ns = children_usage(), 0

    def begin(self, job: TakenJob, started_ns: int, timeout_s: float) -> Run | Ending:
        """Prepare a single job, as `Batch.begin` does. `started_ns` may be of any clock."""
        run = Batch(self, job, 0, timeout_s).begin(0, job.body, started_ns)
        if isinstance(run, Run):
            run.clock_offset_ns = started_ns - boot_ns()
        return run
