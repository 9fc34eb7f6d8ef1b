"""The context of a run: what a job knows of itself, and its steps, waits and progress."""

from __future__ import annotations

from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    NamedTuple,
    ParamSpec,
    TypeVar,
    cast,
)

from callboard.core.checks import from_now
from callboard.core.errors import InvalidArgument, QueueError
from callboard.core.execution.stop_signal import stop_sign
from callboard.core.storage.ids import is_member
from callboard.core.text.printable import storable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Mapping
    from datetime import datetime, timedelta

    from callboard.core.execution.steps import FlowOfRun, Steps
    from callboard.core.execution.stop_signal import StopSignal
    from callboard.core.limits.key_spec import Tenant
    from callboard.core.records import Token

T = TypeVar("T")
P = ParamSpec("P")
PROGRESS_MESSAGE_MAX: Final = 500
"""Limit of a progress message, in characters."""


class JobContext(NamedTuple):
    """What a run knows of itself.

    Attributes:
        job_id: the idempotency key: the same at every attempt.
        token: the fencing token, (epoch, seq): larger at every later assignment. Give it to systems that you write to,
            and let them refuse a smaller one.
        attempt: 1 at the first try.
        losses: how often a node died under this job.
        timeout_s: the attempt's time limit in seconds.
        deadline_boot_s: the same as an instant of CLOCK_BOOTTIME.
        headers: what the push gave along.
        tags: likewise, or what the job's class says.
        steps_of: gives what does as `step` says, for this run.
        tenant: whom the job is for; its children inherit that.
        at_most_once: the job never starts twice, so it can't sleep.
        serial: the job's serial key, if it has one.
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

    def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call a function once for this job: later attempts get what it returned, and don't call it again.

        What it returned is written into the job's store before this returns, which waits for a store that is away. If
        the process dies between the call and that, the next attempt calls again: so give the function something to
        recognise the job by, such as `job_id`. What can't be kept fails the job for good: a retry would call again.

        If the function raises, and the job catches that and goes on to another step or wait, later runs raise the same
        error here and do not call the function. An error that ends the attempt is not remembered.

        Args:
            name: of the step; it comes once in a run.
            function: a plain function; `astep` is for coroutines.
            *args: what it is called with.
            **kwargs: likewise.

        Returns:
            What the function returned, as plain data, or of the type that it is annotated with.

        Raises:
            PermanentError: Raised when the name comes twice in this run, or the function is async.
            Unserialisable: Raised when what it returned is neither plain data nor annotated.
            StepFailed: Raised when a function with `@callboard.step` has used up its attempts.
            PayloadTooLarge: Raised when it has more than 64 MiB, and CALLBOARD_RESULTS is not set.
            StaleToken: Raised when the job runs elsewhere by now.
            StoreUnavailable: Raised when the store was away until the job's time limit.
            InvalidArgument: Raised when the node's store is in memory: no job can reach it.
        """
        return cast("T", self._steps().call(name, function, args, kwargs))

    async def astep(self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """As `step`, for async jobs: awaits what the function returns, and the loop goes on while it is written."""
        return cast("T", await self._steps().acall(name, function, args, kwargs))

    def sleep(self, name: str, after: float | timedelta | datetime) -> None:
        """End this run, and have the job run again from its top when the time has come: then this returns.

        Meanwhile it holds no slot. It costs no attempt. The time counts from the first call, whatever later ones say.

        Args:
            name: of the sleep; it comes once in a run.
            after: seconds or timedelta, or the aware datetime at which it is over.

        Raises:
            Asleep: Raised to leave the job's function; let it through.
            InvalidArgument: Raised when the time is none, or more than ten years ahead.
            PermanentError, StaleToken, StoreUnavailable: Raised as by `step`.
        """
        self._steps().wait("sleep", name, after)

    def receive(self, name: str, timeout: float | timedelta | None = None, default: Any = None) -> Any:
        """The value of the event that `queue.send` gave this job or its workflow; until it is there the job sleeps.

        Args:
            name: of the event; it comes once in a run.
            timeout: seconds or timedelta from the first call on; None waits for as long as it takes.
            default: what is returned once that time is over. From then on no event of this name is taken.

        Raises as `sleep`.
        """
        return self._steps().wait("receive", name, timeout, default)

    def run(self, name: str, what: Any, /, **options: Any) -> Any:
        """Push a job or a workflow, once for this job; sleep until it has ended, and return its result.

        Args:
            name: as of a step.
            what: as for `queue.push`.
            options: likewise, but for id and unique. It has this job's tenant unless it names one. With
                `parent_close_policy="cancel"` it is cancelled when this job fails for good, expires or is cancelled.

        Raises:
            JobFailed: Raised when it has failed for good, was cancelled, or is gone.

        Raises as `sleep` and `queue.push`, too.
        """
        return self._steps().wait("run", name, what, options)

    def wait_first(self, name: str, choices: Mapping[str, Any],
                   timeout: float | timedelta | None = None) -> tuple[str | None, Any]:
        """Sleep until the first of several events or child jobs is there. The other children are cancelled.

        Args:
            name: As of a step.
            choices: Up to 100 of `callboard.event(name)`, jobs and workflows, each under a key.
            timeout: Seconds or a timedelta from the first call on. None waits for as long as it takes.

        Returns:
            The key of the first one and its value, the same in every run; `(None, None)` after the timeout.

        Raises:
            JobFailed: The first one to end is a child that has failed.
        """
        return cast("tuple[str | None, Any]", self._steps().wait("wait_first", name, choices, timeout))

    def compensate(self, name: str, what: Any, /, **options: Any) -> None:
        """Name a job that is pushed if this one fails for good, expires, or is cancelled or purged.

        A job's compensations, up to 100, run one by one, the last first. Call this before the step that it undoes.

        Args:
            name: As of a step.
            what: A Job instance, or `function.bind(...)`. It may find nothing to undo, and may run twice.
            options: Those of `queue.push`, but for id, unique and eta.
        """
        self._steps().wait("compensate", name, what, options)

    def asleep(self, name: str, after: float | timedelta | datetime) -> Coroutine[Any, Any, None]:
        """As `sleep`, for async jobs. If it is never awaited, the job fails."""
        return self._steps().wait_async("sleep", name, after)

    def areceive(self, name: str, timeout: float | timedelta | None = None,
                 default: Any = None) -> Coroutine[Any, Any, Any]:
        """As `receive`, for async jobs. If it is never awaited, the job fails."""
        return self._steps().wait_async("receive", name, timeout, default)

    def arun(self, name: str, what: Any, /, **options: Any) -> Coroutine[Any, Any, Any]:
        """As `run`, for async jobs. If it is never awaited, the job fails."""
        return self._steps().wait_async("run", name, what, options)

    def await_first(self, name: str, choices: Mapping[str, Any],
                    timeout: float | timedelta | None = None) -> Coroutine[Any, Any, tuple[str | None, Any]]:
        """As `wait_first`, for async jobs. If it is never awaited, the job fails."""
        return self._steps().wait_async("wait_first", name, choices, timeout)

    def acompensate(self, name: str, what: Any, /, **options: Any) -> Coroutine[Any, Any, None]:
        """As `compensate`, for async jobs. If it is never awaited, the job fails."""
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
        """
        self._steps().emit(value)

    async def aemit(self, value: object) -> None:
        """Add a piece to the job's stream, without blocking the event loop when the buffer is full. See `emit`."""
        await self._steps().aemit(value)

    @property
    def state(self) -> dict[str, Any]:
        """The dict that the jobs of this job's `serial` key share. It is saved once, when the job returns.

        It holds plain data of up to 512 KiB, and is read before the job begins, so async jobs use it too.

        Raises:
            PermanentError: The job has no serial key, or this is used within a step.
        """
        return self._steps().state()

    @property
    def workflow(self) -> FlowOfRun:
        """The workflow that this job is one of: its `id`, and `add(name, jobs)`, which adds a step that begins now.

        What waits for the step of this job waits for the new one, too. Where a step has a list of jobs, a list is added
        to it. Later attempts may add the same again.

        Raises:
            QueueError: Raised when the job belongs to none.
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
        """Whether the node is stopping: what runs when its grace period is over is killed, and begins anew elsewhere.

        A job may save what it has, and `raise Snooze(0)`: then it goes to another node at once, uncharged. A look takes
        some microseconds. Where no node runs the job, it is False.
        """
        sign = stop_sign()
        return sign is not None and sign.seen(0.0)

    def wait_stopping(self, timeout: float | timedelta | None = None) -> bool:
        """Wait until the node is stopping, `timeout` seconds at most: a pause that a stop ends.

        Returns:
            Whether the node is stopping.

        Raises:
            InvalidArgument: Raised when the timeout is no number of seconds.
            QueueError: Raised when there is no timeout, and no node that could stop.
        """
        sign, timeout_s = _awaited_sign(timeout)
        return sign is not None and sign.seen(timeout_s)

    async def await_stopping(self, timeout: float | timedelta | None = None) -> bool:  # noqa: ASYNC109 - as wait_stopping
        """As `wait_stopping`, for async jobs: the loop goes on meanwhile."""
        sign, timeout_s = _awaited_sign(timeout)
        return sign is not None and await sign.aseen(timeout_s)

    def progress(self, fraction: float | None = None, message: str = "") -> None:
        """Report how far the job is, as often as you like: `status` and `callboard job` show the newest.

        Args:
            fraction: 0.0 to 1.0 where it is known; what is beyond is taken as the nearer end.
            message: in words; cut at 500 characters.

        Raises:
            InvalidArgument: Raised when the fraction is no number.
        """
        self.report({"fraction": _fraction(fraction), "message": progress_message(str(message))})


def _awaited_sign(timeout: float | timedelta | None) -> tuple[StopSignal | None, float | None]:
    timeout_s = None if timeout is None else from_now(timeout, "timeout")
    sign = stop_sign()
    if sign is None and timeout_s is None:
        raise QueueError("no node runs this job, so this would wait for ever: give it a timeout")
    return sign, timeout_s


def progress_message(text: str) -> str:
    """As stores keep it."""
    return storable(text[:PROGRESS_MESSAGE_MAX])[:PROGRESS_MESSAGE_MAX]


def _fraction(value: object) -> float | None:
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, (int, float)) or value != value:  # noqa: PLR0124 - NaN
        raise InvalidArgument(f"progress takes a fraction from 0.0 to 1.0, not {value!r}")
    return float(min(max(value, 0.0), 1.0))
