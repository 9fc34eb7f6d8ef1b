"""Reports on the jobs that a test has run."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.records import ErrorRecord

RunOutcome = Literal["completed", "retried", "failed", "snoozed", "asleep", "cancelled", "not known"]

SHOWN_MAX: Final = 20
"""The maximum number of jobs that a message lists."""
VALUE_MAX: Final = 60
"""The maximum characters of one argument in a message."""


@dataclass(frozen=True, slots=True)
class Run:
    """The record of one execution of a job.

    Attributes:
        id: The job's id.
        name: The job's registered name.
        queue: The queue's name.
        arguments: The job's arguments by name.
        attempt: The attempt number, starting at 1.
        step: `"handle"`, or `"failed"` for a run of the job's `failed()` hook.
        outcome: `"completed"`, `"retried"`, `"failed"`, `"snoozed"`, `"asleep"`, `"cancelled"`, or `"not known"` if no
            job of this name is defined.
        delay_s: Seconds until a retried, snoozed or sleeping job is due again.
        error: The exception's type, message and traceback as stored strings, or None.
        exception: The exception itself, or None.
        progress: The fraction and message of each `progress` call.
        step_errors: The name and exception of each step's attempt that failed and was to be retried.
        retrying_steps: The steps that were still to be retried when the job went to sleep.
    """

    id: str
    name: str
    queue: str
    arguments: dict[str, Any]
    attempt: int
    step: Literal["handle", "failed"]
    outcome: RunOutcome
    delay_s: float = 0.0
    error: ErrorRecord | None = None
    exception: BaseException | None = None
    progress: tuple[dict[str, Any], ...] = ()
    step_errors: tuple[tuple[str, Exception], ...] = ()
    retrying_steps: frozenset[str] = frozenset()

    def __str__(self) -> str:
        """Return a one-line summary."""
        what = call_text(self.name, self.arguments) + (".failed()" if self.step == "failed" else "")
        after = f" for {self.delay_s:g} s" if self.outcome in {"retried", "snoozed"} else ""
        error = "" if self.error is None else f": {self.error.kind}: {self.error.message}"
        steps = "".join(
            f"; step {name!r} raised {type(raised).__name__}: {raised}"
            for name, raised in dict(self.step_errors).items()
        )
        return f"{what} attempt {self.attempt} {self.outcome}{after}{error}{steps}"


@dataclass(frozen=True, slots=True)
class Report:
    """The runs of a `drain` or an `inline` block.

    Attributes:
        runs: All runs in order, including those of `failed()` hooks.
    """

    runs: list[Run] = field(default_factory=list[Run])

    @property
    def completed(self) -> list[Run]:
        """Runs that completed their job."""
        return self._of("completed")

    @property
    def retried(self) -> list[Run]:
        """Attempts that failed and were scheduled for a retry."""
        return self._of("retried")

    @property
    def failed(self) -> list[Run]:
        """Attempts that failed their job permanently."""
        return self._of("failed")

    @property
    def snoozed(self) -> list[Run]:
        """Runs that raised Snooze."""
        return self._of("snoozed")

    @property
    def asleep(self) -> list[Run]:
        """Runs that ended in a durable sleep, or in a wait for an event or another job."""
        return self._of("asleep")

    @property
    def failed_hooks(self) -> list[Run]:
        """Runs of `failed()` hooks."""
        return [run for run in self.runs if run.step == "failed"]

    @property
    def errors(self) -> list[str]:
        """One line for each failure, as `assert_no_failures` counts them."""
        return [str(run) for run in self._failures()]

    def assert_no_failures(self) -> Report:
        """Assert that no attempt or `failed()` hook has failed, even if a retry succeeded later.

        A step with attempts of its own counts while its job sleeps until the next one. `Snooze` does not count.

        Returns:
            This report.

        Raises:
            AssertionError: A run failed. The message lists the failures, and the first exception is the cause.
        """
        if bad := self._failures():
            raised = (run.exception if run.error is not None else run.step_errors[-1][1] for run in bad)
            cause = next((error for error in raised if error is not None), None)
            raise AssertionError(f"jobs failed:\n{listing(bad)}") from cause
        return self

    def _failures(self) -> list[Run]:
        retrying = {run.id: run.retrying_steps for run in self.runs}  # after each job's last run
        return [
            run
            for run in self.runs
            if (run.error is not None and run.outcome != "snoozed")
            or any(name in retrying[run.id] for name, _ in run.step_errors)
        ]

    def _of(self, outcome: RunOutcome) -> list[Run]:
        return [run for run in self.runs if run.step == "handle" and run.outcome == outcome]

    def __str__(self) -> str:
        """Return the runs, one per line."""
        return listing(self.runs) if self.runs else "no job ran"


def call_text(name: str, arguments: Mapping[str, Any]) -> str:
    """Format a job as a call, with long values truncated."""
    parts = [f"{key}={_short(value)}" for key, value in arguments.items()]
    return f"{name}({', '.join(parts)})"


def listing(items: list[Any]) -> str:
    """Format up to SHOWN_MAX items as numbered lines."""
    lines = [f"  {number}. {item}" for number, item in enumerate(items[:SHOWN_MAX], 1)]
    if len(items) > SHOWN_MAX:
        lines.append(f"  ... and {len(items) - SHOWN_MAX:,} more")
    return "\n".join(lines)


def _short(value: object) -> str:
    text = repr(value)
    return text if len(text) <= VALUE_MAX else text[: VALUE_MAX - 3] + "..."
