"""Whether a waiting job gets its keys, now or as a prefetched job, and which keys are reserved for it meanwhile.

The numbers of the rules are those of `docs/internals/limits.md`.
"""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING

from callboard.core.storage.key_lists import TENANT, key_of_list, spec_of, wait_list_of
from callboard.core.storage.permits import FREE, PENDING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.limits.admitted_jobs import AdmittedJobs
    from callboard.core.limits.key_capacity import KeyCapacity, Reservations
    from callboard.core.limits.prefetch import KeyPrefetch
    from callboard.core.limits.waiting_jobs import WaitingJobs
    from callboard.core.records import LimitedRow
    from callboard.core.storage.key_spec import KeySpec


class KeyClaims:
    """The conditions under which a job may take its keys ahead of the other jobs that wait for them."""

    def __init__(
        self,
        waiting: WaitingJobs,
        capacity: KeyCapacity,
        prefetch: KeyPrefetch,
        reservations: Reservations,
        admitted: AdmittedJobs,
    ) -> None:
        self._waiting = waiting
        self._capacity = capacity
        self._prefetch = prefetch
        self._reservations = reservations
        self._admitted = admitted

    def permit_for(self, spec: KeySpec) -> int:
        """Return the flag with which a job is admitted: PENDING if its start counts for a rate."""
        return PENDING if any(map(self._capacity.has_rate, spec.keys)) else FREE

    def lacking(self, row: LimitedRow, spec: KeySpec, permit: int, position: int, now_ms: int) -> list[str]:
        """Return those of a job's keys that have no room for it, or go to another job first."""
        lacks: list[str] = []
        for key in spec.keys:
            cost = spec.cost(key)
            if (
                not self._capacity.fits(key, cost, now_ms, self._reservations.kept(key, position))
                or (permit == PENDING and self._prefetch.rules.is_too_early(spec, key, self._is_awaited, now_ms))
                or (row.list_name.startswith(TENANT) and self._waiting.is_awaited(key))  # rule 12
                or (self._waiting.has_costs(key, cost) and self._is_out_of_turn(row, key, position))
                or self._prefetch.goes_first(key, cost, now_ms)  # rules 31 and 32
            ):
                lacks.append(key)
        return lacks

    def keys_to_await(
        self, row: LimitedRow, spec: KeySpec, full_key: str, position: int, now_ms: int
    ) -> tuple[str, ...]:
        """Return the keys for which the next job of a full key would wait on a node; none if it must stay."""
        prefetch = self._prefetch
        for key in spec.keys:
            if self._waiting.has_costs(key, spec.cost(key)) and self._is_out_of_turn(row, key, position):
                return ()
        job_ids = chain(self._capacity.held.get(full_key, ()), prefetch.of(full_key))
        ahead = (self._admitted.specs[job_id] for job_id in job_ids)
        return prefetch.rules.keys_to_await(spec, full_key, ahead, self._is_awaited, now_ms)

    def reserve(self, row: LimitedRow, spec: KeySpec, wait_list: str, lacks: Iterable[str], now_ms: int) -> None:
        """Reserve the keys of a job that had its turn at one key but must now wait for another (rule 11).

        While it waits for a time, only the keys that it lacks for that reason and its other rate-limited keys are
        reserved. Reserving more would delay others needlessly.
        """
        timed = [key for key in lacks if not self._capacity.fits_rate(key, spec.cost(key), now_ms)]
        if self._may_reserve(row, spec):
            keys = [one for one in spec.keys if not timed or one in timed or self._capacity.limit(one).rate]
            self._reservations.drop(row.id)
            self._reservations.make(row.id, {key: spec.cost(key) for key in keys}, row.position, wait_list)

    def _may_reserve(self, row: LimitedRow, spec: KeySpec) -> bool:
        """Return whether a job has had a turn at a key other than its first, where every job begins."""
        return row.id in self._reservations or key_of_list(row.list_name) not in {None, spec.keys[0]}

    def _is_awaited(self, key: str) -> bool:
        """Return whether jobs wait for a key, in its wait lists or on nodes."""
        return self._waiting.is_awaited(key) or bool(self._prefetch.of(key))

    def _is_out_of_turn(self, row: LimitedRow, key: str, position: int) -> bool:
        """Return whether a job would pass others under a key with costs, which can have both room and waiting jobs."""
        spec = spec_of(row.key_spec)
        is_listed = key == key_of_list(row.list_name)
        if not is_listed and not self._may_reserve(row, spec):
            return True
        if (blocker := self._waiting.blockers.get(key)) is None:
            return (
                is_listed
                and not self._reservations.any_of(key)
                and self._waiting.key_shares[key].has_overspent(row.list_name)
            )
        if self._reservations.kept(key, blocker.position) and not self._reservations.kept(key, position):
            return False  # the blocker waits for a reservation's job, which may be this one or behind it
        return row.list_name != blocker.list_name and (
            wait_list_of(spec, key) != blocker.list_name or position > blocker.position
        )
