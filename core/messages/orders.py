"""Operators' orders, and what nodes are told of them: tags 82 to 86, 105, 110 to 123. See docs/internals/orders.md."""

from __future__ import annotations

from typing import Final

from callboard.core.messages.base import Message, message
from callboard.core.records import Token


@message(82)
class Scale(Message, frozen=True):
    """Set a queue's slots: on one node, or on every node (None). Durable. Answered with Done.

    Attributes:
        slots: None lifts the order, or all orders for the queue: nodes have the slots of their own settings again.
    """

    queue: str
    slots: int | None
    node: str | None = None


@message(83)
class SetPaused(Message, frozen=True):
    """Pause or resume a queue. Durable. Answered with Done."""

    queue: str
    paused: bool


@message(84)
class CancelJob(Message, frozen=True):
    """Cancel a job that waits or runs; answered with Done, whose count is a CancelResult."""

    job_id: str


@message(85)
class PurgeQueue(Message, frozen=True):
    """Forget what waits in a queue; answered with Done: how many."""

    queue: str


@message(122)
class PurgeTenant(Message, frozen=True):
    """Forget what waits in a queue for one tenant; answered with Done: how many.

    It is no field of PurgeQueue: a node that passed over that field would forget all of the queue.
    """

    queue: str
    tenant: str


@message(86)
class DrainNode(Message, frozen=True):
    """Give a node nothing new (or again). Durable by node name. Answered with Done."""

    node: str
    draining: bool = True


@message(110)
class SetLimits(Message, frozen=True):
    """Bound how many jobs may wait in a queue, and set its aging; None: no limit of its own. Answered with Done."""

    queue: str
    max_depth: int | None = None
    aging_s: float | None = None


@message(111)
class RetryFailed(Message, frozen=True):
    """Make a failed job ready again, if `token` is its last one still (None: in any case). Answered with Done."""

    job_id: str
    token: Token | None = None


@message(112)
class ForgetFailed(Message, frozen=True):
    """Take these jobs off the failed list (None: all, of the queue if given); answered with Done: how many.

    Attributes:
        until_ms: of all, those that failed until then by the store's clock; None: until now.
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
    """Let the store obey another cluster backend from now on. Answered with Done."""

    cluster_id: str
    backend: str


@message(115)
class OrderGiven(Message, frozen=True):
    """A client to a node: this order has been carried out; log it, and have all nodes look at once.

    Attributes:
        order: the message, encoded.
        by: who gave it.
        count: of its answer.
    """

    order: bytes
    by: str
    count: int = 0


@message(116)
class RetryAllFailed(Message, frozen=True):
    """Make all failed jobs ready again, of the queue if given; answered with Done: how many.

    Attributes:
        until_ms: those that failed until then by the store's clock; None: until now.
    """

    queue: str | None = None
    until_ms: int | None = None


@message(117)
class PruneFinished(Message, frozen=True):
    """Remove all completed and cancelled jobs, with their results; answered with Done: how many.

    Attributes:
        until_ms: those that ended until then by the store's clock; None: until now.
    """

    until_ms: int | None = None


@message(118)
class RunSchedule(Message, frozen=True):
    """Push a cron entry's job now; the entry's ticks stay as they are. Answered with Done.

    Attributes:
        job_id: the new job's: the order can be given twice.
    """

    name: str
    job_id: str


@message(105)
class SetKeyLimit(Message, frozen=True):
    """Set how many jobs of a key run at once, and begin in a time; with neither, the key has no numbers any more.

    Attributes:
        key: with a `*` at its end a family of keys.
        running: at once.
        rate: jobs that begin within `per_s`.
    """

    key: str
    running: int | None = None
    rate: int | None = None
    per_s: float = 1.0


@message(123)
class StopKey(Message, frozen=True):
    """Have no job of a key started, in any queue, or end that (stopped=False). Its numbers stay. Answered with Done.

    Attributes:
        key: with a `*` at its end a family of keys.
        until_ms: when it starts again by itself, by the store's clock; None: when somebody says so.
        reason: for those who see it stopped.
        by: who stops it; `Client.order` fills that in.
        replace: also replace a stop of this name that ends later. Otherwise that one stays, and the count is 0.
    """

    key: str
    stopped: bool = True
    until_ms: int | None = None
    reason: str = ""
    by: str = ""
    replace: bool = False


@message(119)
class PauseSchedule(Message, frozen=True):
    """Let a cron entry rest, or go on (paused=False); what comes due meanwhile never fires. Answered with Done."""

    name: str
    paused: bool = True


@message(120)
class RetryJobs(Message, frozen=True):
    """Make these failed jobs ready again, in one act; answered with Done: how many.

    Attributes:
        job_ids: those that are not on the failed list any more are left alone.
        tokens: of each job its last one, or None: in any case. None at all: that is so for all.
    """

    job_ids: tuple[str, ...]
    tokens: tuple[Token | None, ...] = ()


@message(121)
class SetHours(Message, frozen=True):
    """Give out a queue's jobs only within opening hours, such as `22:00-06:00`; None lifts them. Answered with Done."""

    queue: str
    open: str | None = None
    zone: str = "UTC"


ORDERS: Final = (Scale, SetPaused, CancelJob, PurgeQueue, DrainNode, SetLimits, RetryFailed, ForgetFailed,
                 RemoveSchedule, AdoptCluster, RetryAllFailed, PruneFinished, RunSchedule, PauseSchedule, SetKeyLimit,
                 RetryJobs, SetHours, PurgeTenant, StopKey)
LONG_ORDERS: Final = (PurgeQueue, PurgeTenant, ForgetFailed, RetryAllFailed, PruneFinished, RetryJobs)
"""They may concern many jobs, up to millions."""
