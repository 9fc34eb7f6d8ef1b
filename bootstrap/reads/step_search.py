"""The jobs that match a filter, with the step that it names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.durable.agent_steps import readable_result
from callboard.core.durable.history import history_in
from callboard.core.durable.history_format import whole
from callboard.core.kv.kinds import STEP
from callboard.core.kv.values import InList
from callboard.core.monitoring.step_views import AGENT_KINDS, steps_and_waits
from callboard.core.storage.job_states import in_parts
from callboard.core.workflows.rerun import remembering
from callboard.reads.steps import read_run

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from callboard.core.monitoring.job_filter import JobFilter
    from callboard.core.monitoring.step_views import StepView
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

_HISTORIES_AT_ONCE: Final = 20


class Match(NamedTuple):
    """A job, and its step if the filter names one."""

    job: JobRecord
    step: StepView | None = None


def _whole_result(step: StepView) -> Any:
    return readable_result(step.kind, step.result()) if step.kind in AGENT_KINDS else step.result()


def matching(
    store: JobStore, wanted: JobFilter, jobs: Iterable[JobRecord], result_of: Callable[[StepView], Any] = _whole_result
) -> Iterator[Match]:
    """Yield the matches among these jobs, in their order. Raises CodecError and ResultLost for an unreadable step."""
    found = {job.id: job for job in jobs if wanted.fits(job)}
    if wanted.step is None:
        yield from map(Match, found.values())
        return
    for job_id in _having_reached(store, list(found), wanted.step):
        step = read_run(store, found[job_id]).views.get(wanted.step)
        if (
            step is not None
            and wanted.step_state in (None, step.state)
            and (wanted.result is None or (step.done and wanted.result(result_of(step))))
        ):
            yield Match(found[job_id], step)


def _having_reached(store: JobStore, job_ids: list[str], step: str) -> Iterator[str]:
    """Narrow the jobs down in batches: the view of a job's steps takes several reads."""
    durable = set(remembering(store, job_ids))
    for part in in_parts([job_id for job_id in job_ids if job_id in durable], _HISTORIES_AT_ONCE):
        for job_id, pages in zip(part, store.read_entries([InList(STEP, one) for one in part]).entries, strict=True):
            if any(one.name == step for one in steps_and_waits(whole(history_in(job_id, pages)))):
                yield job_id
