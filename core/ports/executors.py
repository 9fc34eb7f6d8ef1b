"""The contract of executors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.execution.readiness import Readiness
    from callboard.core.execution.runs import ChildEvent, RunEnd, RunningJob
    from callboard.core.records import AssignedRange, TakenJob, Token, TokenRange


class ExecutorEvents(Protocol):
    """The receiver of an executor's events. Methods are called from the executor's thread and must not block."""

    def on_ends(self, completed: Sequence[TokenRange], others: Sequence[RunEnd]) -> None:
        """Receive finished executions: ranges that simply completed (the hot path), and the others with details.

        Each range lies within one submitted assignment.
        """
        ...

    def on_reserved(self, tokens: Sequence[Token]) -> None:
        """Receive `careful` jobs that have a slot reserved and will start on `Executor.admit`."""
        ...

    def on_readiness(self) -> None:
        """Receive notice that the number of ready slots has changed."""
        ...

    def on_lost_waiting(self, jobs: int) -> None:
        """Receive the number of lost jobs that wait for their turn in an extra process. They leave their slots free."""
        ...

    def on_events(self, events: Sequence[ChildEvent]) -> None:
        """Receive job output, progress, and reports of worker processes that started, were recycled, killed or died."""
        ...


class Executor(Protocol):
    """One pool's worker processes and slots. The node's own process runs no user code.

    Each job given to `submit` is reported through `on_ends` exactly once, whatever happens to its process, unless
    `abandon` dropped it.
    """

    def start(self, events: ExecutorEvents) -> None:
        """Fork the first processes. Returns at once."""
        ...

    def submit(self, ranges: Sequence[AssignedRange]) -> None:
        """Run jobs as slots become free, in the order of their tokens. Never blocks.

        A job with losses runs with nothing queued behind it.
        A `careful` job gets a free slot with nothing queued behind it, is reported through `on_reserved`, and starts
        only on `admit`. Other jobs continue meanwhile. If its process exits before that, it is reported again.
        """
        ...

    def keep_slots(self, tokens: frozenset[Token]) -> None:
        """Once one of these jobs has ended, start no waiting job until the next call, so that its slot stays free.

        Meanwhile the caller submits the prefetched job that takes over its key. That one goes before all jobs that
        were assigned after the ended one. Earlier ones get the slot instead, unless it may still pass them.
        """
        ...

    def reserve_slots(self, jobs: Sequence[TakenJob]) -> None:
        """Until the next call, keep a slot free for each of these jobs, which are about to be submitted.

        Only the waiting jobs that they would then pass are held back.
        """
        ...

    def admit(self, tokens: Sequence[Token], refused: Sequence[Token] = ()) -> None:
        """Start `careful` jobs, and end the refused ones as NOT_STARTED. Ignore jobs without a reserved slot."""
        ...

    def capacity(self, ahead_s: float) -> int:
        """Return the number of jobs that the pool may hold: its ready slots plus `ahead_s` of work for each."""
        ...

    def readiness(self) -> Readiness:
        """Return the number of slots that have a ready worker process, and why the others have none."""
        ...

    def recall(self) -> None:
        """Release as NOT_STARTED the jobs that wait for a slot, also those that are queued in a process."""
        ...

    def withdraw(self, tokens: frozenset[Token]) -> None:
        """End those of these jobs as NOT_STARTED that have not started, also within processes; the others go on."""
        ...

    def resize(self, slots: int) -> None:
        """Set the number of slots, which may be 0. Growth is immediate; shrinking lets running jobs finish."""
        ...

    def set_timeout(self, timeout_s: float) -> None:
        """Set the default time limit for jobs that start from now on."""
        ...

    def set_lease(self, deadline_boot_s: float) -> None:
        """Set the CLOCK_BOOTTIME deadline after which no job starts. Processes check it before each job."""
        ...

    def cancel(self, token: Token) -> None:
        """End a job as CANCELLED: at once if it is in the backlog, by killing its process if it is running."""
        ...

    def running(self) -> tuple[RunningJob, ...]:
        """Return the running jobs."""
        ...

    def abandon(self) -> int:
        """Kill all processes after the session has ended, wait for them to exit, drop their jobs and fork new ones.

        Return the number of jobs dropped. No outcome is reported for them.
        """
        ...

    def hold(self) -> None:
        """Stop starting jobs, and release waiting ones as NOT_STARTED.

        This is the first half of a graceful shutdown.
        """
        ...

    def stop(self, deadline_boot_s: float) -> None:
        """Call `hold`, let running jobs finish until the deadline, then kill the rest and report them INTERRUPTED.

        Return when all processes have exited and every outcome is reported. Another thread may call this meanwhile with
        an earlier deadline; the earliest applies.
        """
        ...


class ExecutorHost(Protocol):
    """A node's fork server, which imports the app once and forks every pool's worker processes."""

    def start(self, on_progress: Callable[[float, str], None] | None = None) -> tuple[JobSpec, ...]:
        """Start the fork server and wait until it has imported the app.

        During a long import, `on_progress` gets the seconds so far and the last line that the app has printed.

        Raises:
            AppImportFailed: The app can't be imported; the message carries its traceback's last lines.
        """
        ...

    def executor(self, pool: str, slots: int) -> Executor:
        """Create an executor for one pool without starting it."""
        ...

    def stop(self) -> None:
        """Stop the fork server and all remaining processes. Idempotent."""
        ...
