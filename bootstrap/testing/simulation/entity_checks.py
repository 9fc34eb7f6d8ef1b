"""Invariants of serial keys and their state."""

# pyright: reportPrivateUsage=false
# The checks inspect the memory store's rows.
from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.durable import state
from callboard.core.lifecycle import LIVE
from callboard.core.limits.stored_admission import TURN
from callboard.core.records import JobState, Token
from callboard.core.storage.key_lists import serial_key

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from callboard.backends.store.memory import MemoryStore

    from .snapshots import RowSnapshot

KEYS: Final = ("busy", "calm")
ENTRY: Final = "entry"
"""The name of jobs that append themselves to the list `RUNS` in their key's state."""
RUNS: Final = "runs"


class _Joined(NamedTuple):
    """A job's position under its key. A delayed or retried job is not `at_once`: the leader has to move it."""

    key: str
    order: tuple[int, int]
    at_once: bool


class EntityChecks:
    """The checker of one store's serial keys."""

    def __init__(self, store: MemoryStore, rows: Mapping[str, RowSnapshot], need: Callable[..., None]) -> None:
        self._store, self._rows, self._need = store, rows, need
        self._numbers: dict[str, int] = {}  # the push order, by job id
        self._live: dict[str, _Joined] = {}
        self._turns: dict[str, str] = {}  # by key: the job that has started, and not ended
        self._states: dict[str, list[Any]] = {}
        self._saved: dict[str, Token] = {}

    def changed(self, job_id: str, old: RowSnapshot | None, new: RowSnapshot) -> None:
        """Record that an operation has changed a job."""
        job = self._store._table.by_id[job_id].job
        if (key := serial_key(job.key_spec)) is None:
            return
        if new.state not in LIVE:
            self._live.pop(job_id, None)
            if self._turns.get(key) == job_id:
                del self._turns[key]
            self._need(
                job.name != ENTRY or new.state is not JobState.COMPLETED or job_id in self._saved,
                "{} has completed, and left no state",
                job_id,
            )
        elif job_id not in self._live:
            due_ms = self._store.store_now_ms() + (round(job.delay_s * 1000) if old is None else 0)
            number = self._numbers.setdefault(job_id, len(self._numbers))
            self._live[job_id] = _Joined(key, (due_ms, number), old is None and not job.delay_s)

    def started(self, job_id: str) -> None:
        """Check that a job which starts has the turn."""
        if (own := self._live.get(job_id)) is None:
            return
        holder = self._turns.setdefault(own.key, job_id)
        self._need(holder == job_id, "{} starts, and {} has the turn", job_id, holder)
        before = [
            other for other, one in self._live.items() if one.key == own.key and one.at_once and one.order < own.order
        ]
        self._need(not before, "{} overtakes {}", job_id, before)

    def after_operation(self) -> None:
        """Check that a state is as it was, was cleared, or has one more entry: that of a run which counts."""
        for key in KEYS if self._numbers else ():
            old, new = self._states.get(key, []), state.read(self._store, key).get(RUNS, [])
            self._states[key] = new
            if new and new != old:
                job_id, token = new[-1][0], Token(*new[-1][1:])
                row = self._rows[job_id]
                self._need(new[:-1] == old, "{} makes {} of the state {}", job_id, new, old)
                self._need((row.state, row.token) == (JobState.RUNNING, token), "an old run of {} saves", job_id)
                self._need(self._saved.setdefault(job_id, token) == token, "{} saves twice", job_id)

    def unsettled(self) -> Iterator[str]:
        """Yield the tickets of jobs that are over."""
        for job_id in self._store._table.entries.of_kind(TURN):
            if job_id not in self._live:
                yield f"{job_id} is over, and has its ticket"
