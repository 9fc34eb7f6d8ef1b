"""The context of a running job: its metadata, durable steps, waits, stream and progress."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    NamedTuple,
    Protocol,
    Unpack,
    cast,
    overload,
)

from callboard.core.checks import from_now
from callboard.core.definitions.custom_types import plain_number
from callboard.core.errors import InvalidArgument, QueueError
from callboard.core.execution.stop_signal import stop_sign
from callboard.core.storage.ids import is_member
from callboard.core.text.printable import storable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping
    from datetime import timedelta

    from callboard.core.definitions.options import ChildOptions, CompensationOptions
    from callboard.core.durable.child_types import AnyWorkflow, JobReturning
    from callboard.core.durable.events import Reply
    from callboard.core.durable.steps import FlowOfRun, Steps
    from callboard.core.execution.stop_signal import StopSignal
    from callboard.core.records import Token
    from callboard.core.storage.key_spec import Tenant

_FRACTION_MAX: Final = 1.000_001
"""A sum of fractions may be a little over 1."""
PROGRESS_MESSAGE_MAX: Final = 500
"""The maximum length of a progress message, in characters."""


class _Run(Protocol):
    """What an executor's `report` also knows."""

    @property
    def first_due_ms(self) -> int: ...
    @property
    def time_left_s(self) -> float: ...


class JobContext(NamedTuple):
    """A running job's metadata and durable operations. Get it from `current_job()` or `Job.context`.

    Attributes:
        job_id: The job's id. It is the same in every attempt, so use it as an idempotency key.
        token: The fencing token, which grows with each assignment. Pass it to systems that you write to, so that they
            can reject an older one.
        name: The job's registered name.
        queue: The name of the job's queue.
        attempt: The number of this attempt, starting at 1.
        losses: The number of executions that were lost because their node died.
        timeout_s: The attempt's time limit in seconds.
        deadline_boot_s: The time at which the attempt times out, in seconds of CLOCK_BOOTTIME.
        headers: The headers given with the push.
        report: Internal: the executor's callback for `progress`.
        tags: The tags given with the push or in the job's definition.
        steps_of: Internal: the executor's implementation of steps and waits.
        tenant: The job's tenant, if any. Child jobs inherit it.
        at_most_once: True if the job never starts twice. Such a job can't sleep or wait.
        serial: The job's serial key, if any.
    """

    job_id: str
    token: Token
    name: str
    queue: str
    attempt: int
    losses: int
    timeout_s: float
    deadline_boot_s: float
    headers: Mapping[str, str]
    report: Callable[[dict[str, Any]], None]
    tags: tuple[str, ...] = ()
    steps_of: Callable[[JobContext], Steps] | None = None
    tenant: Tenant | None = None
    at_most_once: bool = False
    serial: str | None = None

    @property
    def id(self) -> str:
        """The job's id, the same as `job_id`."""
        return self.job_id

    @property
    def scheduled_at(self) -> datetime:
        """The tick of a cron job, and otherwise the time at which the job was first due, in UTC.

        It is the same in a late run and in a retry. A job that no tick has pushed reads it from the store once in each
        later run, which may raise StoreUnavailable.
        """
        from callboard.core.scheduling.schedule import tick_of  # noqa: PLC0415 - loads cronsim

        return tick_of(self.job_id) or datetime.fromtimestamp(cast("_Run", self.report).first_due_ms / 1000, UTC)

    @property
    def time_left_s(self) -> float:
        """The seconds until this attempt times out, and 0 after that.

        A job that returns after its timeout has timed out, so watch this to return a partial result before then.

        Example:
            >>> @callboard.job(timeout=60)
            ... def crawl(pages: list[str]) -> list[str]:
            ...     while pages and callboard.current_job().time_left_s > 10:
            ...         print("fetching", pages.pop())
            ...     return pages
            >>> job_id = queue.push(crawl.bind(["home"]))
            >>> _ = callboard.testing.drain(queue)
            fetching home
        """
        return cast("_Run", self.report).time_left_s

    def step[**P, T](self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a function as a durable step: store its result, and reuse that on later attempts.

        The result is stored before this returns; if the store is unavailable, this waits. If the process dies before
        that, the function runs again, so give other systems `job_id` as an idempotency key. A result that can't be
        stored fails the job permanently, since a retry would repeat the call.

        If the job catches the function's exception and goes on to another step or wait, later executions raise the same
        exception here without calling the function. An exception that ends the attempt is not stored.

        Args:
            name: The step's name, 1 to 200 characters and unique within the job. In a loop, name it after its item.
            function: A synchronous function. Use `astep` for coroutines.
            *args: Positional arguments for `function`.
            **kwargs: Keyword arguments for `function`.

        Returns:
            The function's result: plain data, which may hold UUIDs, dates and times, or its annotated return type.

        Raises:
            PermanentError: The name was already used in this execution, or `function` is async.
            Unserialisable: The result is neither plain data nor of an annotated type.
            StepFailed: A function decorated with `@callboard.step` has used up its attempts.
            PayloadTooLarge: The encoded result exceeds 64 MiB. With CALLBOARD_RESULTS there is no limit, except for
                just under 2 GiB if payloads are encrypted.
            StaleToken: The job has been reassigned.
            StoreUnavailable: The store stayed unreachable until the job's timeout.
            InvalidArgument: The name is invalid, or the node uses the memory store, which its jobs can't reach.

        Example:
            >>> @callboard.job
            ... def settle(order_id: int) -> None:
            ...     job = callboard.current_job()
            ...     job.step("charge", print, "charging order", order_id)
            ...     if job.attempt == 1:
            ...         raise ConnectionError
            ...     print("done at attempt", job.attempt)
            >>> job_id = queue.push(settle.bind(17))
            >>> _ = callboard.testing.drain(queue, delayed=True)
            charging order 17
            done at attempt 2
        """
        return cast("T", self._steps().call(name, function, args, kwargs))

    def astep[**P, T](
        self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, T]:
        """Await a function as a durable step, and store its result without blocking the event loop.

        It has the guarantees, limits and exceptions of `step`.

        Args:
            name: The step's name, unique within the job.
            function: A function that returns an awaitable.
            *args: Positional arguments for `function`.
            **kwargs: Keyword arguments for `function`.

        Returns:
            A coroutine that returns the result of this attempt or an earlier one. The job fails if it is never awaited.
        """
        return self._steps().acall(name, function, args, kwargs)

    def sleep(self, name: str, after: float | timedelta | datetime) -> None:
        """Sleep durably, without holding a slot or using up an attempt.

        This ends the current execution. When the time has come, the job runs again from the top and this call returns,
        so put earlier side effects in steps. The first call fixes the wake-up time.

        Args:
            name: The sleep's name, unique within the job.
            after: A duration in seconds or as a timedelta, or the aware datetime at which to wake up.

        Raises:
            Asleep: The job is being suspended. Do not catch this.
            InvalidArgument: `after` is not a valid time, or is more than ten years ahead.
            PermanentError: The name was already used in this execution.
            StaleToken: The job has been reassigned.
            StoreUnavailable: The store stayed unreachable until the job's timeout.

        Example:
            >>> @callboard.job
            ... def remind() -> None:
            ...     callboard.current_job().sleep("a day", 86_400)
            ...     print("reminder sent")
            >>> job_id = queue.push(remind.bind())
            >>> _ = callboard.testing.drain(queue, delayed=True)
            reminder sent
        """
        self._steps().wait("sleep", name, after)

    def receive(
        self,
        name: str,
        timeout: float | timedelta | None = None,
        default: Any = None,
        *,
        question: str | None = None,
        details: dict[str, Any] | None = None,
    ) -> Any:
        """Wait for an event that `queue.send` sends to this job or its workflow.

        Until the event arrives, the job is suspended as in `sleep`, whose exceptions apply too.

        Args:
            name: The event's name. A job can receive each name once.
            timeout: Seconds or a timedelta, counted from the first call. After it, the event is no longer accepted. The
                default, None, waits indefinitely.
            default: The value to return after the timeout.
            question: Up to 500 characters for a person. With it, the wait is listed among the open approvals.
            details: What that person needs to know: plain data by name, up to 64 KiB, and the same in each execution.

        Returns:
            The event's value, or `default`.

        Example:
            >>> @callboard.job
            ... def refund() -> None:
            ...     print(callboard.current_job().receive("decision", timeout=3600, default="rejected"))
            >>> job_id = queue.push(refund.bind())
            >>> queue.send(job_id, "decision", "approved")
            True
            >>> _ = callboard.testing.drain(queue)
            approved
        """
        return self._steps().wait("receive", name, timeout, default, question, details)

    def reply(self, name: str) -> Reply | None:
        """Return who sent an event, and why. It does not block, and is the same in each execution.

        Args:
            name: The name of an event.

        Returns:
            Its `by` and `reason`; None unless a wait of this job has returned that event.
        """
        return cast("Reply | None", self._steps().reply(name))

    def take(self, name: str, timeout: float | timedelta | None = None, default: Any = None) -> Any:
        """Take the next message that `queue.post` has put into this job's inbox. Later executions get the same one.

        Until there is one, the job is suspended as in `sleep`, whose exceptions apply too.

        Args:
            name: A name for this call, unique within the job. Senders don't use it.
            timeout: Seconds or a timedelta from the first call; 0 never suspends. By default it waits indefinitely.
            default: The value to return after the timeout. A later message stays for the next take.

        Returns:
            The message, or `default`.
        """
        return self._steps().wait("take", name, 1, timeout, default)

    def take_many(self, name: str, count: int, timeout: float | timedelta | None = None) -> list[Any]:
        """Wait for several messages, and take them together. See `take`.

        Args:
            name: A name for this call, unique within the job.
            count: The number of messages, 1 to 1,000.
            timeout: As for `take`.

        Returns:
            The `count` oldest messages or, after the timeout, those that are there.
        """
        return cast("list[Any]", self._steps().wait("take_many", name, count, timeout))

    def continue_as_new(self) -> None:
        """Have a new reader follow when this job has completed, even if no message waits. It returns at once.

        That job has a new id, no steps, the key's state, and the arguments of the last post.

        Raises:
            PermanentError: No post to a serial key has started this job, or this is called within a step.
        """
        self._steps().continue_as_new()

    @overload
    def run[T](self, name: str, what: JobReturning[Awaitable[T]], /, **options: Unpack[ChildOptions]) -> T: ...

    @overload
    def run[T](self, name: str, what: JobReturning[T], /, **options: Unpack[ChildOptions]) -> T: ...

    @overload
    def run(self, name: str, what: JobReturning[Any] | AnyWorkflow, /, **options: Unpack[ChildOptions]) -> Any: ...

    def run(self, name: str, what: JobReturning[Any] | AnyWorkflow, /, **options: Unpack[ChildOptions]) -> Any:
        """Start a child job or workflow, wait for it, and return its result.

        The child is pushed once, however often this job is retried. Until it ends, this job is suspended as in `sleep`,
        though for a short child it may keep its slot. The exceptions of `sleep` and `queue.push` apply too.

        Args:
            name: A name for this call, unique within the job.
            what: A `Job` instance, `function.bind(...)`, or a `Workflow`.
            **options: The options of `queue.push`, except `id` and `unique`. The tenant defaults to this job's. With
                `parent_close_policy="cancel"`, the child is cancelled when this job fails permanently, expires or is
                cancelled. If it has completed by then, its compensations run. `"cancel_always"` also cancels a child
                that has not ended when this job completes. With `"abandon"`, it goes on. Without a policy it does too,
                unless this job has compensations: it is then cancelled before they run, and stays if it has completed.

        Returns:
            The child's result.

        Raises:
            JobFailed: The child failed permanently, was cancelled, or no longer exists. If it is not caught, this
                job fails permanently.

        Example:
            >>> @callboard.job
            ... def area(side: int) -> None:
            ...     print(callboard.current_job().run("square", square.bind(side)))
            >>> job_id = queue.push(area.bind(4))
            >>> _ = callboard.testing.drain(queue)
            16
        """
        return self._steps().wait("run", name, what, options)

    def wait_first(
        self, name: str, choices: Mapping[str, Any], timeout: float | timedelta | None = None
    ) -> tuple[str | None, Any]:
        """Wait for the first of several events or child jobs, and cancel the other children.

        Meanwhile the job is suspended as in `sleep`.

        Args:
            name: A name for this call, unique within the job.
            choices: Up to 100 events (`callboard.event(name)`), jobs or workflows, each under a key.
            timeout: Seconds or a timedelta, counted from the first call. The default, None, waits indefinitely.

        Returns:
            The winner's key and value, which are the same in every execution, or `(None, None)` after the timeout.

        Raises:
            JobFailed: The first to end was a child that failed.
        """
        return cast("tuple[str | None, Any]", self._steps().wait("wait_first", name, choices, timeout))

    def compensate(self, name: str, what: JobReturning[object], /, **options: Unpack[CompensationOptions]) -> None:
        """Register a saga compensation: a job to run if this one gives up, expires, or is cancelled or purged.

        A job can have up to 100, which run one at a time in reverse order. Call this before the step that it undoes.
        A job gives up by a `PermanentError`, or an error that `permanent` names. After any other failure, such as a
        bug, they run only once you cancel it.

        Args:
            name: A name for this call, unique within the job.
            what: A `Job` instance or `function.bind(...)`. It may find nothing to undo, and may run twice.
            **options: The options of `queue.push`, except `id`, `unique` and `eta`.
        """
        self._steps().wait("compensate", name, what, options)

    def asleep(self, name: str, after: float | timedelta | datetime) -> Coroutine[Any, Any, None]:
        """Sleep durably in an async job. See `sleep`.

        Args:
            name: The sleep's name, unique within the job.
            after: A duration in seconds or as a timedelta, or the aware datetime at which to wake up.

        Returns:
            A coroutine. The job fails if it is never awaited.
        """
        return self._steps().wait_async("sleep", name, after)

    def areceive(
        self,
        name: str,
        timeout: float | timedelta | None = None,
        default: Any = None,
        *,
        question: str | None = None,
        details: dict[str, Any] | None = None,
    ) -> Coroutine[Any, Any, Any]:
        """Wait for an event in an async job. See `receive`.

        Args:
            name: The event's name.
            timeout: Seconds or a timedelta, counted from the first call. The default, None, waits indefinitely.
            default: The value to return after the timeout.
            question: As for `receive`.
            details: As for `receive`.

        Returns:
            A coroutine that returns the event's value, or `default`. The job fails if it is never awaited.
        """
        return self._steps().wait_async("receive", name, timeout, default, question, details)

    def atake(
        self, name: str, timeout: float | timedelta | None = None, default: Any = None
    ) -> Coroutine[Any, Any, Any]:
        """Take the next message in an async job. One that is cancelled takes nothing. See `take`.

        Args:
            name: A name for this call, unique within the job.
            timeout: As for `take`.
            default: The value to return after the timeout.

        Returns:
            A coroutine that returns the message. The job fails if it is never awaited, or runs beside another take.
        """
        return self._steps().wait_async("take", name, 1, timeout, default)

    def atake_many(
        self, name: str, count: int, timeout: float | timedelta | None = None
    ) -> Coroutine[Any, Any, list[Any]]:
        """Take several messages in an async job. See `take_many` and `atake`.

        Args:
            name: A name for this call, unique within the job.
            count: The number of messages, 1 to 1,000.
            timeout: As for `take`.

        Returns:
            A coroutine that returns the messages.
        """
        return self._steps().wait_async("take_many", name, count, timeout)

    @overload
    def arun[T](
        self, name: str, what: JobReturning[Awaitable[T]], /, **options: Unpack[ChildOptions]
    ) -> Coroutine[Any, Any, T]: ...

    @overload
    def arun[T](
        self, name: str, what: JobReturning[T], /, **options: Unpack[ChildOptions]
    ) -> Coroutine[Any, Any, T]: ...

    @overload
    def arun(
        self, name: str, what: JobReturning[Any] | AnyWorkflow, /, **options: Unpack[ChildOptions]
    ) -> Coroutine[Any, Any, Any]: ...

    def arun(
        self, name: str, what: JobReturning[Any] | AnyWorkflow, /, **options: Unpack[ChildOptions]
    ) -> Coroutine[Any, Any, Any]:
        """Start a child job or workflow from an async job, and wait for it. See `run`.

        Args:
            name: A name for this call, unique within the job.
            what: A `Job` instance, `function.bind(...)`, or a `Workflow`.
            **options: The options of `run`.

        Returns:
            A coroutine that returns the child's result. The job fails if it is never awaited.
        """
        return self._steps().wait_async("run", name, what, options)

    def await_first(
        self, name: str, choices: Mapping[str, Any], timeout: float | timedelta | None = None
    ) -> Coroutine[Any, Any, tuple[str | None, Any]]:
        """Wait for the first of several events or child jobs in an async job. See `wait_first`.

        Args:
            name: A name for this call, unique within the job.
            choices: Up to 100 events, jobs or workflows, each under a key.
            timeout: Seconds or a timedelta, counted from the first call. The default, None, waits indefinitely.

        Returns:
            A coroutine that returns the winner's key and value. The job fails if it is never awaited.
        """
        return self._steps().wait_async("wait_first", name, choices, timeout)

    def acompensate(
        self, name: str, what: JobReturning[object], /, **options: Unpack[CompensationOptions]
    ) -> Coroutine[Any, Any, None]:
        """Register a saga compensation in an async job. See `compensate`.

        Args:
            name: A name for this call, unique within the job.
            what: A `Job` instance or `function.bind(...)`.
            **options: The options of `compensate`.

        Returns:
            A coroutine. The job fails if it is never awaited.
        """
        return self._steps().wait_async("compensate", name, what, options)

    def emit(self, value: object) -> None:
        """Add a piece to the job's stream, which `queue.stream` reads.

        It returns at once, unless 1 MiB is waiting to be written. The piece belongs to the step that emits it, and is
        rolled back if that attempt fails. Outside steps it is rolled back when the job runs again.

        Args:
            value: Plain data of up to 64 KiB. Beyond 16 MiB for the job, a last piece says that the rest is dropped.

        Raises:
            Unserialisable: The value is not plain data.
            PayloadTooLarge: The value is too large.
            StaleToken: The job has been reassigned.
            StoreUnavailable: The buffer is full, and the store stayed unreachable until the job's timeout. In an
                event loop this is raised at once: use `aemit`.

        Example:
            >>> @callboard.job
            ... def answer() -> None:
            ...     for word in ("Hello", "world"):
            ...         callboard.current_job().emit(word)
            >>> job_id = queue.push(answer.bind())
            >>> _ = callboard.testing.drain(queue)
            >>> [piece.value for piece in queue.stream(job_id)]
            ['Hello', 'world']
        """
        self._steps().emit(value)

    async def aemit(self, value: object) -> None:
        """Add a piece to the job's stream, without blocking the event loop when the buffer is full. See `emit`.

        Args:
            value: Plain data of up to 64 KiB.
        """
        await self._steps().aemit(value)

    def publish(self, name: str, value: object) -> None:
        """Set a value that `queue.query` reads while the job runs or sleeps, and after its end. It does not block.

        The value is stored before the job's next new step or wait, or when its run ends, also by an error or a stop.
        It is dropped if the run ends in the middle of its replay, or if callboard refuses the job.

        Args:
            name: 1 to 200 printable characters. A job can have 1,000 names, and set each any number of times.
            value: Plain data of up to 64 KiB. It is copied now.

        Raises:
            PermanentError: This is called within a step, or the job has too many names.
            InvalidArgument: The name is invalid, or the value is not plain data or is too large.

        Example:
            >>> @callboard.job
            ... def deliver() -> None:
            ...     callboard.current_job().publish("status", "on its way")
            ...     callboard.current_job().receive("signed")
            >>> job_id = queue.push(deliver.bind())
            >>> _ = callboard.testing.drain(queue)
            >>> queue.query(job_id, "status")
            'on its way'
        """
        self._steps().publish(name, value)

    @property
    def state(self) -> dict[str, Any]:
        """The dict that the jobs of this job's `serial` key share. It is saved once, after the job's hooks.

        It holds plain data of up to 512 KiB, and is read before the job begins, so async jobs use it too.

        Raises:
            PermanentError: The job has no serial key, or this is used within a step.
        """
        return self._steps().state()

    @property
    def workflow(self) -> FlowOfRun:
        """The workflow that this job belongs to, with its `id` and `add(name, jobs)`.

        `add` adds a step that starts at once, or extends a step that has a list of jobs. Steps that wait for this job's
        step also wait for the new one. Later attempts may safely repeat the call.

        Raises:
            QueueError: The job is not part of a workflow.
        """
        if not is_member(self.job_id):
            raise QueueError(f"job {self.job_id} belongs to no workflow")
        return self._steps().workflow(self.queue)

    def _steps(self) -> Steps:
        if self.steps_of is None:
            raise QueueError("steps are remembered for jobs that a node runs, or callboard.testing")
        return self.steps_of(self)

    @property
    def stopping(self) -> bool:
        """True if the node is shutting down. Always False if no node runs the job.

        Jobs still running after the grace period are killed and restart elsewhere. To move to another node at once,
        without using up an attempt, save your work and `raise Snooze(0)`. A check takes a few microseconds.
        """
        signal = stop_sign()
        return signal is not None and signal.seen(0.0)

    def wait_stopping(self, timeout: float | timedelta | None = None) -> bool:
        """Block until the node starts shutting down or the timeout passes. Use it as an interruptible pause.

        Args:
            timeout: Seconds or a timedelta. The default, None, waits indefinitely.

        Returns:
            True if the node is shutting down. If no node runs the job, False at once.

        Raises:
            InvalidArgument: The timeout is not a valid duration.
            QueueError: There is no timeout, and no node runs the job.
        """
        signal, timeout_s = _awaited_signal(timeout)
        return signal is not None and signal.seen(timeout_s)

    async def await_stopping(self, timeout: float | timedelta | None = None) -> bool:  # noqa: ASYNC109 - as wait_stopping
        """Wait for the node to start shutting down, without blocking the event loop. See `wait_stopping`.

        Args:
            timeout: Seconds or a timedelta. The default, None, waits indefinitely.

        Returns:
            True if the node is shutting down.
        """
        signal, timeout_s = _awaited_signal(timeout)
        return signal is not None and await signal.aseen(timeout_s)

    def progress(self, fraction: float | None = None, message: str = "") -> None:
        """Report the job's progress, as often as you like. `queue.job` and `callboard job` show the latest report.

        Args:
            fraction: The completed share, from 0.0 to 1.0. The default, None, means unknown. So does a percentage or a
                count, as in `progress(50)` or `progress(5, 100)`, whose numbers are shown as the message.
            message: A description, truncated to 500 characters.

        Raises:
            InvalidArgument: The fraction is not a number.

        Example:
            >>> @callboard.job
            ... def export(pages: int) -> None:
            ...     for page in range(1, pages + 1):
            ...         callboard.current_job().progress(page / pages, f"page {page}")
            >>> job_id = queue.push(export.bind(3))
            >>> _ = callboard.testing.drain(queue)
            >>> queue.job(job_id).progress
            (1.0, 'page 3')
        """
        share, text = _progress(fraction, message)
        self.report({"fraction": share, "message": progress_message(text)})


def _awaited_signal(timeout: float | timedelta | None) -> tuple[StopSignal | None, float | None]:
    timeout_s = None if timeout is None else from_now(timeout, "timeout")
    signal = stop_sign()
    if signal is None and timeout_s is None:
        raise QueueError("no node runs this job, so this would wait for ever: give it a timeout")
    return signal, timeout_s


def progress_message(text: str) -> str:
    """Truncate and sanitise a progress message for storage."""
    return storable(text[:PROGRESS_MESSAGE_MAX])[:PROGRESS_MESSAGE_MAX]


def _progress(fraction: object, message: object) -> tuple[float | None, str]:
    """Return the share and the text to show for the arguments of `progress`."""
    if fraction is None:
        return None, str(message)
    number, total = plain_number(fraction), plain_number(message)
    if isinstance(number, bool) or not isinstance(number, (int, float)) or number != number:  # noqa: PLR0124 - NaN
        raise InvalidArgument(f"progress takes a fraction from 0.0 to 1.0, not {number!r}")
    if type(number) is int and type(total) is int:
        return None, f"{number} of {total}"
    if number > _FRACTION_MAX:
        return None, str(message) or str(number)
    return float(min(max(number, 0.0), 1.0)), str(message)
