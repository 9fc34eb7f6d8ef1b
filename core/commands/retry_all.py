"""The admin command that retries all failed jobs, except those whose work another job does. Stores don't know those."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable import restarts
from callboard.core.kv.compare_and_set import ask_guard
from callboard.core.records import JobState
from callboard.core.scheduling import replacements
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.wrappers import is_wrapper

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.ports.operators import ProgressCallback

_PAGE: Final = 100
"""Jobs per store call. Each may have a megabyte."""


class RetriedAll(NamedTuple):
    """The number of retried jobs, and of those that remain failed for each reason.

    Attributes:
        kept: Another job holds their unique key, or has replaced them.
        forked: A fork does their work.
        forked_wrappers: The wrappers of such children, which `forked` leaves out.
    """

    jobs: int
    kept: int
    forked: int = 0
    forked_wrappers: int = 0


def retry_all_failed(
    store: JobStore, queue: str | None, until_ms: int | None, on_progress: ProgressCallback | None
) -> RetriedAll:
    """Do as `JobStore.retry_all_failed`, but keep the jobs that were replaced or forked."""
    guards = store.read_entries([ask_guard(replacements.IN_USE), ask_guard(restarts.HAS_FORKED)]).entries
    names = _failed_names(store, queue, until_ms) if any(guards) else {}
    failed = list(names)
    replaced = replacements.successors_of(store, failed).keys()
    forked = restarts.forked_among(store, failed) - replaced
    if not (replaced or forked):
        done = store.retry_all_failed(queue, until_ms=until_ms, told=on_progress)
        return RetriedAll(done.jobs, done.kept)
    jobs = 0
    kept = len(replaced)
    for part in in_parts([job_id for job_id in reversed(failed) if job_id not in replaced and job_id not in forked]):
        done = store.retry_these(dict.fromkeys(part))
        jobs = jobs + done.jobs
        kept = kept + done.kept
        if on_progress is not None:
            on_progress(done.jobs)
    wrappers = sum(is_wrapper(job_id, names[job_id]) for job_id in forked)
    return RetriedAll(jobs, kept, len(forked) - wrappers, wrappers)


def _failed_names(store: JobStore, queue: str | None, until_ms: int | None) -> dict[str, str]:
    """Return the failed jobs' names by id, newest first."""
    failed = dict[str, str]()
    before = None
    while page := store.jobs(JobState.FAILED, queue, _PAGE, before):
        failed |= {job.id: job.name for job in page if until_ms is None or (job.finished_ms or 0) <= until_ms}
        before = page[-1].id
    return failed
