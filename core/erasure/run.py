"""The order of an erasure. What leads to other data goes after that data, so a repeat finds all that is left."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.core import tags
from callboard.core.durable.children import parent_of
from callboard.core.durable.primitives import drop_sagas
from callboard.core.erasure.entries import PAGE, rewrite_entries
from callboard.core.erasure.keys import KeySearch
from callboard.core.erasure.report import EraseReport
from callboard.core.erasure.search import JobSearch
from callboard.core.erasure.traces import Traces, erase_caches, wake_parents
from callboard.core.errors import NotFound, UsageError
from callboard.core.execution.file_owners import FOREIGN, foreign_files
from callboard.core.kv.values import Change, Move
from callboard.core.lifecycle import LIVE, Event
from callboard.core.monitoring.changes import some
from callboard.core.records import JobState
from callboard.core.results.large_results import files_of
from callboard.core.scheduling import debounce
from callboard.core.scheduling.stored_cron import remove_schedule
from callboard.core.storage.ids import flow_of, is_member
from callboard.core.storage.job_states import in_parts, states_of
from callboard.core.storage.unique_keys import bare_key

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from callboard.core.erasure.customer import Customer
    from callboard.core.ports import JobStore

_ROUNDS_MAX: Final = 3
_POLL_S: Final = 0.1
_LEADER_POLLS: Final = 30
"""The polls in which a leader may pass on the keys of the jobs that have ended. After that it reloads them."""


class Erasure:
    """One erasure of a customer."""

    def __init__(self, store: JobStore, customer: Customer, caller: str | None = None) -> None:
        """Search the store, and change nothing. Store errors propagate, here and below.

        Args:
            store: The store.
            customer: Whom to erase.
            caller: The id of the job in which the erasure runs. That job stays.

        Raises:
            UsageError: The erasure would stop its caller by way of a workflow or a parent.
        """
        self._store, self._customer, self._caller = store, customer, caller
        self._jobs: dict[str, JobState] = {}
        self._states, self._keys, self._schedules, self._files = set[str](), set[str](), set[str](), set[str]()
        self._shared_keys, self._shared_jobs = set[str](), set[str]()
        self._polls = 0
        self._found, self._found_keys = self._search()
        if caller is not None and self._would_stop(caller):
            raise UsageError(
                f"nothing was erased: job {caller}, which calls erase, is part of a workflow or parent job that the "
                "erasure would stop, and the erasure with it; push a separate job that calls erase"
            )

    def _would_stop(self, caller: str) -> bool:
        """Return True if the caller depends on jobs that go. Only one that stands alone can be spared."""
        if is_member(caller) and self._found.spared:
            return True
        job_id = caller
        while flow_of(job_id) not in self._found.jobs and job_id not in self._found.jobs:
            if (link := parent_of(self._store, job_id)) is None:
                return False
            job_id = link.parent
        return True

    def _search(self) -> tuple[JobSearch, KeySearch]:
        """Search, and add the result to the report."""
        found = JobSearch(self._store, self._customer, self._caller).run()
        keys = KeySearch(self._store, found)
        self._jobs = found.jobs | self._jobs
        self._states |= keys.states
        self._keys |= keys.stored
        self._schedules.update(row.name for row in found.schedules)
        large = Traces(self._store, found, found.jobs.keys() - found.needed).large_results()
        self._files.update(name for one in large.values() for name in one.files)
        self._shared_keys |= keys.shared
        self._shared_jobs |= found.shared
        return found, keys

    def preview(self) -> EraseReport:
        """Return what `run` would remove."""
        return self._report(self._with_ancestors(self._found.needed), [])

    def run(self, sleep: Callable[[float], object], timeout_s: float) -> EraseReport:
        """Erase the customer, waiting up to `timeout_s` for running jobs to stop.

        Raises:
            UsageError: There are files, and this process does not know where or may not delete them.
                Nothing was changed.
        """
        if self._files and files_of(self._store) is None:
            raise UsageError(
                f"{len(self._files):,} result(s) are in files, so nothing was erased: set "
                "CALLBOARD_RESULTS as on the nodes"
            )
        if (files := files_of(self._store)) and foreign_files(self._store, files, [*self._files]):
            raise UsageError(f"nothing was erased: {FOREIGN}")
        self._polls, busy, kept = round(timeout_s / _POLL_S), set[str](), set[str]()
        for _ in range(_ROUNDS_MAX):
            if self._stop(sleep):  # until they stopped, they could start children and save states
                self._found, self._found_keys = self._search()
            busy = {
                *self._live(list(self._found.jobs)),
                *self._found.debounced,
                *wake_parents(self._store, self._found),
            }
            kept = self._with_ancestors(busy | self._found.needed)
            to_delete = [job_id for job_id in reversed(self._found.jobs) if job_id not in kept]
            self._delete(to_delete, is_all=not (kept or self._found.spared))
            self._found, self._found_keys = self._search()
            if not (busy and self._polls) and self._found.left_after_deletion() <= kept:
                break
        left = self._found.left_after_deletion()
        pending = _reason(busy, "not stopped yet: {}; see `callboard status`, and repeat the command")
        pending += _reason(left - kept, "pushed meanwhile: {}; stop what pushes, and repeat it")
        return self._report(left, pending)

    def _live(self, job_ids: Sequence[str]) -> list[str]:
        return [job_id for job_id, state in states_of(self._store, job_ids).items() if state in LIVE]

    def _stop(self, sleep: Callable[[float], object]) -> bool:
        """Cancel the live jobs without their compensations, and wait for their ends. Return False if none was live."""
        store, found = self._store, self._found
        for row in found.schedules:
            remove_schedule(store, row.name)
        for job_id in sorted(found.debounced):
            with suppress(NotFound):  # purged meanwhile
                debounce.cancel(store, job_id)
        self._found_keys.erase_inboxes()
        drop_sagas(store, list(found.jobs))
        live = self._live(list(found.jobs))
        was_live = bool(live) or not LIVE.isdisjoint(found.jobs.values())
        for part in in_parts(live):
            store.apply_changes([Change(moves=[Move(job_id, Event.CANCEL, stops=True) for job_id in part])])
        while (live := self._live(live)) and self._pause(sleep):
            drop_sagas(store, live)
        for _ in range(_LEADER_POLLS if store.sessions() else 0):
            if not Traces(store, found, found.jobs).feed() or not self._pause(sleep):
                break
        return was_live

    def _pause(self, sleep: Callable[[float], object]) -> bool:
        """Sleep between two polls. Return False if the time is up."""
        if self._polls <= 0:
            return False
        self._polls -= 1
        sleep(_POLL_S)
        return True

    def _with_ancestors(self, job_ids: Collection[str]) -> set[str]:
        """Return these jobs with their workflows, and with the jobs by which the next search finds them."""
        found, kept, new = self._found, set[str](), set(job_ids)
        while new:
            kept |= new
            new = {
                one
                for job_id in new
                for one in (found.found_by.get(job_id, job_id), flow_of(job_id))
                if one in found.jobs and one not in kept
            }
        return kept

    def _delete(self, job_ids: Sequence[str], *, is_all: bool) -> None:
        store, found, keys, ids = self._store, self._found, self._found_keys, set(job_ids)
        Traces(store, found, ids).erase()
        erase_caches(store, found, keys.keys)
        keys.erase(self._schedules)
        tag = self._customer.tag
        if not tag:
            self._unindex(ids, ())
        for part in in_parts(job_ids, PAGE):
            store.erase(part, found.until_ms)
        if tag:  # a job whose arguments were pruned is found only by the index
            self._unindex(ids, tags.all_lists(store, tag) if is_all and not found.users.similar else ())
        tombstones = [one for one in found.tombstones if one.id in ids or bare_key(one.unique_key) in keys.keys]
        for page in list(in_parts(tombstones, PAGE)) or [()]:  # at least one call, which makes all the above durable
            store.erase((), found.until_ms, page)

    def _unindex(self, job_ids: Collection[str], lists: Collection[str]) -> None:
        rewrite_entries(self._store, tags.TAGGED, partial(tags.batch_without, job_ids, ()))  # the lists lead to these
        deleted = rewrite_entries(self._store, tags.TAG, partial(tags.list_without, job_ids, lists))
        rewrite_entries(self._store, tags.TAGGED, partial(tags.batch_without, job_ids, deleted))

    def _report(self, left: Collection[str], pending: list[str]) -> EraseReport:
        pending += _reason(
            self._found.needed,
            "kept for a workflow that others share, and that may need the result: "
            "{}; repeat the command when that has completed or is forgotten",
        )
        if self._found.unreadable:
            pending.append(
                f"{self._found.unreadable:,} job(s) are encrypted, and may hide more: repeat the command "
                "with their payload key in CALLBOARD_PAYLOAD_KEY"
            )
        if (similar := sorted(self._found.users.similar)) and not (self._jobs or self._states or self._found.spared):
            pending.append(
                f"no job has exactly {self._customer.name!r}, but some have {similar[0]!r}: if that is the "
                "same customer, erase it by that name"
            )
        jobs = Counter(
            state.name.lower()
            for job_id, state in self._jobs.items()
            if state is not JobState.FORGOTTEN and job_id not in left
        )
        return EraseReport(
            dict(jobs),
            _sorted(self._states),
            _sorted(self._keys - self._states),
            _sorted(self._schedules),
            len(self._files),
            _sorted(self._shared_keys),
            _sorted(self._shared_jobs - {*self._jobs, self._caller}),
            tuple(pending),
            tuple(similar),
            self._found.spared,
        )


def _reason(job_ids: Collection[str], text: str) -> list[str]:
    return [text.format(some(sorted(job_ids), len(job_ids)))] if job_ids else []


def _sorted(names: Collection[str]) -> tuple[str, ...]:
    return tuple(sorted(names))
