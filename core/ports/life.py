"""The contract of a job store: start marks, and results."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import Held, JobRecord, SessionId


class LifeStore(Protocol):
    """What a node tells of the runs under way, and what is made of it."""

    def mark_started(
        self, session: SessionId, jobs: Sequence[Held], meanwhile: Callable[[], None] | None = None
    ) -> tuple[Held, ...]:
        """Note that these runs have begun, each once: the first instant stays.

        Returns those that were refused: their token is not the job's any more, it does not run, or not in this session,
        or the session has ended. A careful job starts only after it was marked. Never raises SessionEnded, and is no
        sign of life.

        `meanwhile` is called once the marks are on their way to a server, which gets them even if this process is
        killed then. A store without a server does not call it. It must not raise.
        """
        ...

    def await_end(self, job_id: str) -> JobRecord | None:
        """The job now, or None. While it has not ended, its end rings the topic `job-<id>` from now on.

        It ends as completed, failed, cancelled or forgotten; listen first, then call this.
        """
        ...

    def adopt(self, cluster_id: str, backend: str) -> None:
        """Take this cluster and backend at the next begin_term, whatever its number; the epoch grows as ever.

        The old cluster's claims are refused from now on; its epoch goes on until that term begins. Also for the store's
        own cluster and backend, whose terms may then start from 1 again.
        """
        ...
