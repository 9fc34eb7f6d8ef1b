"""The contract of a job store: what operators read and order."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

from callboard.core.notes.queues import QueueStore

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.records import (
        CancelResult,
        FenceView,
        JobRecord,
        JobState,
        QueueCounts,
        Retried,
        SessionView,
        Shelves,
        Token,
    )


Told = Callable[[int], None]
"""Called after each slice of a long order, with how many jobs it dealt with."""


class OperatorStore(QueueStore, Protocol):
    """What operators read and order.

    Each is one transaction, but for those "in slices": they may concern millions of jobs, so all others get their turn
    in between. Jobs that come meanwhile are left alone.
    """

    def counts(self, queues: Sequence[str] | None = None) -> tuple[QueueCounts, ...]:
        """Jobs by queue and state; None: every queue that is known."""
        ...

    def fence(self) -> FenceView:
        """The epoch that counts, and whose it is; epoch 0 before the first term."""
        ...

    def sessions(self) -> tuple[SessionView, ...]:
        """Live sessions."""
        ...

    def shelves(self) -> Shelves:
        """Jobs that wait for a node that knows them, and what each live session's node knows."""
        ...

    def job(self, job_id: str) -> JobRecord | None:
        """One job, or None."""
        ...

    def records(self, job_ids: Sequence[str]) -> tuple[JobRecord, ...]:
        """These jobs, 1,000 at most, in any order; those that are unknown are left out."""
        ...

    def job_states(self, job_ids: Sequence[str]) -> Mapping[str, JobState]:
        """The states of these jobs, 1,000 at most; those that are gone are left out."""
        ...

    def jobs(
        self, state: JobState, queue: str | None, limit: int, before_id: str | None = None
    ) -> tuple[JobRecord, ...]:
        """Jobs of one state, newest first, at most limit (1 to 1,000); before_id pages on."""
        ...

    def retry_failed(self, job_id: str, token: Token | None) -> None:
        """Compare-and-set on the failed row's last token (None: whatever it is): ready again, counts from zero.

        It does not expire any more. A unique key that is held until the job is done is taken again; others are not.

        Raises:
            NotFound: Raised when no failed job has that id.
            Conflict: Raised when the token is another, or the key that it takes again is another job's.
        """
        ...

    def retry_these(self, jobs: Mapping[str, Token | None]) -> Retried:
        """As `retry_failed`, for many in one act: ids, each with its token. What it would refuse is left as it is."""
        ...

    def retry_all_failed(
        self, queue: str | None = None, *, until_ms: int | None = None, told: Told | None = None
    ) -> Retried:
        """As `retry_failed`, for all jobs that failed until then (None: now), of the queue if given; in slices."""
        ...

    def forget_failed(
        self, job_ids: Sequence[str] | None, queue: str | None = None, *, until_ms: int | None = None,
        told: Told | None = None,
    ) -> int:
        """Take failed jobs off the list; ids and keys are free. How many. In slices.

        Args:
            job_ids: None: all that failed until `until_ms` (None: now).
            queue: only jobs of this one.
            until_ms: by the store's clock.
            told: see `Told`.
        """
        ...

    def prune_finished(self, *, until_ms: int | None = None, told: Told | None = None) -> int:
        """Remove completed and cancelled jobs that ended until then (None: now), however young. How many. In slices.

        Their results go, too; their ids stay known as those of jobs that the leader prunes.
        """
        ...

    def cancel(self, job_id: str) -> CancelResult:
        """Cancel a job that waits; ask the node of one that runs. Raises NotFound."""
        ...

    def purge(self, queue: str, told: Told | None = None, *, tenant: str | None = None) -> int:
        """Forget the queue's delayed, ready and assigned jobs; running ones are left alone. How many. In slices.

        With a tenant, only those that were pushed for it.
        """
        ...

    def set_draining(self, node: str, *, draining: bool) -> None:
        """Order that a node gets nothing new, by its name: write or drop the note `core.notes.slots.draining_put`.

        It is no mere note, for the act waits for an assign to that node, and rings nodes and leader.
        """
        ...
