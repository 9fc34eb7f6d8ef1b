"""A replay that ends where the job's last run ended: it begins no step, and passes no wait that was open then."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from callboard.backends.durable.job_steps import JobSteps
from callboard.backends.durable.job_waits import JobWaits
from callboard.backends.durable.run_state import Sleeping
from callboard.backends.durable.waits import Checkpoint
from callboard.backends.executors.engine_port import run_parts
from callboard.backends.system import boot_ns
from callboard.core.durable.primitives import PRIMITIVES

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

    from callboard.backends.durable.run_state import DurableCall, RunState
    from callboard.backends.durable.waits import Rank, Wait
    from callboard.core.context import JobContext
    from callboard.core.durable.events import Awaited


class _PastWaits(JobWaits):
    """Waits that are over only if they were at `until_ms`. The store's clock has to stand at that time."""

    def __init__(self, state: RunState, until_ms: int) -> None:
        super().__init__(state)
        self._until_ms = until_ms
        self._stored = frozenset(state.history.names(""))
        self.held_at = ""

    def rank(self, wait: Wait) -> Rank | None:
        rank = super().rank(wait)
        if wait.has_failed or PRIMITIVES[wait.primitive].wording == "never sleeps":
            return rank
        if isinstance(wait, Checkpoint):
            return rank if wait.has_outcome else None
        is_stored = wait.history.waits(wait.primitive).key(wait.name) in self._stored
        return rank if rank and rank[0] <= self._until_ms and is_stored else None

    def announce(self, waits: Sequence[Wait], more: Sequence[Awaited] = ()) -> None:
        """Register no wake-up, and only record the name."""
        del more
        self.held_at = waits[0].name


class DryRun(JobSteps):
    """The steps of such a replay. Its store must discard all writes."""

    runs_steps = False

    def __init__(self, context: JobContext, until_ms: int, *, is_asleep: bool) -> None:
        """Become the steps of this run, and read its history. Raises CodecError and store errors.

        Args:
            context: The run's context.
            until_ms: The time at which the job's last run ended.
            is_asleep: That run ended in a wait. Otherwise the replay ends after its last stored outcome.
        """
        super().__init__(context)
        run_parts(context).steps = self
        self.history.read()
        self._waits = self._past = _PastWaits(self, until_ms)
        self._is_asleep = is_asleep
        self._pending = set(self.history.last_calls)

    @property
    def held_at(self) -> str:
        """The step or wait at which the replay has ended, or an empty string."""
        return self._past.held_at

    @property
    def unreached(self) -> list[str]:
        """The last calls of earlier runs that this one has not made."""
        return [name for name in self.history.last_calls if not self.has_reached(name)]

    @contextmanager
    def _calling(self, name: str, threads: int = 0) -> Generator[DurableCall]:
        with super()._calling(name, threads) as call:
            try:
                yield call
            finally:
                self._pending.discard(name)
            if not self._pending and not self._is_asleep:
                self.sleeping = Sleeping("its history ends here", 0.0, boot_ns())
                raise self.sleeping.leave()
