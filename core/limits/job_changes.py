"""What the items of the change feed mean for admission: a job has started, ended, must wait, or was throttled."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.lifecycle import LIVE
from callboard.core.limits.stored_admission import STARTED, throttled_keys
from callboard.core.records import ADMITTED, GONE, AdmissionStep, JobState, LimitedRow
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.key_lists import spec_of, unpack_joined
from callboard.core.storage.permits import (
    ASKS,
    FREE,
    KEYLESS,
    PENDING,
    is_permit_taken,
    without_late_promotion,
    without_permit,
)
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.limits.admitted_jobs import AdmittedJobs
    from callboard.core.limits.key_capacity import KeyCapacity, Reservations
    from callboard.core.limits.list_choice import ListChoice
    from callboard.core.limits.prefetch import KeyPrefetch
    from callboard.core.limits.serial import SerialKeys
    from callboard.core.limits.waiting_jobs import WaitingJobs
    from callboard.core.records import JobChange

_THROTTLES_IN_PLACE_MAX: Final = 2
"""A job that raises `Throttled` more often goes to the back. It may be the cause, and would stop its key for good."""


class JobChanges:
    """The decisions on jobs whose states have changed."""

    def __init__(
        self,
        waiting: WaitingJobs,
        capacity: KeyCapacity,
        prefetch: KeyPrefetch,
        reservations: Reservations,
        serial: SerialKeys,
        admitted: AdmittedJobs,
        lists: ListChoice,
    ) -> None:
        self._waiting = waiting
        self._capacity = capacity
        self._prefetch = prefetch
        self._reservations = reservations
        self._serial = serial
        self._admitted = admitted
        self._lists = lists
        self._throttles: dict[str, int] = {}  # how often each job has raised `Throttled`, until it ends

    def keep_throttles(self, before: JobChanges) -> None:
        """Take over the counts of `Throttled`, which the store lacks, from before a reload."""
        self._throttles = before._throttles

    def steps_for(self, feed: Iterable[JobChange], rows: Mapping[str, LimitedRow], now_ms: int) -> list[AdmissionStep]:
        """Return one step per key holder: for the first change that releases its keys, else for its start.

        `rows` has the admitted jobs among those that changed. New jobs are counted into their wait lists.
        """
        steps: dict[str, AdmissionStep] = {}
        started: dict[str, AdmissionStep] = {}
        for one in feed:
            if one.job_id == LIMITED and one.state is JobState.WAITING and (new := unpack_joined(one.data)):
                self._waiting.join(new)
            job_id = one.job_id.removeprefix(LIMITED)
            row = rows.get(job_id)
            if row is None and one.state not in LIVE:
                self.ended_waiting(job_id)
                if step := self.pass_turn(job_id):
                    steps[step.row.id] = step
            if row is None or one.state is JobState.RUNNING:
                continue
            if row.id in steps and (one.state in LIVE or steps[row.id].list_name == GONE):  # an end overrules a pause
                continue
            if one.state is STARTED:
                if step := self.started(row, now_ms, ago_ms=max(0, now_ms - int(one.data or now_ms))):
                    started[row.id] = step
            elif step := self.on_change(row, one.state, int(one.data or b"0"), now_ms):
                steps[row.id] = step
        return list((started | steps).values())

    def on_change(self, row: LimitedRow, state: JobState, due_ms: int, now_ms: int) -> AdmissionStep | None:
        """Return the step for an admitted job whose state has changed, or None if it keeps its keys.

        Args:
            row: The job's current row.
            state: Its new state: DELAYED or a final one.
            due_ms: Its due time, if DELAYED.
            now_ms: The store's clock.
        """
        if state is JobState.DELAYED and not due_ms:
            self._admitted.checks.set_aside(row.id)
        if state is JobState.DELAYED and due_ms <= now_ms:  # the job may be in its next delay by now
            return None
        spec = spec_of(row.key_spec)
        if state is JobState.DELAYED:
            row = row._replace(position=without_late_promotion(row.position, spec))
        is_sent_back = state is JobState.DELAYED and row.position & ASKS
        if row.position & PENDING and (not is_sent_back or is_permit_taken(row.position, spec)):
            self._capacity.count_start(row, now_ms)
        self._prefetch.released(row, state, self._waiting.of_key, now_ms)
        if spec.serial and state is JobState.COMPLETED:
            self._serial.completed(row.id, spec.serial, now_ms)
        position = self._admitted.position_of(row)
        is_throttled = now_ms < self._admitted.throttled_ms.get(
            row.id, 0
        )  # its keys delay it, so it can wait in its place
        self._admitted.remove(row)
        if state is not JobState.DELAYED:
            self._throttles.pop(row.id, None)
            return AdmissionStep(row, GONE, 0, self._serial.release(row.id))
        if not (is_sent_back or is_throttled):
            return self._waiting.move(row, ADMIT_LATER, due_ms)
        if row.position & KEYLESS:
            self._admitted.checks.rerouted(row.id, now_ms)
        return self._lists.send_back(row, position, now_ms)

    def started(self, row: LimitedRow, now_ms: int, *, ago_ms: int = 0) -> AdmissionStep | None:
        """Count a start that a node has reported against the job's rate limits, as of `ago_ms` before now."""
        if not row.position & PENDING:
            return None
        self._capacity.count_start(row, now_ms, ago_ms)
        return AdmissionStep(row, ADMITTED, without_permit(row.position) & ~PENDING)

    def ended_waiting(self, job_id: str) -> None:
        """Record the end of a job that held no keys."""
        self._reservations.drop(job_id)
        self._throttles.pop(job_id, None)
        self._waiting.ended(job_id)

    def pass_turn(self, job_id: str) -> AdmissionStep | None:
        """Return the step that drops the ticket of a job which has ended while it was not admitted, if it has one."""
        ticket = None if job_id in self._admitted.specs else self._serial.release(job_id)
        return ticket and AdmissionStep(LimitedRow(job_id, ADMITTED, FREE, b""), GONE, ticket=ticket)

    def throttle_keys(self, feed: Iterable[JobChange], rows: Mapping[str, LimitedRow]) -> set[str]:
        """Block the keys of the admitted jobs that report `Throttled`, and return the jobs admitted for those keys."""
        job_ids: set[str] = set()
        for one in feed:
            if one.state is JobState.RUNNING and (row := rows.get(one.job_id.removeprefix(LIMITED))) is not None:
                job_ids.update(self.throttled(row, throttled_keys(row, one.data or b""), int(one.data or b"0")))
        return job_ids

    def throttled(self, row: LimitedRow, keys: Sequence[str], until_ms: int) -> list[str]:
        """Block these keys of a throttled job until `until_ms`, and return the jobs admitted for them."""
        self._capacity.throttle(keys, until_ms)
        self._throttles[row.id] = self._throttles.get(row.id, 0) + 1
        if keys and self._throttles[row.id] <= _THROTTLES_IN_PLACE_MAX:
            self._admitted.throttled_ms[row.id] = until_ms
        return [job_id for key in keys for job_id in (*self._capacity.held.get(key, ()), *self._prefetch.awaiting(key))]
