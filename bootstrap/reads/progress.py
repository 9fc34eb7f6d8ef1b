"""Bounded reads of many durable functions and workflows, and of the step at which each stands."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable.children import ONLY_STEP
from callboard.core.durable.history import history_in
from callboard.core.durable.history_format import whole
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import STEP
from callboard.core.kv.values import InList, Scan
from callboard.core.lifecycle import LIVE
from callboard.core.monitoring.history import history_of
from callboard.core.monitoring.overview import Total
from callboard.core.monitoring.step_views import history_steps, steps_and_waits
from callboard.core.records import JobState
from callboard.core.storage.ids import is_compensation
from callboard.core.storage.wrappers import is_wrapper
from callboard.core.text.printable import first_names
from callboard.core.workflows.progress import Stage, plan_of, stages
from callboard.core.workflows.stored_plans import read_flows
from callboard.reads.jobs import records_by_id

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.core.workflows.plan import FlowPlan

SCAN_MAX: Final = 200
"""The most histories that are scanned, and likewise the workflows of each state whose compensations are counted."""
PAGES_MAX: Final = 8
"""The most pages that are read of one history."""
IN_PROGRESS: Final = "in progress"
STATES: Final = {
    IN_PROGRESS: JobState.WAITING,
    "failed": JobState.FAILED,
    "completed": JobState.COMPLETED,
    "cancelled": JobState.CANCELLED,
}
"""The states of a workflow's own job. A durable function is in progress in any live state."""
_HOUR_MS: Final = 3_600_000
_NAMES_MAX: Final = 2
_WAITS: Final = {
    "sleep": "sleeps",
    "event": "waits for the event",
    "take": "waits for a message",
    "first": "waits for the first of several",
    "child": "waits for the child",
}


class Progress(NamedTuple):
    """How far a durable function or a workflow is.

    Attributes:
        step: The step at which it stands, or the last one that it finished.
        remark: What it does there.
        done: Its finished steps, such as `2` or `2 of 5`.
    """

    job: JobRecord
    step: str = ""
    remark: str = ""
    done: str = ""


def state_of(job: JobRecord) -> str:
    """Return a job's name in STATES."""
    return IN_PROGRESS if job.state in LIVE else job.state.name.lower()


def progress_of_workflows(store: JobStore, jobs: Sequence[JobRecord]) -> list[Progress]:
    """Return how far these workflows are, in one read. Those that only wrap a child job are left out."""
    plans = {row.flow: plan_of(row) for row in read_flows(store, [job.id for job in jobs])} if jobs else {}
    return [_of_plan(job, plans.get(job.id)) for job in jobs if not _wraps_one_job(job, plans.get(job.id))]


def _wraps_one_job(job: JobRecord, plan: FlowPlan | None) -> bool:
    """Return True for a child that its parent started as a single job, not as a workflow."""
    return is_wrapper(job.id, job.name) and plan is not None and [step.name for step in plan.steps] == [ONLY_STEP]


def _of_plan(job: JobRecord, plan: FlowPlan | None) -> Progress:
    if plan is None:
        return Progress(job)
    found = stages(plan)
    failed, active, done = (
        [name for name in found if found[name] is one] for one in (Stage.FAILED, Stage.OPEN, Stage.DONE)
    )
    steps = failed or active or done[-1:]
    remark = "failed" if failed else "in progress" if active and job.state in LIVE else ""
    return Progress(job, first_names(steps, _NAMES_MAX) if steps else "", remark, f"{len(done):,} of {len(found):,}")


def count_compensations(store: JobStore) -> tuple[Total, dict[str, int]]:
    """Count the sagas whose compensations are in progress or have ended in the last hour, also by state."""
    since_ms, found, is_cut = store.store_now_ms() - _HOUR_MS, Counter[str](), False
    for name, state in STATES.items():
        page = store.workflows(state, SCAN_MAX)
        recent = [job for job in page.jobs if job.finished_ms is None or job.finished_ms >= since_ms]
        found.update(name for job in recent if is_compensation(job.id, job.name) and not is_wrapper(job.id, job.name))
        is_cut |= page.next is not None and len(recent) == len(page.jobs)
    return Total(found.total(), is_cut), dict(found)


def few_durable(store: JobStore) -> list[JobRecord] | None:
    """Return all jobs that have a history, among any number of plain ones, or None if there are many."""
    scanned = store.read_entries([Scan(STEP, SCAN_MAX)])
    if scanned.cursor is not None:
        return None
    return list(records_by_id(store, list({entry.list_name for entry in scanned.entries[0]})).values())


def read_progress(store: JobStore, jobs: Sequence[JobRecord]) -> list[Progress]:
    """Return how far these durable functions are, in one read."""
    if not jobs:
        return []
    found = store.read_entries([InList(STEP, job.id, PAGES_MAX + 1) for job in jobs])
    return [_of_history(job, pages, found.now_ms) for job, pages in zip(jobs, found.entries, strict=True)]


def _of_history(job: JobRecord, pages: Sequence[KvEntry], now_ms: int) -> Progress:
    if len(pages) > PAGES_MAX:
        return Progress(job, remark="too many steps to read here: its page has them")
    with suppress(CodecError):
        stored = whole(history_in(job.id, pages))
        entries = history_of(job, steps_and_waits(stored), ()).entries
        steps = [
            one for one in history_steps(job, stored, entries, now_ms, lambda _: None) if one.view.state != "waits"
        ]
        done = [one for one in steps if one.view.done]
        # A failure that the job has caught is not where it stands.
        unfinished = [one for one in steps if not one.view.done and one.entry.state != "caught"]
        if not unfinished or job.state is JobState.COMPLETED:
            return Progress(job, done[-1].view.label if done else "", "done" * bool(done), f"{len(done):,}")
        view = unfinished[-1].view
        remark = _WAITS.get(view.kind, "waits for its next attempt") if view.state == "open" else state_of(job)
        is_failure = view.errors and view.state == "failed"
        return Progress(job, view.label, "failed" if is_failure else remark, f"{len(done):,}")
    return Progress(job, remark="its steps can't be read")
