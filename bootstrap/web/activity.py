"""The overview's charts of ended jobs and of waiting time, and its latest runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.error_record import read_error
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.throughput import JobEnd, scale_top, series_of_jobs, series_of_minutes
from callboard.core.records import JobState
from callboard.core.storage.wrappers import is_wrapper
from callboard.core.text.printable import span
from callboard.reads.workflows import is_flow

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.monitoring.throughput import Series
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.web.page_context import PageContext

FEW_JOBS: Final = 200
"""Up to this many ended jobs are charted one by one: the statistics arrive only after each minute."""
LATEST_MAX: Final = 8
_FURTHER_MAX: Final = 200
_VISIBLE_PERCENT: Final = 1.5
_TICKS: Final = 3


class Column(NamedTuple):
    """A chart's bar: its text, and each stacked part's CSS class, top and height in percent."""

    text: str
    parts: Sequence[tuple[str, float, float]]


class Chart(NamedTuple):
    """A bar chart. `scale` runs from the top down, and `times` from left to right."""

    scale: Sequence[str]
    times: Sequence[str]
    columns: Sequence[Column]


def ended_jobs(store: JobStore, limit: int = LATEST_MAX) -> list[JobRecord]:
    """Return up to `limit` completed jobs and as many failed ones, the latest first."""
    jobs = [job for state in (JobState.COMPLETED, JobState.FAILED) for job in _latest(store, state, limit)]
    return sorted(jobs, key=lambda job: -(job.finished_ms or 0))


def _latest(store: JobStore, state: JobState, limit: int) -> list[JobRecord]:
    page = store.in_order(state, None, limit)
    jobs = [job for job in page.jobs if not is_wrapper(job.id, job.name)]
    if len(jobs) < limit and page.next is not None:  # the leader ends wrappers in bunches
        further = store.in_order(state, None, _FURTHER_MAX, page.next)
        jobs += [job for job in further.jobs if not is_wrapper(job.id, job.name)]
    return jobs[:limit]


def activity(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    queues, latest = context.now.status.queues, context.read(ended_jobs)[:LATEST_MAX]
    series = _series(context, sum(one.completed + one.failed for one in queues), latest)
    return {"is_new": not any(one.completed or one.failed or one.cancelled or one.ready or one.running or one.delayed
                              for one in queues),
            "latest": [(context.line(job, _remark(context, job)),
                        context.to.flow(job.id) if is_flow(job) else context.to.job(job.id)) for job in latest],
            "activity": series and {
                "completed": sum(bar.completed for bar in series.bars),
                "failed": sum(bar.failed for bar in series.bars),
                "step": "minute" if series.step_ms == MINUTE_MS else span(series.step_ms).replace(".0", ""),
                "jobs": _jobs_chart(context, series), "waits": _waits_chart(context, series)}}


def _series(context: PageContext, ended: int, latest: Sequence[JobRecord]) -> Series | None:
    if ended > FEW_JOBS:
        return series_of_minutes(context.now.history)
    version, cached = (ended, [job.finished_ms for job in latest]), context.kept.few_jobs
    if cached is None or cached[0] != version:  # the jobs are read with their arguments, so not at each refresh
        cached = context.kept.few_jobs = version, series_of_jobs([
            JobEnd(job.finished_ms or 0, job.state is JobState.FAILED, _wait_s(job))
            for job in context.read(ended_jobs, FEW_JOBS) if not is_flow(job)])
    return cached[1]


def _wait_s(job: JobRecord) -> float | None:
    started_ms = job.started_ms or job.taken_ms
    return None if started_ms is None else max(0, started_ms - job.due_ms) / 1000


def _remark(context: PageContext, job: JobRecord) -> str:
    outcome = f"failed: {read_error(job.error).kind}" if job.state is JobState.FAILED else "completed"
    return f"{outcome}, {context.when(job.finished_ms or 0)}"


def _time(context: PageContext, series: Series, position: float) -> str:
    at_ms = series.first_ms + round(position * series.step_ms)
    seconds = context.times.at(at_ms, ":%S") if series.step_ms < MINUTE_MS else ""
    return context.when(at_ms) + seconds


def _times(context: PageContext, series: Series) -> list[str]:
    return [_time(context, series, len(series.bars) * tick / (_TICKS - 1)) for tick in range(_TICKS)]


def _stacked(top: float, **values: float) -> list[tuple[str, float, float]]:
    parts, ground = list[tuple[str, float, float]](), 100.0
    for kind, value in values.items():
        if value:
            ground -= (height := max(_VISIBLE_PERCENT, value / top * 100))
            parts.append((kind, round(ground, 1), round(height, 1)))
    return parts


def _jobs_chart(context: PageContext, series: Series) -> Chart:
    top = scale_top(max(bar.completed + bar.failed for bar in series.bars))
    return Chart([f"{top:,}", f"{top // 2:,}", "0"], _times(context, series), [
        Column(f"{_time(context, series, at)}: {bar.completed:,} completed, {bar.failed:,} failed",
               _stacked(top, bad=bar.failed, success=bar.completed)) for at, bar in enumerate(series.bars)])


def _waits_chart(context: PageContext, series: Series) -> Chart:
    longest_s = max(bar.wait_s or 0.0 for bar in series.bars)
    unit_s, unit = next((one for one in ((3_600, "h"), (60, "min"), (1, "s")) if longest_s > one[0]), (0.001, "ms"))
    top = scale_top(longest_s / unit_s)
    return Chart([f"{top:,} {unit}", f"{top // 2:,} {unit}", "0"], _times(context, series)[::_TICKS - 1], [
        Column(f"{_time(context, series, at)}: {'not measured' if bar.wait_s is None else span(bar.wait_s * 1000)}",
               _stacked(top * unit_s, done=bar.wait_s or 0.0)) for at, bar in enumerate(series.bars)])
