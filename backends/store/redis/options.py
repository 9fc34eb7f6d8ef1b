"""Settings of a Redis store."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

from callboard.core.storage.placement import AGING_STRICT_S
from callboard.core.storage.retention import REDIS_RETENTION, Retention

if TYPE_CHECKING:
    from collections.abc import Callable

RETENTION = REDIS_RETENTION


@dataclass(frozen=True, slots=True)
class RedisStoreOptions:
    """Settings of a Redis store. All processes that share a store should use the same.

    Attributes:
        connect_s: The connect timeout.
        answer_s: An operation's reply timeout, after which StoreUnavailable is raised.
        beat_s: The reply timeout of a heartbeat, which has its own connection unless the pool is small.
        connections_max: The most connections for operations. Heartbeats and notifications use two more.
        retention: Limits on finished jobs. Ids are retained for at least `ids_age_s` after a job ends, which is longer
            than a push is retried.
        full_share: The fraction of `maxmemory` above which pruning drops finished jobs' arguments, oldest first.
        queue_max_jobs: The most jobs of one queue that may wait or run. A push beyond it raises QueueFull.
        aging_s: Seconds of waiting that equal one step of priority, unless a queue sets its own.
        goes_on: Keep using the store after raising StoreReset. This suits producers; a node holds jobs and must stop.
        on_loss: What is refused if the server would lose jobs: the "start" for a node, whose stored jobs go on if that
            changes later; "pushes" for a program, which can still read; or "nothing" for a job that is running.
        clock_ms: A replacement for the server's clock, for tests only.
    """

    connect_s: float = 3.0
    answer_s: float = 10.0
    beat_s: float = 3.0
    connections_max: int = 8
    retention: Retention = field(default=RETENTION)
    full_share: float = 0.75
    queue_max_jobs: int = 10_000_000
    aging_s: float = AGING_STRICT_S
    goes_on: bool = False
    on_loss: Literal["start", "pushes", "nothing"] = "start"
    clock_ms: Callable[[], int] | None = None
