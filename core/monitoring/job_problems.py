"""The problems of single job types: runs that keep failing, and cron entries whose last run failed or was skipped."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.leader.stored_holds import read_held_names
from callboard.core.monitoring.anomalies import BACK_MS
from callboard.core.monitoring.attention import BURST_MINUTES
from callboard.core.monitoring.causes import PAST_MINUTES
from callboard.core.monitoring.changes import DEPLOY, read_changes
from callboard.core.monitoring.minutes import MINUTE_MS, read_minutes
from callboard.core.monitoring.problems import Problem
from callboard.core.monitoring.throughput import failing_names, failing_since, minute_runs
from callboard.core.records import JobState
from callboard.core.scheduling.cron_reads import skipped_schedules, upcoming_schedules
from callboard.core.scheduling.schedule import job_name, last_run
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.job_states import states_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from callboard.core.leader.stored_holds import HeldName
    from callboard.core.monitoring.changes import Changed
    from callboard.core.monitoring.problems import Kind
    from callboard.core.monitoring.runs import Runs
    from callboard.core.monitoring.throughput import MinuteRuns
    from callboard.core.ports import JobStore
    from callboard.core.records import MinuteEntry, ScheduleRow

NAMES_MAX: Final = 100
"""The most failing job types that are listed: those with the most failures."""
CRON_ENTRIES_MAX: Final = 500
"""The number of cron entries, the next that are due, whose last jobs are looked up."""


def read_failing(store: JobStore, now_ms: int, minutes: Mapping[int, MinuteRuns] | None = None) -> list[Problem]:
    """Return the job types whose runs fail or whose retries are held, and the paused ones. Raises StoreUnavailable.

    `minutes` has the last hour's runs, if the caller has read them.
    """
    last, held_names = now_ms // MINUTE_MS, read_held_names(store)
    paused = [
        Problem("paused", "healthy", f"{one}: none starts until they are resumed", name=one.name, since_ms=one.since_ms)
        for one in held_names
        if one.paused
    ]
    held = {one.name: one for one in held_names if not one.paused}
    failing = failing_names(_read_runs(store, last, BURST_MINUTES - 1) if minutes is None else minutes, last)
    if not (failing or held):
        return paused
    hour = _read_runs(store, last, PAST_MINUTES) if minutes is None else minutes
    changes = read_changes(store).changes
    names = list(dict.fromkeys([*held, *failing]))[:NAMES_MAX]
    return [*(_failing(name, failing.get(name), held.get(name), hour, last, changes) for name in names), *paused]


def _read_runs(store: JobStore, last: int, before: int) -> dict[int, MinuteRuns]:
    entries: dict[int, list[MinuteEntry]] = {}
    for entry in read_minutes(store, last - before, last):
        entries.setdefault(entry.minute, []).append(entry)
    return {minute: minute_runs(some) for minute, some in entries.items()}


def _failing(
    name: str,
    runs: Runs | None,
    held: HeldName | None,
    hour: Mapping[int, MinuteRuns],
    last: int,
    changes: Sequence[Changed],
) -> Problem:
    """Describe a job type by its recent runs, its hold, or both. They are one problem, and so have one alert."""
    by_queue = Counter[str]()
    for minute in hour.values():
        by_queue.update({key[0]: one.raised for key, one in minute.jobs.items() if key[1] == name and one.raised})
    first = failing_since(hour, name, last)
    if first is None and runs is not None and min(hour, default=last) > last - PAST_MINUTES:
        first = min(hour, default=last)  # it began with the first minute that had any runs
    since_ms = (held.since_ms if held else None) if first is None else first * MINUTE_MS
    kind = (runs.chief_error if runs else "") or (held.error if held else "")
    how_many = "its runs" if runs is None else f"{runs.raised:,} of {runs.ended:,} recent runs"
    text = f"{how_many} failed with {kind}" if kind else f"{how_many} failed"
    if held is not None:
        text += ", so retries are held until one completes"
    elif runs is not None and not runs.failed:
        text += ", and have attempts left"
    return Problem(
        "failing",
        "warning",
        f"{'workflow' if name == FLOW_NAME else name} keeps failing: {text}",
        tuple(queue for queue, _ in by_queue.most_common()),
        name,
        count=0 if runs is None else runs.raised,
        since_ms=since_ms,
        deploy="" if since_ms is None else deploy_before(changes, since_ms, _latest_ms(since_ms, held)),
        is_held=held is not None,
    )


def _latest_ms(minute_ms: int, held: HeldName | None) -> int:
    """Return the time by which failures had begun in this minute. A later deploy may be the fix."""
    end_ms = minute_ms + MINUTE_MS - 1
    return held.since_ms if held is not None and minute_ms <= held.since_ms < end_ms else end_ms


def deploy_before(changes: Iterable[Changed], began_ms: int, until_ms: int) -> str:
    """Return the last version that was deployed in the hours before a problem, which began between these times."""
    versions = [
        str(one.fields.get("version"))
        for one in changes
        if one.what == DEPLOY and one.before and began_ms - BACK_MS <= one.at_ms <= until_ms
    ]
    return versions[-1] if versions else ""


def read_cron_problems(store: JobStore, *, has_failed_jobs: bool) -> list[Problem]:
    """Return a problem for each job type whose last cron run failed, or was skipped. Raises StoreUnavailable."""
    skipped = [
        (row, row.skipped.tick_ms, f"was skipped: {row.skipped.reason}")
        for row in skipped_schedules(store, NAMES_MAX).rows
        if row.skipped is not None and not row.paused
    ]
    rows = upcoming_schedules(store, CRON_ENTRIES_MAX).rows if has_failed_jobs else ()
    runs = [(row, *run) for row in rows if not row.paused and (run := last_run(row)) is not None]
    states = states_of(store, [job_id for _, _, job_id in runs])
    failed = [
        (row, at_ms, f"failed: `callboard why {job_id}` says why")
        for row, at_ms, job_id in runs
        if states.get(job_id) is JobState.FAILED
    ]
    return [*_by_job_name("cron_failed", failed), *_by_job_name("cron_skipped", skipped)]


def _by_job_name(kind: Kind, outcomes: Iterable[tuple[ScheduleRow, int, str]]) -> Iterator[Problem]:
    """Sum up entries with their times and outcomes. One job type may have an entry for each customer."""
    groups: dict[str, list[tuple[ScheduleRow, int, str]]] = {}
    for outcome in sorted(outcomes, key=lambda one: one[0].name):
        groups.setdefault(job_name(outcome[0].job), []).append(outcome)
    for name, group in groups.items():
        row, at_ms, outcome_text = group[0]
        others = f" (and of {len(group) - 1:,} more for {name})" if group[1:] else ""
        yield Problem(
            kind,
            "warning",
            f"the last run of cron entry {row.name}{others} {outcome_text}",
            tuple(sorted({one.job.queue for one, _, _ in group})),
            name,
            count=len(group),
            since_ms=at_ms,
        )
