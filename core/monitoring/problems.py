"""A problem of a cluster, as every tool reports it, and the alert that tells a program of it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, get_args

from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

Status = Literal["healthy", "warning", "critical"]
Kind = Literal[
    "unavailable",
    "leader",
    "stalled",
    "failing",
    "failed",
    "cron_failed",
    "cron_skipped",
    "unready",
    "ejected",
    # Jobs that wait for an operator
    "unserved",
    "drained",
    "no_slots",
    "unknown",
    "hours",
    "paused",
    "stopped",
    "limit",
    "step",
    # The store's warnings
    "snapshot",
    "pruning",
    "connections",
    "memory",
    "refused",
    "held_key",
    "durability",
    # Thresholds that a program has chosen
    "backlog",
    "processing",
    "waiting",
]


@dataclass(frozen=True, slots=True)
class Problem:
    """Something that needs a person's attention.

    Attributes:
        kind: One of those in the manual's list of problems, such as "stalled" or "failing".
        status: The health that it causes at least. What an operator has chosen, such as a pause, is "healthy".
        text: A headline, and after a colon the cause or the remedy.
        queues: The queues that it concerns. Empty if it concerns all.
        name: The job name that it concerns, or empty.
        about: The node, key or workflow that it concerns, or empty.
        count: The number of jobs, the seconds of a wait, or the store's measured value.
        threshold: The count from which it is reported.
        since_ms: When it began, if that is known.
        deploy: The version of the app that was deployed in the hours before it began, or empty.
        is_held: The retries of its job name are held.
        detail: An error's message, which may hold secrets, and so is not in `text`.
    """

    kind: Kind
    status: Status
    text: str
    queues: tuple[str, ...] = ()
    name: str = ""
    about: str = ""
    count: int = 0
    threshold: int = 0
    since_ms: int | None = None
    deploy: str = ""
    is_held: bool = False
    detail: str = field(default="", repr=False)

    @property
    def queue(self) -> str:
        """The first of its queues, or empty."""
        return self.queues[0] if self.queues else ""

    @property
    def message(self) -> str:
        """The text with the deploy, on one line."""
        return printable(f"{self.text}; it began after deploy {self.deploy}" if self.deploy else self.text)

    def concerns(self, queues: Collection[str] | None) -> bool:
        """Return whether it concerns one of these queues. None stands for all."""
        return queues is None or not self.queues or any(queue in queues for queue in self.queues)

    def as_alert(self) -> Alert:
        """Return the alert of its beginning."""
        return Alert(self.kind, self.count, self.threshold, self.status, self.message, self.queue, self.name)


@dataclass(frozen=True, slots=True)
class Alert:
    """A problem, as an `on_alert` hook or a `HealthChecker` reports it.

    Attributes:
        kind: One of those in the manual's list of problems, such as "stalled", "failing" or "unavailable".
        count: The number of jobs, the seconds of the stall or the longest wait, or the store's measured value.
        threshold: The exceeded threshold.
        status: "warning" or "critical".
        text: The problem, with its cause or remedy.
        queue: The queue that it concerns, or empty.
        name: The job name that it concerns, or empty.
        resolved: True if the problem has ended. The other fields are then those of its beginning.
    """

    kind: Kind
    count: int
    threshold: int
    status: Status
    text: str = field(default="", compare=False)
    queue: str = field(default="", compare=False)
    name: str = field(default="", compare=False)
    resolved: bool = False

    @property
    def message(self) -> str:
        """A sentence for people: `text`, after "Resolved: " if the problem has ended."""
        return f"Resolved: {self.text}" if self.resolved else self.text


def health_of(problems: Iterable[Problem]) -> Status:
    """Return the status of the worst problem."""
    found: list[Status] = ["healthy", *(one.status for one in problems)]
    return max(found, key=get_args(Status).index)
