"""The contract of a job store: start marks, and results."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import Held, JobRecord, SessionId


class LifeStore(Protocol):
    """Store operations for recording starts, awaiting results and adopting a cluster."""

    def mark_started(
        self, session: SessionId, jobs: Sequence[Held], meanwhile: Callable[[], None] | None = None
    ) -> tuple[Held, ...]:
        """Record that these executions have started. A repeated call keeps the first start time.

        Return the refused jobs: their token is stale, they are not running in this session, or the session has ended. A
        `careful` job starts only after it is marked. This never raises SessionEnded and does not count as a heartbeat.

        `meanwhile` is called once the marks are on their way to a server, which gets them even if this process is
        killed then. A store without a server does not call it. It must not raise.
        """
        ...

    def await_end(self, job_id: str) -> JobRecord | None:
        """Return the job or None. If it has not ended, arrange for its end to notify the topic `job-<id>`.

        It ends as completed, failed, cancelled or forgotten; listen first, then call this.
        """
        ...

    def adopt(self, cluster_id: str, backend: str) -> None:
        """Accept this cluster and backend at the next `begin_term`, whatever its number. The epoch still increases.

        The old cluster's claims are refused from now on, but its epoch lasts until the new term begins. This also works
        for the store's current cluster and backend, whose terms may then restart from 1.
        """
        ...
