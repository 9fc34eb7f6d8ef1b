"""The serial turns of jobs that have ended: sagas that are still being undone, and failed jobs that hold their keys.

Such a job's ticket gives way to a placeholder. Any compensation may go before that: otherwise two sagas that undo
something under each other's key would wait forever.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from callboard.core.durable.dependents import marked
from callboard.core.durable.ending import Mark, Role
from callboard.core.durable.sagas import check_now, waiting_for_turns
from callboard.core.kv.kinds import HELD_KEY
from callboard.core.kv.store import entries_by_id
from callboard.core.lifecycle import LIVE
from callboard.core.limits.held_keys import announced_in, holding
from callboard.core.limits.serial import KEPT
from callboard.core.records import JobState, LimitedRow
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.job_states import IDS_MAX, in_parts, states_of
from callboard.core.storage.key_lists import serial_key, serial_of_list, spec_of

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Sequence

    from callboard.actors.leader.key_loader import KeyLoader
    from callboard.core.durable.sagas import Saga
    from callboard.core.limits.admission import Admission
    from callboard.core.ports import JobStore
    from callboard.core.records import AdmissionStep, JobChange, JobRecord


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

    def keeping(self, admission: Admission, job_ids: Sequence[str]) -> set[str]:
        """Return those of these jobs whose placeholders are still in use, and have them checked."""
        holders = set(self._holders_among(job_ids))
        admission.serial.unchecked_holders |= holders
        return holders | self._undoing(job_ids)

    def _undoing(self, job_ids: Iterable[str]) -> set[str]:
        """Return those of these ended jobs whose sagas keep the turn, and have those checked."""
        found = marked(self._store, job_ids, Mark.KEEPS_TURN)
        check_now(self._store, sorted(found))
        self._over -= found
        return found

    def _holders_among(self, job_ids: Iterable[str]) -> dict[str, int]:
        """Return those of these jobs that have a stored hold, with its time."""
        parts = (entries_by_id(self._store, HELD_KEY, part) for part in in_parts(sorted(job_ids)))
        return {entry.id: entry.position for entries in parts for entry in entries.values()}

    def advance(
        self, admission: Admission, steps: Sequence[AdmissionStep], changes: Sequence[JobChange], now_ms: int
    ) -> list[AdmissionStep]:
        """Return a round's steps for ended jobs with their placeholders, and the steps that release or lend turns."""
        released, retried = self._check_holds(admission, changes, {step.row.id for step in steps})
        steps = self._with_placeholders(admission, steps, changes)
        self._keys.load_tickets_of(admission, (job_id + KEPT for job_id in self._over))
        over = {job_id for job_id in self._over if job_id + KEPT in admission.serial.ids}
        over = over.difference(self._holders_among(over)) | (released - self._undoing(released))
        self._over = set()
        steps += [step for job_id in sorted(over) if (step := admission.changes.pass_turn(job_id + KEPT))]
        steps += self._give_back(admission, retried, now_ms)
        return steps + self._lend(admission, {step.row.id for step in steps}, now_ms) if self._waiting else steps

    def _with_placeholders(
        self, admission: Admission, steps: Sequence[AdmissionStep], changes: Sequence[JobChange]
    ) -> list[AdmissionStep]:
        """Add a placeholder to the step of each job that keeps its turn."""
        ends = {one.job_id.removeprefix(LIMITED): one.state for one in changes if one.state not in LIVE}
        rows = [step.row for step in steps if step.ticket and ends.get(step.row.id) is not JobState.COMPLETED]
        may_hold = (
            row.id
            for row in rows
            # A job that was not admitted has no spec here, and an end that only the sweep has found has no state.
            if (not row.key_spec or spec_of(row.key_spec).holds) and ends.get(row.id) in {JobState.FAILED, None}
        )
        holders = {job.id for job in holding(self._store, may_hold)}
        keeping = holders | self._undoing(row.id for row in rows)
        self._over -= holders
        # A holder may have been retried or forgotten before its hold is stored. Any other end may be that of a retry.
        admission.serial.unchecked_holders |= holders
        self._keys.load_tickets_of(admission, (job_id + KEPT for job_id in keeping))
        admission.serial.unchecked_holders.update(
            job_id for job_id in (*ends, *(row.id for row in rows)) if job_id + KEPT in admission.serial.ids
        )
        return [
            step._replace(
                placeholder=admission.serial.keep_turn(step.ticket),
                held_key=step.ticket.key if step.row.id in holders else "",
            )
            if step.ticket and step.row.id in keeping
            else step
            for step in steps
        ]

    def _check_holds(
        self, admission: Admission, changes: Sequence[JobChange], moved: Container[str]
    ) -> tuple[set[str], list[LimitedRow]]:
        """Return the jobs whose holds have ended, and the holders that wait for their retries."""
        unchecked = set(islice(admission.serial.unchecked_holders, IDS_MAX))
        admission.serial.unchecked_holders -= unchecked
        announced = announced_in(changes)
        if not (unchecked or announced):
            return set(), []
        states = states_of(self._store, sorted(unchecked))
        changed = announced.union(one for one in unchecked if states.get(one) is not JobState.FAILED)
        entries = self._holders_among(changed)
        # The others are sagas' placeholders. But a cancel that came with a retry has deleted that job's entry.
        due = announced.union(entries, (one for one, state in states.items() if state is JobState.COMPLETED))
        self._keys.load_tickets_of(admission, (job_id + KEPT for job_id in due))
        # A retry that has its ticket ends like any job, and is checked again then.
        job_ids = {one for one in due if one not in admission.serial.ids and one not in moved}
        jobs = [
            job
            for job in holding(self._store, job_ids)
            if job.id not in entries or job.pushed_ms <= entries[job.id]  # else it has only reused the id
        ]
        return job_ids - {job.id for job in jobs}, [_row_of(job) for job in jobs if job.state is JobState.WAITING]

    def _give_back(self, admission: Admission, retried: Sequence[LimitedRow], now_ms: int) -> list[AdmissionStep]:
        """Give each holder's retry its turn. The placeholder stays behind it, in case it fails again."""
        self._keys.load_rows(admission, retried, now_ms)
        return [
            admission.admitter.lend_turn(key, row, now_ms)
            for row in retried
            if (key := serial_of_list(row.list_name)) is not None and admission.serial.first_of(key) == row.id + KEPT
        ]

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
        return [_row_of(job) for part in in_parts(job_ids) for job in self._store.records(part)]


def _row_of(job: JobRecord) -> LimitedRow:
    return LimitedRow(job.id, job.list_name, job.position, job.key_spec or b"")
