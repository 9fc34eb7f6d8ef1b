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

    def __str__(self) -> str:
        """Return a one-line summary."""
        what = call_text(self.name, self.arguments) + (".failed()" if self.step == "failed" else "")
        after = f" for {self.delay_s:g} s" if self.outcome in {"retried", "snoozed"} else ""
        error = "" if self.error is None else f": {self.error.kind}: {self.error.message}"
        return f"{what} attempt {self.attempt} {self.outcome}{after}{error}"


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
        """One line for each attempt or `failed()` hook that raised. `Snooze` does not count."""
        return [str(run) for run in self.runs if run.error is not None and run.outcome != "snoozed"]

    def assert_no_failures(self) -> Report:
        """Assert that no attempt or `failed()` hook has failed, even if a retry succeeded later.

        Returns:
            This report.

        Raises:
            AssertionError: A run failed. The message lists the failures, and the first exception is the cause.
        """
        bad = [run for run in self.runs if run.error is not None and run.outcome != "snoozed"]
        if bad:
            cause = next((run.exception for run in bad if run.exception is not None), None)
            raise AssertionError(f"jobs failed:\n{listing(bad)}") from cause
        return self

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
