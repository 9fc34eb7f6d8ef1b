"""The pushes, posts and sends that a job makes outside its steps, which a replay must not make again.

A record has what the call returned, under a digest of what it pushed and the name of the step or wait before it. A
replay uses each record once, so equal pushes are counted. Records are stored only when the job goes on to a step or
wait. A plain job stores none, and does not start the engine.
"""

from __future__ import annotations

import os
from collections import deque
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.backends.durable.run_state import call_before, has_store
from callboard.backends.durable.step_history import store_of_jobs
from callboard.backends.executors.engine_port import run_parts
from callboard.backends.locks import new_lock
from callboard.core.durable.history import load_history
from callboard.core.durable.history_format import last_calls
from callboard.core.durable.sent_records import RECORD_MAX_BYTES, Sent, SentRecords, pack_returned

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.durable.run_state import RunState
    from callboard.core.context import JobContext

RECORDS_MAX: Final = 100_000
"""The pushes that are recorded between two calls. It bounds the memory and the time that a plain job spends on them."""
_UNRECORDED: Final = "so each replay pushes it again"
_DIFFERS: Final = "and each replay pushes it again, because its arguments differ from those of the run before"


class Repeat(NamedTuple):
    """A push that replays repeat. `has_happened` is True if this run has done so."""

    name: str
    has_happened: bool

    def describe(self, where: str) -> str:
        """Return its cause and remedy."""
        return (
            f"{self.name!r} is pushed outside a step, {where}, {_DIFFERS if self.has_happened else _UNRECORDED}: "
            "push it within a step, as in job.step(name, function.push, ...), or give it an id"
        )


class Recording:
    """Encloses a call, whose own pushes get no records. It yields the names that `note_keyless` gets meanwhile."""

    __slots__ = ("_mark", "owner", "repeatable")

    def __init__(self, owner: PushesBetweenSteps) -> None:
        self.owner = owner
        self.repeatable: set[str] = set()

    def __enter__(self) -> set[str]:
        self._mark = _block.set(self)
        return self.repeatable

    def __exit__(self, *_: object) -> None:
        _block.reset(self._mark)


_block: Final[ContextVar[Recording | None]] = ContextVar("callboard_recorded_push", default=None)


class PushesBetweenSteps:
    """Those of one run. Thread-safe.

    Attributes:
        is_read: True once the records of earlier runs are known.
    """

    def __init__(self, context: JobContext, *, is_first_run: bool) -> None:
        self._context, self._parts, self._process = context, run_parts(context), os.getpid()
        self._lock = new_lock()
        self.is_read = is_first_run
        self._stored = SentRecords({})
        self._new = deque[tuple[str, bytes, object]]()
        self._keyless: set[tuple[str, str]] = set()  # of the new ones: the call before, and the job's name
        self._unrecorded: dict[str, None] = {}

    @property
    def _steps(self) -> RunState | None:
        return cast("RunState | None", self._parts.steps)

    @property
    def is_in_step(self) -> bool:
        """True if a step makes the caller's push, so that a replay skips it."""
        return (steps := self._steps) is not None and steps.running_step() is not None

    @property
    def takes_call(self) -> bool:
        """True if the caller's push is to be recorded. One in `finally`, as the run ends, is made again later."""
        steps, block = self._steps, _block.get()
        is_ending = self._parts.has_ended or self._parts.run.stopped is not None or (steps and steps.ending())
        is_inner = block is not None and block.owner is self
        return not (is_ending or is_inner or self.is_in_step) and self._process == os.getpid()

    @property
    def room(self) -> int:
        """The number of further pushes that can be recorded."""
        return RECORDS_MAX - len(self._new)

    @property
    def place(self) -> str:
        """The name of the caller's last step or wait, or an empty string."""
        return "" if (steps := self._steps) is None else call_before(steps)

    @property
    def is_failed_hook(self) -> bool:
        """True in the run of a `failed()` hook, which shares the job's history and none of its pushes."""
        return self._parts.run.is_failed_hook

    def is_replayed(self) -> bool:
        """Return True if an earlier run has gone on from the caller's place to a step or wait. Raises store errors."""
        if self.is_in_step or self.is_failed_hook:
            return False
        if (steps := self._steps) is not None and steps.history.is_read:
            return not all(map(steps.has_reached, steps.history.last_calls))
        return has_store() and bool(last_calls(load_history(store_of_jobs(), self._context.job_id)))

    def read(self) -> None:
        """Load the records of earlier runs, once. Raises store errors."""
        with self._lock:
            if self.is_read:
                return
            if (steps := self._steps) is not None and steps.history.is_read:
                self._stored = SentRecords.of(steps.history)
            elif has_store():
                self._stored = SentRecords(load_history(store_of_jobs(), self._context.job_id))
            self.is_read = True

    def earlier(self, place: str, digest: bytes) -> tuple[Any] | None:
        """Use up the next record of such a push, and return what its call returned. None if none is left."""
        return self._stored.take(place, digest)

    def recording(self) -> Recording:
        """Return the context manager for a call that pushes."""
        return Recording(self)

    def note_keyless(self, name: str) -> None:
        """Note a push that has no id or unique key to stop its repeat."""
        if (block := _block.get()) is not None and block.owner is self:
            block.repeatable.add(name)
        elif not self.is_in_step:
            self._unrecorded[name] = None

    def record(self, place: str, digests: Sequence[bytes], returned: Sequence[object], keyless: set[str]) -> None:
        """Record pushes that have taken effect. Those without a digest, or beyond the limit, are repeated."""
        with self._lock:
            count = max(0, min(self.room, len(digests), len(returned)))
            self._new += zip([place] * count, digests, returned, strict=False)
            for name in keyless:
                self._keyless.add((place, name))
            if count < len(returned):
                self._unrecorded |= dict.fromkeys(keyless)

    def store(self, steps: RunState) -> list[Repeat]:
        """Add the new records to the history of a job that goes on, and return the pushes that replays repeat."""
        with self._lock:
            new, self._new = self._new, deque()
            keyless, self._keyless = self._keyless, set()
            unrecorded, self._unrecorded = self._unrecorded, {}
            packed = [Sent(place, digest, pack_returned(returned)) for place, digest, returned in new]
            fitting = [one for one in packed if len(one.returned) <= RECORD_MAX_BYTES]
            for key, data in self._stored.entries_for(fitting):
                steps.history.add(key, data)
        too_large = {one.place for one in packed if len(one.returned) > RECORD_MAX_BYTES}
        unrecorded |= {name: None for place, name in sorted(keyless) if place in too_large}
        return [
            *(Repeat(name, has_happened=False) for name in unrecorded),
            *(Repeat(name, has_happened=True) for place, name in sorted(keyless) if self._stored.has_unused(place)),
        ]


def pushes_begun(context: JobContext) -> PushesBetweenSteps | None:
    """Return the run's pushes, or None if it has made none."""
    return cast("PushesBetweenSteps | None", run_parts(context).pushes)
