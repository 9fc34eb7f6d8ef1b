"""The overview's charts of ended jobs, waits and durations, and its latest runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.error_record import read_error
from callboard.core.monitoring.minutes import MINUTE_MS, OTHERS
from callboard.core.monitoring.runs import SHORTEST_S
from callboard.core.monitoring.search import typed
from callboard.core.monitoring.throughput import scale_top, series_of
from callboard.core.records import JobState
from callboard.core.storage.ids import CHILD, COMPENSATIONS
from callboard.core.text.printable import span
from callboard.reads.workflows import is_flow
from callboard.web.axis import marks_of_minutes

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from callboard.core.monitoring.runs import Runs
    from callboard.core.monitoring.throughput import Series
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.web.job_texts import Line
    from callboard.web.page_context import PageContext

CHOICES_MAX: Final = 50
"""The most queues, and likewise job names, in a menu. The busiest are chosen."""
SLOWEST_MAX: Final = 5
LATEST_MAX: Final = 8
_FURTHER_MAX: Final = 200
_VISIBLE_PERCENT: Final = 1.5
_TICKS: Final = 3
_NAME_MAX: Final = 255


class Column(NamedTuple):
    """A chart's bar: its text, and each part's CSS class, top and height in percent."""

    text: str
    parts: Sequence[tuple[str, float, float]]


class Chart(NamedTuple):
    """A bar chart. `scale` runs from the top down, and `times` from left to right."""

    scale: Sequence[str]
    times: Sequence[str]
    columns: Sequence[Column]


class Times(NamedTuple):
    """The median and the 95th percentile of waits or durations, as text. They are empty if none was measured."""

    median: str
    p95: str


class Slow(NamedTuple):
    """A queue or a job name in the table of the longest waits."""

    name: str
    href: str
    started: int
    waits: Times
    durations: Times
    longest: str


def ended_jobs(store: JobStore, limit: int = LATEST_MAX) -> list[JobRecord]:
    """Return up to `limit` completed jobs and as many failed ones, the latest first."""
    jobs = [job for state in (JobState.COMPLETED, JobState.FAILED) for job in _latest(store, state, limit)]
    return sorted(jobs, key=lambda job: -(job.finished_ms or 0))


def _latest(store: JobStore, state: JobState, limit: int) -> list[JobRecord]:
    page = store.in_order(state, None, limit)
    jobs = [job for job in page.jobs if not _is_internal(job)]
    if len(jobs) < limit and page.next is not None:  # the leader ends wrappers in bunches
        further = store.in_order(state, None, _FURTHER_MAX, page.next)
        jobs += [job for job in further.jobs if not _is_internal(job)]
    return jobs[:limit]


def _is_internal(job: JobRecord) -> bool:
    """Return True for the own job of a workflow that nobody pushed: a child's, or that of compensations."""
    return is_flow(job) and job.id.startswith((CHILD, COMPENSATIONS))


def activity(context: PageContext, blamed: Collection[str]) -> dict[str, Any]:
    """Return the template's variables. The charts label the deploys of the versions in `blamed` first."""
    queues, latest = context.now.status.queues, context.read(ended_jobs)[:LATEST_MAX]
    chosen = {key: value for key in ("queue", "name") if (value := context.query.get(key, "")[:_NAME_MAX])}
    series = context.reads.get(
        ("series", *chosen.items()),
        lambda: series_of(context.now.runs, context.now.now_ms // MINUTE_MS, context.now.minutes, **chosen),
    )
    return {
        "is_new": not any(
            one.completed or one.failed or one.cancelled or one.ready or one.running or one.delayed or one.assigned
            for one in queues
        ),
        "latest": [_latest_row(context, job) for job in latest],
        "activity": series and _charts(context, series, chosen, blamed),
    }


def _charts(context: PageContext, series: Series, chosen: Mapping[str, str], blamed: Collection[str]) -> dict[str, Any]:
    total, bars = series.total, series.bars
    groups = ("Queue", "queue", series.by_queue), ("Job", "name", series.by_name)
    search = "".join(f" {typed(key, value)}" for key, value in chosen.items())
    longest = [f", longest: {_span(bar.longest_wait_s)}" for bar in bars]
    return {
        "completed": total.completed,
        "failed": total.failed,
        "search": search,
        "marks": marks_of_minutes(context, context.now.now_ms + MINUTE_MS, len(bars), blamed),
        "jobs": _jobs_chart(context, series),
        "waits": _times_chart(context, series, [bar.wait_s for bar in bars], longest),
        "durations": _times_chart(context, series, [bar.duration_s for bar in bars], [""] * len(bars)),
        "all_waits": _percentiles(total.wait_s),
        "all_durations": _percentiles(total.duration_s),
        "longest": _span(total.longest_wait_s),
        "menus": [_menu(context, chosen, *group) for group in groups],
        "slowest": [(title, _slowest(context, chosen, key, runs)) for title, key, runs in groups],
        "has_others": any(OTHERS in runs for _, key, runs in groups if key in chosen),
    }


def _href(context: PageContext, chosen: Mapping[str, str], key: str, value: str) -> str:
    """Return the overview's URL with one choice replaced, or removed by an empty value."""
    return context.to.page("", **{one: text for one, text in {**chosen, key: value}.items() if text})


def _menu(
    context: PageContext, chosen: Mapping[str, str], title: str, key: str, runs: Mapping[str, Runs]
) -> dict[str, Any]:
    names = sorted((name for name in runs if name != OTHERS), key=lambda name: -runs[name].ended)
    choices = [(name or "all", _href(context, chosen, key, name)) for name in ("", *sorted(names[:CHOICES_MAX]))]
    return {"title": title, "value": chosen.get(key, ""), "choices": choices, "more": len(names[CHOICES_MAX:])}


def _slowest(context: PageContext, chosen: Mapping[str, str], key: str, runs: Mapping[str, Runs]) -> list[Slow]:
    """Return the queues or job names with the longest waits, by their 95th percentile."""
    names = sorted(runs, key=lambda name: (-(runs[name].wait_s(95) or 0.0), name))
    return [
        Slow(
            name or "all others",
            name and _href(context, chosen, key, name),
            sum(runs[name].waits.values()),
            _percentiles(runs[name].wait_s),
            _percentiles(runs[name].duration_s),
            _span(runs[name].longest_wait_s if runs[name].waits else None),
        )
        for name in names[:SLOWEST_MAX]
    ]


def _percentiles(percentile_s: Callable[[int], float | None]) -> Times:
    return Times(_span(percentile_s(50)), _span(percentile_s(95)))


def _span(time_s: float | None) -> str:
    if time_s is None:
        return ""
    return f"≤ {span(SHORTEST_S * 1000)}" if time_s <= SHORTEST_S else span(time_s * 1000)


def _latest_row(context: PageContext, job: JobRecord) -> tuple[Line, str]:
    outcome = f"failed: {read_error(job.error).kind}" if job.state is JobState.FAILED else "completed"
    href = context.to.flow(job.id) if is_flow(job) else context.to.job(job.id)
    return context.line(job, f"{outcome}, {context.when(job.finished_ms or 0)}"), href


def _time(context: PageContext, series: Series, bar: int) -> str:
    return context.times.at((series.first + bar) * MINUTE_MS)


def _times(context: PageContext, series: Series) -> list[str]:
    return [_time(context, series, (len(series.bars) - 1) * tick // (_TICKS - 1)) for tick in range(_TICKS)]


def _height(value: float, top: float) -> float:
    return round(max(_VISIBLE_PERCENT, value / top * 100), 1)


def _stacked(top: float, **values: float) -> list[tuple[str, float, float]]:
    parts, ground = list[tuple[str, float, float]](), 100.0
    for kind, value in values.items():
        if value:
            ground -= (height := _height(value, top))
            parts.append((kind, round(ground, 1), height))
    return parts


def _jobs_chart(context: PageContext, series: Series) -> Chart:
    top = scale_top(max(bar.completed + bar.failed for bar in series.bars))
    return Chart(
        [f"{top:,}", f"{top // 2:,}", "0"],
        _times(context, series),
        [
            Column(
                f"{_time(context, series, at)}: {bar.completed:,} completed, {bar.failed:,} failed",
                _stacked(top, bad=bar.failed, success=bar.completed),
            )
            for at, bar in enumerate(series.bars)
        ],
    )


def _times_chart(
    context: PageContext, series: Series, minutes: Sequence[Callable[[int], float | None]], remarks: Sequence[str]
) -> Chart:
    """Chart each minute's median in front of its 95th percentile. `minutes` has a function for their percentiles."""
    highest_s = max(percentile_s(95) or 0.0 for percentile_s in minutes)
    unit_s, unit = next((one for one in ((3_600, "h"), (60, "min"), (1, "s")) if highest_s > one[0]), (0.001, "ms"))
    top, columns = scale_top(highest_s / unit_s), list[Column]()
    for at, (percentile_s, remark) in enumerate(zip(minutes, remarks, strict=True)):
        heights = {
            kind: _height(time_s, top * unit_s)
            for kind, percent in (("p95", 95), ("median", 50))
            if (time_s := percentile_s(percent)) is not None
        }
        median, p95 = _percentiles(percentile_s)
        text = f"median {median}, p95 {p95}{remark}" if heights else "none measured"
        columns.append(
            Column(
                f"{_time(context, series, at)}: {text}",
                [(kind, round(100 - height, 1), height) for kind, height in heights.items()],
            )
        )
    return Chart([f"{top:,} {unit}", f"{top // 2:,} {unit}", "0"], _times(context, series), columns)
