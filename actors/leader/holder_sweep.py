"""The sweep for what the change feed has not reported: ends and delays of jobs with keys, tickets or reservations.

A report may only be late. So the sweep acts on a second check, after the feed was read up to the first.
"""

from __future__ import annotations

import math
from itertools import islice
from typing import TYPE_CHECKING, Final

from callboard.actors.leader.holder_reads import holders_with_states
from callboard.core.lifecycle import LIVE
from callboard.core.limits.serial import KEPT
from callboard.core.records import AdmissionStep, JobState, LimitedRow
from callboard.core.storage.job_states import IDS_MAX, states_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from callboard.actors.leader.kept_turns import KeptTurns
    from callboard.actors.leader.key_loader import KeyLoader
    from callboard.core.limits.admission import Admission
    from callboard.core.ports import JobStore

CHECK_S: Final = 60.0
"""Interval between sweeps for key holders that have ended or vanished.

Pruning does not appear in the change feed, and a migrated store may hold ends that never did.
"""
DELAYED_MAX: Final = 50
"""Maximum delayed key holders read per sweep. Each takes a request."""


class HolderSweep:
    """The findings of the last sweep, until they are checked again. Store errors propagate."""

    def __init__(self, store: JobStore, keys: KeyLoader, kept_turns: KeptTurns) -> None:
        self._store = store
        self._suspects: set[str] = set()
        """Jobs that hold keys but appear not to be running."""
        self._delayed: dict[str, int] = {}
        """The due times of the key holders that were delayed at the last sweep."""
        self.begin(keys, kept_turns)

    def begin(self, keys: KeyLoader, kept_turns: KeptTurns) -> None:
        """Use a new term's tickets and turns, and sweep in its first round."""
        self._keys = keys
        self._kept_turns = kept_turns
        self._checked_ms = -math.inf

    @property
    def has_more(self) -> bool:
        """True if jobs are left to check in the next round."""
        return bool(self._suspects or self._delayed or self._keys.unchecked)

    def release_ended(self, admission: Admission, decided: Sequence[AdmissionStep], now_ms: int) -> list[AdmissionStep]:
        """Release the keys and turns of jobs that have ended or vanished unreported, and sweep if that is due."""
        moved = {step.row.id for step in decided}
        steps = [
            step
            for row in _not_running(holders_with_states(self._store, self._suspects - moved))
            if (step := admission.changes.on_change(row, JobState.FORGOTTEN, 0, now_ms))
        ]
        self._suspects = set()
        if now_ms - self._checked_ms >= CHECK_S * 1000:
            self._sweep(admission, now_ms)
        return steps + self._check_tickets(admission)

    def release_delayed(self, admission: Admission, now_ms: int) -> list[AdmissionStep]:
        """Release the keys of jobs still in the same delay as at the last sweep: its report may be lost."""
        if not (before := self._delayed):
            return []
        self._delayed = {}
        return [
            step
            for row, due_ms in self._due_times(holders_with_states(self._store, before))
            if due_ms == before[row.id] and (step := admission.changes.on_change(row, JobState.DELAYED, due_ms, now_ms))
        ]

    def _sweep(self, admission: Admission, now_ms: int) -> None:
        """Find the jobs to check again."""
        self._checked_ms = now_ms
        holders = list(holders_with_states(self._store, admission.inside))
        self._suspects = {row.id for row in _not_running(holders)}
        self._delayed = {row.id: due_ms for row, due_ms in self._due_times(holders)}
        self._check_reservations(admission)
        self._keys.scan_tickets(admission)

    def _check_tickets(self, admission: Admission) -> list[AdmissionStep]:
        """Pass on the turns of jobs that ended unreported. There may be many, so a round checks only some."""
        ids = [job_id for job_id in dict.fromkeys(self._keys.unchecked[-IDS_MAX:]) if job_id not in admission.inside]
        states = states_of(self._store, ids)
        del self._keys.unchecked[-IDS_MAX:]
        keepers = [job_id.removesuffix(KEPT) for job_id in ids if job_id.endswith(KEPT)]
        kept = {job_id + KEPT for job_id in self._kept_turns.keeping(admission, keepers)}
        ended = [job_id for job_id in ids if states.get(job_id) not in LIVE and job_id not in kept]
        self._keys.load_tickets_of(admission, ended)
        return [step for job_id in ended if (step := admission.changes.pass_turn(job_id))]

    def _check_reservations(self, admission: Admission) -> None:
        """Drop the reservations of jobs that are no longer waiting."""
        ids = list(admission.reservations.wait_lists)
        states = states_of(self._store, ids)
        for job_id in ids:
            if states.get(job_id) is not JobState.WAITING:
                admission.changes.ended_waiting(job_id)

    def _due_times(self, holders: Iterable[tuple[LimitedRow, JobState]]) -> Iterator[tuple[LimitedRow, int]]:
        """Yield the delayed holders with their due times. Unroutable jobs have none, and keep their keys."""
        for row in islice((row for row, state in holders if state is JobState.DELAYED), DELAYED_MAX):
            job = self._store.job(row.id)
            if job is not None and job.state is JobState.DELAYED and job.due_ms:
                yield row, job.due_ms


def _not_running(holders: Iterable[tuple[LimitedRow, JobState]]) -> Iterator[LimitedRow]:
    """Return the admitted jobs that have ended, or await admission again."""
    return (row for row, state in holders if state is JobState.WAITING or state not in LIVE)
