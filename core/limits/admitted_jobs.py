"""The leader's record of the admitted jobs. Adding one takes its keys, and removing it frees them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.limits.holder_checks import HolderChecks
from callboard.core.records import ADMITTED, LimitedRow
from callboard.core.storage.key_lists import position_of, spec_of
from callboard.core.storage.permits import FREE, KEYLESS, is_permit_taken, is_prefetched

if TYPE_CHECKING:
    from callboard.core.limits.key_capacity import KeyCapacity
    from callboard.core.limits.prefetch import KeyPrefetch
    from callboard.core.limits.serial import SerialKeys
    from callboard.core.limits.waiting_jobs import WaitingJobs
    from callboard.core.storage.key_spec import KeySpec


class AdmittedJobs:
    """The jobs that are admitted, whether they hold their keys or are prefetched for them.

    Attributes:
        specs: All of them, by id.
        of_queue: Their ids, by queue.
        emptied_queues: The queues that have had admitted jobs since no job last waited for a key.
        plain: Those whose entries need no read when they end: they count for no rate, and take over no limit key.
        positions: Where they return to in a wait list, if they don't start. Unknown if an earlier leader admitted them.
        keyless: The unroutable ones that have given up their keys.
        throttled_ms: Those that have raised `Throttled` and keep their positions, and until when.
        retried: Those that were also found in a wait list, so that their ends may have been missed.
        checks: When to check whether they have started.
    """

    def __init__(self, waiting: WaitingJobs, capacity: KeyCapacity, prefetch: KeyPrefetch, serial: SerialKeys) -> None:
        self._waiting = waiting
        self._capacity = capacity
        self._prefetch = prefetch
        self._serial = serial
        self.specs: dict[str, KeySpec] = {}
        self.of_queue: dict[str, set[str]] = {}
        self.emptied_queues: set[str] = set()
        self.plain: dict[str, LimitedRow] = {}
        self.positions: dict[str, int] = {}
        self.keyless: set[str] = set()
        self.throttled_ms: dict[str, int] = {}
        self.retried: set[str] = set()
        self.checks = HolderChecks()

    def keep_positions(self, before: AdmittedJobs) -> None:
        """Take over the jobs' places in their wait lists, which the store lacks, from before a reload."""
        self.positions = {job_id: at for job_id, at in before.positions.items() if job_id in self.specs}
        self.throttled_ms = {job_id: at for job_id, at in before.throttled_ms.items() if job_id in self.specs}

    def add(self, row: LimitedRow, spec: KeySpec, flags: int, now_ms: int, position: int | None = None) -> None:
        """Count a job as admitted, and take its keys. A job that is loaded from the store has no `position`."""
        job_id = row.id
        self.specs[job_id] = spec
        self.of_queue.setdefault(spec.queue, set()).add(job_id)
        if flags & KEYLESS:
            self.keyless.add(job_id)
        elif is_prefetched(flags) and spec.keys:
            self._prefetch.add(job_id, spec, flags)
        else:
            for key in spec.keys:
                self._capacity.hold(key, job_id, flags, spec.cost(key))
        self.checks.admitted(job_id, now_ms)
        if position is not None:
            self.positions[job_id] = position
            if flags == FREE or not spec.keys:
                self.plain[job_id] = LimitedRow(job_id, ADMITTED, flags, row.key_spec)

    def position_of(self, row: LimitedRow) -> int:
        """Return the position to which an admitted job returns: the head, if an earlier leader has admitted it."""
        return self.positions.get(row.id, position_of(spec_of(row.key_spec), 0))

    def take_back(self, row: LimitedRow, now_ms: int) -> int:
        """Remove a ready job, and return its position. It counts as started only if a node took its permit."""
        if is_permit_taken(row.position, spec_of(row.key_spec)):
            self._capacity.count_start(row, now_ms)
        position = self.position_of(row)
        self.remove(row)
        return position

    def remove(self, row: LimitedRow) -> None:
        """Forget a job, and release its keys."""
        spec = self.specs.pop(row.id, None)
        if spec is None:
            return
        self.plain.pop(row.id, None)
        self.positions.pop(row.id, None)
        self.throttled_ms.pop(row.id, None)
        self._waiting.backlogs.admitted.pop(row.id, None)
        self.keyless.discard(row.id)
        self.checks.left(row.id)
        if row.id in self.retried:
            self.retried.remove(row.id)
            self._waiting.later_ms = 0
        self._prefetch.left(row.id)
        if spec.serial:
            self._serial.left(row.id, spec.serial)
        self.of_queue[spec.queue].remove(row.id)
        if not self.of_queue[spec.queue]:
            del self.of_queue[spec.queue]
            self.emptied_queues.add(spec.queue)
        self._release_keys(row.id, spec)

    def give_up_keys(self, job_id: str, spec: KeySpec) -> None:
        """Release the keys of an unroutable job, which stays admitted."""
        self._release_keys(job_id, spec)
        self.keyless.add(job_id)
        self.plain.pop(job_id, None)

    def _release_keys(self, job_id: str, spec: KeySpec) -> None:
        for key in spec.keys:
            self._capacity.release(key, job_id)
            self._waiting.reopen(key)
