"""The overview's series by minute: completed and failed jobs, their waits and their durations."""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.anomalies import FAILED_MIN, SHARE_MIN
from callboard.core.monitoring.attention import BURST_MINUTES
from callboard.core.monitoring.minutes import OTHERS
from callboard.core.monitoring.rollups import KEYS_PART, by_minute
from callboard.core.monitoring.runs import all_runs, grouped, weightiest

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.monitoring.runs import JobKey, Runs
    from callboard.core.records import MinuteEntry

BARS_MIN: Final = 6
JOB_TYPES_MAX: Final = 200
"""The most pairs of a queue and a job name that are kept of one minute. The rest count as OTHERS."""


class MinuteRuns(NamedTuple):
    """One minute's executions on all nodes."""

    jobs: Mapping[JobKey, Runs]


class Series(NamedTuple):
    """The executions of a queue and a job name, or of all, in consecutive minutes from `first`.

    Attributes:
        by_queue: The totals of that job name in each queue, which are the other choices of a queue.
        by_name: Likewise, the totals of each job name in that queue.
    """

    first: int
    bars: Sequence[Runs]
    total: Runs
    by_queue: Mapping[str, Runs]
    by_name: Mapping[str, Runs]


def minute_runs(entries: Sequence[MinuteEntry]) -> MinuteRuns:
    """Sum the reports of one minute, skipping unreadable ones."""
    pools = [entry for entry in entries if entry.part not in {"", KEYS_PART}]
    jobs = {key: runs for rollup in by_minute(pools)[0].values() for key, runs in rollup.jobs.items()}
    return MinuteRuns(weightiest(jobs, JOB_TYPES_MAX))


def series_of(
    minutes: Mapping[int, MinuteRuns], last: int, length: int, queue: str = "", name: str = ""
) -> Series | None:
    """Return `length` minutes up to `last`, or None if no job started or ended. Empty arguments select all."""
    if not any(runs.ended or runs.waits for one in minutes.values() for runs in one.jobs.values()):
        return None
    first = last - length + 1
    shown = [minutes.get(minute) or MinuteRuns({}) for minute in range(first, last + 1)]
    bars = [
        all_runs(runs for key, runs in one.jobs.items() if queue in {"", key[0]} and name in {"", key[1]})
        for one in shown
    ]
    totals = grouped(row for one in shown for row in one.jobs.items())
    return Series(
        first,
        bars,
        all_runs(bars),
        grouped((key[0], runs) for key, runs in totals.items() if name in {"", key[1]}),
        grouped((key[1], runs) for key, runs in totals.items() if queue in {"", key[0]}),
    )


def failing_names(minutes: Mapping[int, MinuteRuns], last: int) -> dict[str, Runs]:
    """Return the job names of which most runs failed in the minutes up to `last`, those with most failures first.

    A name is left out if nearly all runs of its latest minute completed, since it works again.
    """
    recent = [
        grouped((name, runs) for (_, name), runs in minutes[minute].jobs.items() if name != OTHERS and runs.ended)
        for minute in range(last - BURST_MINUTES + 1, last + 1)
        if minute in minutes
    ]
    latest = {name: runs for one in recent for name, runs in one.items()}
    failing = [
        (name, runs)
        for name, runs in grouped(row for one in recent for row in one.items()).items()
        if runs.raised >= max(FAILED_MIN, runs.completed + 1) and latest[name].failed_share >= SHARE_MIN
    ]
    return dict(sorted(failing, key=lambda one: -one[1].raised))


def failing_since(minutes: Mapping[int, MinuteRuns], name: str, last: int) -> int | None:
    """Return the first minute of a job name's series of failures that lasted until about minute `last`.

    A minute in which nearly all its runs completed ends a series. Return None if there is none, or if it has gone on
    from the first of the minutes, and so may be older.
    """
    first = None
    for minute in sorted((one for one in minutes if one <= last), reverse=True):
        runs = all_runs(runs for key, runs in minutes[minute].jobs.items() if key[1] == name)
        if runs.failed_share >= SHARE_MIN:
            first = minute
        elif runs.ended and (first is not None or minute <= last - BURST_MINUTES):
            return first
    return None if first is None or first == min(minutes) else first


def scale_top(highest: float) -> int:
    """Return the least round number from `highest` on whose half is whole too."""
    tops: Iterator[int] = (factor * 10**power for power in count() for factor in (2, 4, 6, 8, 10))
    return next(top for top in tops if top >= highest)
