"""The serial turns of jobs that have ended and are still being undone.

Such a job's ticket gives way to a placeholder. Any compensation may go before that: otherwise two sagas that undo
something under each other's key would wait forever.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.durable.dependents import marked
from callboard.core.durable.ending import Mark, Role
from callboard.core.durable.sagas import check_now, waiting_for_turns
from callboard.core.limits.serial import KEPT
from callboard.core.records import JobState, LimitedRow
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.key_lists import serial_key, serial_of_list

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Sequence

    from callboard.actors.leader.key_loader import KeyLoader
    from callboard.core.durable.sagas import Saga
    from callboard.core.limits.admission import Admission
    from callboard.core.ports import JobStore
    from callboard.core.records import AdmissionStep, JobChange


class KeptTurns:
    """Admission's state from the checks of sagas. A new leader learns it from the next checks."""

    def __init__(self, store: JobStore, keys: KeyLoader) -> None:
        self._store = store
        self._keys = keys
        self._over: set[str] = set()  # sagas that were found to need their turn no longer, since the last round
        self._replaced: set[str] = set()  # a new job with such an id may have the turn while it waits for the saga
        self._waiting: dict[str, dict[str, str]] = {}  # by saga: its compensations that wait for a turn, with the key

    def checked(self, saga: Saga, *, is_ending: bool) -> None:
        """Record the result of a saga's check. Store errors propagate."""
        job_id = saga.entry.id
        marks = saga.facts.marks
        is_refused = (Mark.REFUSED in marks or saga.facts.needs_refusal) and Mark.KEEPS_TURN in marks
        if is_ending or is_refused:
            self._over.discard(job_id)
        elif Mark.KEEPS_TURN in saga.facts.marks or (saga.job is not None and serial_key(saga.job.key_spec)):
            self._over.add(job_id)
        (self._replaced.add if is_ending and saga.is_replaced else self._replaced.discard)(job_id)
        self._waiting.pop(job_id, None)
        started = [
            job for one in saga.facts.dependents if one.dependent.role is Role.COMPENSATIONS for job in one.started
        ]
        if is_refused and saga.facts.state is JobState.WAITING:  # its retry gets the turn back
            started.append(job_id)
        if waiting := waiting_for_turns(self._store, started):
            self._waiting[job_id] = waiting

    def keeping(self, job_ids: Iterable[str]) -> set[str]:
        """Return those of these ended jobs that keep the turn, and have their sagas checked."""
        found = marked(self._store, job_ids, Mark.KEEPS_TURN)
        check_now(self._store, sorted(found))
        self._over -= found
        return found

    def advance(
        self, admission: Admission, steps: Sequence[AdmissionStep], changes: Sequence[JobChange], now_ms: int
    ) -> list[AdmissionStep]:
        """Return a round's steps for ended jobs with their placeholders, and the steps that release or lend turns."""
        completed = {one.job_id for one in changes if one.state is JobState.COMPLETED}
        keeping = self.keeping(step.row.id for step in steps if step.ticket and LIMITED + step.row.id not in completed)
        self._keys.load_tickets_of(admission, (job_id + KEPT for job_id in (*keeping, *self._over)))
        steps = [
            step._replace(placeholder=admission.serial.keep_turn(step.ticket))
            if step.ticket and step.row.id in keeping
            else step
            for step in steps
        ]
        over = self._over
        self._over = set()
        steps += [step for job_id in sorted(over) if (step := admission.changes.pass_turn(job_id + KEPT))]
        return steps + self._lend(admission, {step.row.id for step in steps}, now_ms) if self._waiting else steps

    def _lend(self, admission: Admission, moved: Container[str], now_ms: int) -> list[AdmissionStep]:
        """Give each kept turn to a compensation that waits for it."""
        self._keys.load_serial(admission, (key for waiting in self._waiting.values() for key in waiting.values()))
        candidates = {
            job_id: waiting
            for waiting in self._waiting.values()
            for job_id, key in waiting.items()
            if job_id not in moved and job_id not in admission.inside and self._is_kept(admission, key)
        }
        steps: list[AdmissionStep] = []
        rows = self._rows(list(candidates))
        self._keys.load_rows(admission, rows, now_ms)
        for row in rows:
            if (key := serial_of_list(row.list_name)) is not None and self._is_kept(admission, key):
                steps.append(admission.admitter.lend_turn(key, row, now_ms))
                del candidates[row.id][row.id]
        return steps

    def _is_kept(self, admission: Admission, key: str) -> bool:
        first = admission.serial.first_of(key) or ""
        return first.endswith(KEPT) or (first in self._replaced and first not in admission.inside)

    def _rows(self, job_ids: Sequence[str]) -> list[LimitedRow]:
        return [
            LimitedRow(job.id, job.list_name, job.position, job.key_spec or b"")
            for part in in_parts(job_ids)
            for job in self._store.records(part)
        ]
