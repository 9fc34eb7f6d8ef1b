"""A replay that ends where the job's last run ended: it begins no step, and passes no wait that was open then."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from callboard.backends.durable.job_steps import JobSteps
from callboard.backends.durable.job_waits import JobWaits
from callboard.backends.durable.run_state import Sleeping
from callboard.backends.durable.waits import Checkpoint
from callboard.backends.executors.engine_port import run_parts
from callboard.backends.system import boot_ns
from callboard.core.durable.primitives import PRIMITIVES
from callboard.core.durable.steps import WaitKind
from callboard.core.durable.stored_calls import Call, stored_calls

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Sequence

    from callboard.backends.durable.run_state import DurableCall, RunState
    from callboard.backends.durable.waits import Rank, Wait
    from callboard.core.context import JobContext
    from callboard.core.durable.events import Awaited
    from callboard.core.durable.steps import Primitive

_SENT_FROM_OUTSIDE: Final[dict[WaitKind, Primitive]] = {WaitKind.EVENT: "event", WaitKind.MESSAGE: "take"}


def events_and_takes(awaited: Iterable[Awaited]) -> list[Call]:
    """Return the calls among these wake-up conditions that wait for an event or a message."""
    return list(
        {Call(_SENT_FROM_OUTSIDE[one.what], one.name): None for one in awaited if one.what in _SENT_FROM_OUTSIDE}
    )


class _PastWaits(JobWaits):
    """Waits that are over only if they were at `until_ms`. The store's clock has to stand at that time."""

    def __init__(self, state: RunState, until_ms: int) -> None:
        super().__init__(state)
        self._until_ms = until_ms
        self._stored = frozenset(state.history.names(""))
        self.held: Sequence[Wait] = ()

    def rank(self, wait: Wait) -> Rank | None:
        rank = super().rank(wait)
        if wait.has_failed or PRIMITIVES[wait.primitive].wording == "never sleeps":
            return rank
        if isinstance(wait, Checkpoint):
            return rank if wait.has_outcome else None
        is_stored = wait.history.waits(wait.primitive).key(wait.name) in self._stored
        return rank if rank and rank[0] <= self._until_ms and is_stored else None

    def announce(self, waits: Sequence[Wait], more: Sequence[Awaited] = ()) -> None:
        """Register no wake-up, and only record the waits."""
        del more
        self.held = waits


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
        self._stored = stored_calls(self.history)
        self._pending = set(self.history.last_calls)

    def unreached(self, asleep_in: Sequence[Call]) -> list[Call]:
        """Return the calls of earlier runs that this one has not made. The open choices of a race are not stored."""
        stored = list(self._stored)
        if not (self._is_asleep or self._pending):  # it has ended before any later compensation or caught error
            while stored and stored[-1].name not in self.history.last_calls and not self.history.knows(stored[-1].name):
                stored.pop()
        return [call for call in dict.fromkeys([*stored, *asleep_in]) if call not in self.reached_calls]

    @property
    def begins(self) -> list[Call]:
        """The calls at which the replay has ended, unless an earlier run has stored them."""
        stored = set(self._stored)
        return [call for wait in self._past.held if (call := Call(wait.primitive, wait.name)) not in stored]

    def open_waits(self, *, only_endless: bool = False) -> list[Call]:
        """Return the events and takes at which it has ended with nothing there; or only new ones without a deadline."""
        begins = set(self.begins)
        waits = [wait for wait in self._past.held if wait.rank(self._past.seen) is None]
        if only_endless:
            waits = [wait for wait in waits if wait.begun.until_ms is None and (wait.primitive, wait.name) in begins]
        return events_and_takes(one for wait in waits for one in wait.awaited())

    @contextmanager
    def _calling(self, primitive: Primitive, name: str, threads: int = 0) -> Generator[DurableCall]:
        with super()._calling(primitive, name, threads) as call:
            try:
                yield call
            finally:
                self._pending.discard(name)
            if not self._pending and not self._is_asleep:
                self.sleeping = Sleeping("its history ends here", 0.0, boot_ns())
                raise self.sleeping.leave()
