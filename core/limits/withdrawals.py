"""The admitted jobs from which the leader takes the keys back before they start, and where those jobs go.

| the job | is found by | and goes by |
|---|---|---|
| gets no slot or no node, while others wait for what it holds | `holders_to_check` | `withdraw` |
| is of an inactive queue, while others wait for its key | `of_inactive_queues` | `requeue` |
| has a key that is stopped or throttled | `stopped`, `JobChanges.throttled` | `stop` |
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.leader.holds import was_held
from callboard.core.limits.backlogs import Turn
from callboard.core.limits.holder_checks import DEPLOY_MAX_MS, can_be_withdrawn, is_unroutable
from callboard.core.records import ADMITTED, AdmissionStep, LimitedRow, ListHead
from callboard.core.storage.key_lists import RESTS, position_of, spec_of, wait_list_of
from callboard.core.storage.permits import KEYLESS, UNTOUCHED, USED, without_permit

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.limits.admitted_jobs import AdmittedJobs
    from callboard.core.limits.free_slots import FreeSlots
    from callboard.core.limits.key_capacity import KeyCapacity
    from callboard.core.limits.known_queues import KnownQueues
    from callboard.core.limits.list_choice import ListChoice
    from callboard.core.limits.prefetch import KeyPrefetch
    from callboard.core.limits.waiting_jobs import WaitingJobs
    from callboard.core.records import JobRecord


class Withdrawals:
    """The decisions on admitted jobs that can't start, or must not."""

    def __init__(
        self,
        waiting: WaitingJobs,
        capacity: KeyCapacity,
        prefetch: KeyPrefetch,
        free_slots: FreeSlots,
        admitted: AdmittedJobs,
        queues: KnownQueues,
        lists: ListChoice,
    ) -> None:
        self._waiting = waiting
        self._capacity = capacity
        self._prefetch = prefetch
        self._free_slots = free_slots
        self._admitted = admitted
        self._queues = queues
        self._lists = lists

    def holders_to_check(self, now_ms: int) -> list[str]:
        """Return the admitted jobs whose states are to be read now, for `withdraw`."""
        queues = set(self._waiting.queues_awaited)
        if not self._queues.slots or not (queues or self._waiting.of_key):
            return []

        def is_awaited(job_id: str) -> bool:
            spec = self._admitted.specs.get(job_id)
            if spec is None or job_id in self._admitted.keyless:
                return False
            has_turn = spec.tenant is not None and spec.queue in queues and spec.queue in self._queues.slots
            return has_turn or any(key in self._waiting.of_key for key in spec.keys)

        return self._admitted.checks.due(is_awaited, now_ms)

    def next_in_line(self, row: LimitedRow) -> list[ListHead]:
        """Return the reads that find the jobs behind an admitted one, if this leader does not know its place."""
        if row.id in self._admitted.positions:
            return []
        spec = spec_of(row.key_spec)
        wait_lists = [self._lists.for_key(spec, key) for key in spec.keys or (None,)]
        return [ListHead(one, 1, position_of(spec, 0)) for one in wait_lists if one in self._waiting.lengths]

    def withdraw(
        self, row: LimitedRow, job: JobRecord, now_ms: int, behind: Iterable[LimitedRow] = ()
    ) -> AdmissionStep | None:
        """Return the step that frees what an admitted job holds, if the job waits for a slot or a node.

        `behind` answers `next_in_line`.
        """
        spec = spec_of(row.key_spec)
        if is_unroutable(job):
            awaits_deploy = not was_held(job) and now_ms < job.pushed_ms + DEPLOY_MAX_MS
            keeps_lock = awaits_deploy and self._prefetch.rules.is_exclusive(spec)
            if not spec.keys or keeps_lock or self._admitted.checks.awaits_reroute(row.id, now_ms):
                return None
            self._admitted.give_up_keys(row.id, spec)
            return AdmissionStep(row, ADMITTED, KEYLESS | USED | UNTOUCHED)
        if not (spec.keys or self._queues.is_active(spec.queue)):
            return None  # nobody can use its turn, and later jobs that are still ready would pass it at the resume
        if not can_be_withdrawn(job) or job.position <= self._free_slots.rank_limit(spec.queue):
            return None
        if row.id not in self._admitted.positions:
            has_woken = job.position < self._free_slots.rank_of(spec, position_of(spec, job.due_ms))
            by_due_time = position_of(spec, job.due_ms, woken=has_woken)
            # A stored job may be due since its admission, which may be after the pushes of later ones.
            self._admitted.positions[row.id] = min((by_due_time, *(one.position for one in behind)))
        turn = self._waiting.backlogs.admitted.get(row.id, Turn(now_ms, is_first=True))
        if row.id in self._waiting.backlogs.admitted:
            self._free_slots.refund(spec.queue)
        position = self._admitted.take_back(row, now_ms)
        if spec.keys:
            key = next((key for key in spec.keys if key in self._waiting.of_key), spec.keys[0])
            step = self._waiting.move(row, self._lists.for_slot(spec, key), position)
            self._waiting.backlogs.await_slot(step.list_name, turn)
            return step
        step = self._waiting.move(row, wait_list_of(spec, None), position)
        self._waiting.queue_shares[spec.queue].refund(step.list_name)
        return step

    def of_inactive_queues(self) -> list[str]:
        """Return the jobs of inactive queues that hold keys which other jobs wait for."""
        return sorted(
            job_id
            for queue, job_ids in self._admitted.of_queue.items()
            if not self._queues.is_active(queue)
            for job_id in job_ids
            if any(
                key in self._waiting.of_key and job_id in self._capacity.held.get(key, ())
                for key in self._admitted.specs[job_id].keys
            )
        )

    def requeue(self, row: LimitedRow, now_ms: int) -> AdmissionStep:
        """Release the keys of a ready job whose queue is inactive."""
        position = self._admitted.take_back(row, now_ms)
        return self._waiting.move(row, RESTS + spec_of(row.key_spec).queue, position)

    def stopped(self, now_ms: int) -> set[str]:
        """Return the jobs to `stop`: holders of stopped keys, and prefetched jobs that the limits no longer allow."""
        stops = self._capacity.stops
        keys = [key for key in self._capacity.held if stops.of(key, now_ms)] if stops.all else []
        return {job_id for key in keys for job_id in self._capacity.held[key]}.union(self._prefetch.disallowed(now_ms))

    def stop(self, row: LimitedRow, now_ms: int, *, ready: bool) -> AdmissionStep | None:
        """Return a ready job of a blocked key to its wait list. If a node has the job, revoke its start permit."""
        if ready:
            return self._lists.send_back(row, self._admitted.take_back(row, now_ms), now_ms)
        if (revoked := without_permit(row.position)) == row.position:
            return None  # writing it again could overwrite a node's ASKS, and so cost the job its place
        return AdmissionStep(row, ADMITTED, revoked)
