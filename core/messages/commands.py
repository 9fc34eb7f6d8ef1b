"""Admin commands and their announcement: tags 82 to 86, 105, 110 to 123, 140 to 142. See docs/internals/cluster.md."""

from __future__ import annotations

from typing import Final, NamedTuple

from callboard.core.messages.base import Message, message
from callboard.core.records import Token
from callboard.core.storage.retention import RetentionRule


@message(82)
class Scale(Message, frozen=True):
    """Set a queue's concurrency. The setting is stored. Answered with Done.

    Attributes:
        queue: The queue's name.
        slots: The number of concurrent jobs per node. None removes the override (without `node`, all of the queue's
            overrides), and nodes use their own settings again.
        node: A node's name, or None (the default) for every node.
    """

    queue: str
    slots: int | None
    node: str | None = None


@message(83)
class SetPaused(Message, frozen=True):
    """Pause or resume a queue. Durable. Answered with Done."""

    queue: str
    paused: bool


@message(142)
class PauseName(Message, frozen=True):
    """Pause the jobs of one name in all queues. Durable. Answered with Done.

    Attributes:
        name: The jobs' name. Without a version, it covers all.
        paused: False resumes them, and releases their retries if a circuit breaker holds those.
    """

    name: str
    paused: bool = True


@message(84)
class CancelJob(Message, frozen=True):
    """Cancel a job that waits or runs; answered with Done, whose count is a CancelResult."""

    job_id: str


@message(141)
class RescheduleJob(Message, frozen=True):
    """Give a waiting job a new due time. Answered with Done, whose count is that time in milliseconds since 1970.

    Attributes:
        job_id: The job's id.
        delay_s: Seconds from now. Defaults to 0, which is at once.
        eta_ms: An instant by the store's clock, instead of `delay_s`.
    """

    job_id: str
    delay_s: float = 0.0
    eta_ms: int | None = None


@message(85)
class PurgeQueue(Message, frozen=True):
    """Delete a queue's waiting jobs. Answered with Done, which counts them.

    Attributes:
        queue: The queue's name.
        until_ms: Only jobs that were pushed up to this time by the store's clock. Defaults to now.
    """

    queue: str
    until_ms: int | None = None


@message(122)
class PurgeTenant(Message, frozen=True):
    """Delete one tenant's waiting jobs from a queue. Answered with Done, which counts them.

    This is not a field of PurgeQueue, because a node that ignored the field would purge the whole queue.
    `until_ms` is as there.
    """

    queue: str
    tenant: str
    until_ms: int | None = None


@message(86)
class DrainNode(Message, frozen=True):
    """Stop assigning jobs to a node, or resume with `draining=False`. Stored by node name. Answered with Done."""

    node: str
    draining: bool = True


@message(110)
class SetLimits(Message, frozen=True):
    """Set a queue's maximum depth and priority aging. Answered with Done.

    Attributes:
        queue: The queue's name.
        max_depth: The maximum number of waiting jobs. None (the default) uses the store's default.
        aging_s: The wait in seconds that raises a job's priority by one. None (the default) uses the store's default.
    """

    queue: str
    max_depth: int | None = None
    aging_s: float | None = None


@message(111)
class RetryFailed(Message, frozen=True):
    """Make a failed job ready again, if `token` is still its last token or is None. Answered with Done."""

    job_id: str
    token: Token | None = None


@message(112)
class ForgetFailed(Message, frozen=True):
    """Delete failed jobs. Answered with Done, which counts them.

    Attributes:
        job_ids: The jobs, or None (the default) for all.
        queue: Restricts the command to this queue.
        until_ms: Without `job_ids`, only jobs that failed up to this time by the store's clock. Defaults to now.
    """

    job_ids: tuple[str, ...] | None = None
    queue: str | None = None
    until_ms: int | None = None


@message(113)
class RemoveSchedule(Message, frozen=True):
    """Remove a cron entry; answered with Done, whose count is 0 where there was none."""

    name: str


@message(114)
class AdoptCluster(Message, frozen=True):
    """Make the store accept leaders from another cluster backend. Answered with Done."""

    cluster_id: str
    backend: str


@message(115)
class OrderGiven(Message, frozen=True):
    """Client to node: log a command that was executed, and make all nodes check the store at once.

    Attributes:
        order: The encoded command.
        by: The user who issued it.
        count: The count in its reply.
    """

    order: bytes
    by: str
    count: int = 0


@message(116)
class RetryAllFailed(Message, frozen=True):
    """Make all failed jobs ready again. Answered with Done, which counts them.

    Attributes:
        queue: Restricts the command to this queue.
        until_ms: Only jobs that failed up to this time by the store's clock. Defaults to now.
    """

    queue: str | None = None
    until_ms: int | None = None


@message(117)
class PruneFinished(Message, frozen=True):
    """Delete all completed and cancelled jobs and their results. Answered with Done, which counts them.

    Attributes:
        until_ms: Only jobs that ended up to this time by the store's clock. Defaults to now.
    """

    until_ms: int | None = None


@message(118)
class RunSchedule(Message, frozen=True):
    """Push a cron entry's job now; the entry's ticks stay as they are. Answered with Done.

    Attributes:
        name: The entry's name.
        job_id: The new job's id, which makes the command safe to repeat.
    """

    name: str
    job_id: str


@message(105)
class SetKeyLimit(Message, frozen=True):
    """Set a key's concurrency limit and rate limit. With neither, only a `Limit` that code declares remains.

    Attributes:
        key: A key, or a key prefix ending in `*`.
        running: The maximum number of concurrent jobs.
        rate: The maximum number of starts within `per_s`.
        per_s: The rate limit's period in seconds. Defaults to 1.
    """

    key: str
    running: int | None = None
    rate: int | None = None
    per_s: float = 1.0


@message(123)
class StopKey(Message, frozen=True):
    """Stop starting a key's jobs in all queues, or resume. Its limits are unchanged. Answered with Done.

    Attributes:
        key: A key, or a key prefix ending in `*`.
        stopped: False lifts the stop.
        until_ms: The time at which the stop expires, by the store's clock. By default it lasts until lifted.
        reason: A text shown with the stop.
        by: The user who stops the key. `Client.order` fills it in.
        replace: Also replace a stop on this name that ends later. Otherwise that one stays, and the count is 0.
    """

    key: str
    stopped: bool = True
    until_ms: int | None = None
    reason: str = ""
    by: str = ""
    replace: bool = False


@message(119)
class PauseSchedule(Message, frozen=True):
    """Pause a cron entry, or resume it with `paused=False`. Ticks in between never fire. Answered with Done."""

    name: str
    paused: bool = True


@message(120)
class RetryJobs(Message, frozen=True):
    """Make these failed jobs ready again in one operation. Answered with Done, which counts them.

    Attributes:
        job_ids: The jobs. Those that are no longer failed are skipped.
        tokens: For each job, its expected last token, or None to retry it regardless. If empty, no token is checked.
    """

    job_ids: tuple[str, ...]
    tokens: tuple[Token | None, ...] = ()


@message(121)
class SetHours(Message, frozen=True):
    """Assign a queue's jobs only within opening hours, such as `22:00-06:00`; None lifts them. Answered with Done."""

    queue: str
    open: str | None = None
    zone: str = "UTC"


@message(140)
class SetRetention(Message, frozen=True):
    """Replace the retention of a queue, a serial key or, with neither, the store. Answered with Done.

    The other fields are those of `RetentionRule`. None inherits the store's value, or the default.
    """

    queue: str | None = None
    key: str | None = None
    completed_s: float | None = None
    completed_max: int | None = None
    completed_min_age_s: float | None = None
    failed_s: float | None = None
    failed_max: int | None = None
    ids_s: float | None = None
    state_s: float | None = None

    @property
    def rule(self) -> RetentionRule:
        """The values."""
        return RetentionRule._make(getattr(self, name) for name in RetentionRule._fields)


class CommandSpec(NamedTuple):
    """The rules for running, recording and showing a command.

    Attributes:
        text: Its line in the audit log. `{}` is its subject; `monitoring/changes.py` fills in the rest.
        off_text: That line if it lifts a setting or turns a switch off.
        switch: The boolean field of an on/off command.
        undo_labels: The buttons that turn that switch back on, and back off.
        category: Its list in the audit log. With one list, an autoscaler would evict the record of who paused a queue.
        weights: How likely it is to make jobs pile up, slow down, stall and fail.
        is_bulk: It may affect millions of jobs, and runs in slices.
        is_reconciled: Nodes must apply it at once.
    """

    text: str = ""
    off_text: str = ""
    switch: str = ""
    undo_labels: tuple[str, str] = ("Pause {} again…", "Resume {}…")
    category: str = "orders"
    weights: tuple[float, float, float, float] = (0.05, 0.05, 0.05, 0.05)
    is_bulk: bool = False
    is_reconciled: bool = False


_ADDS_JOBS: Final = (0.5, 0.2, 0.05, 0.4)
COMMAND_SPECS: Final[dict[type[Message], CommandSpec]] = {
    Scale: CommandSpec(
        "set {} to {value} on {node}",
        "lifted the slot override of {}{on_node}",
        category="slots",
        weights=(0.7, 0.3, 0.7, 0.3),
        is_reconciled=True,
    ),
    SetPaused: CommandSpec("paused {}", "resumed {}", "paused", weights=(1.0, 0.1, 1.0, 0.1), is_reconciled=True),
    PauseName: CommandSpec(
        "paused the jobs named {}", "resumed the jobs named {}", "paused", weights=(0.8, 0.1, 0.8, 0.1)
    ),
    CancelJob: CommandSpec("cancelled {jobs}{in_queue}", category="jobs", is_reconciled=True),
    RescheduleJob: CommandSpec("rescheduled {jobs}{in_queue}", category="jobs"),
    PurgeQueue: CommandSpec("forgot the {jobs} that waited{in_queue}", is_bulk=True),
    DrainNode: CommandSpec(
        "drained {}",
        "gave {} jobs again",
        "draining",
        ("Drain {} again…", "Give {} jobs again…"),
        weights=(0.6, 0.1, 0.6, 0.1),
        is_reconciled=True,
    ),
    SetLimits: CommandSpec("limited {} to {value}", "lifted the limits of {}", category="limits"),
    RetryFailed: CommandSpec("retried {jobs}{in_queue}", category="jobs"),
    ForgetFailed: CommandSpec("forgot {jobs} that had failed{in_queue}", category="jobs", is_bulk=True),
    RemoveSchedule: CommandSpec("removed the cron entry {}"),
    AdoptCluster: CommandSpec("switched the store to the cluster backend {backend}", weights=(0.3, 0.1, 0.5, 0.1)),
    RetryAllFailed: CommandSpec("retried {jobs}{in_queue}", weights=_ADDS_JOBS, is_bulk=True),
    PruneFinished: CommandSpec("removed {jobs} that had ended{in_queue}", is_bulk=True),
    RunSchedule: CommandSpec("ran the cron entry {}", category="jobs", weights=_ADDS_JOBS),
    PauseSchedule: CommandSpec("paused the cron entry {}", "resumed the cron entry {}", "paused"),
    SetKeyLimit: CommandSpec(
        "limited the key {} to {value}",
        "reset the limits of the key {}",
        category="limits",
        weights=(0.7, 0.6, 0.7, 0.6),
    ),
    RetryJobs: CommandSpec("retried {jobs}{in_queue}", category="jobs", weights=_ADDS_JOBS, is_bulk=True),
    SetHours: CommandSpec(
        "set the opening hours of {} to {value}", "lifted the opening hours of {}", weights=(0.6, 0.05, 0.8, 0.05)
    ),
    SetRetention: CommandSpec("set the retention{in_queue} to {value}", "reset the retention{in_queue}"),
    PurgeTenant: CommandSpec("forgot {jobs} of a tenant{in_queue}", is_bulk=True),
    StopKey: CommandSpec(
        "stopped the key {}",
        "started the key {} again",
        "stopped",
        ("Stop {} as before…", "Start {} again…"),
        weights=(0.8, 0.1, 0.8, 0.1),
    ),
}
ADMIN_COMMANDS: Final[tuple[type[Message], ...]] = tuple(COMMAND_SPECS)
LONG_COMMANDS: Final[tuple[type[Message], ...]] = tuple(kind for kind, spec in COMMAND_SPECS.items() if spec.is_bulk)
RECONCILED: Final = tuple(kind for kind, spec in COMMAND_SPECS.items() if spec.is_reconciled)
