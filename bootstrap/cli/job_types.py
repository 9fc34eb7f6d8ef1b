"""`callboard history`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from callboard.cli.options import EXIT_CODES, client_of, common_options
from callboard.cli.output import echo, echo_json, hint, instant
from callboard.cli.tables import table
from callboard.config.sources import Config
from callboard.core.monitoring.job_types import (
    WHAT_OTHERS_ARE,
    JobType,
    figure,
    headline_of,
    job_types_of,
    percent,
    quicker_than,
)
from callboard.core.monitoring.minutes import MINUTE_MS, OTHERS
from callboard.core.monitoring.rollups import HOUR, SCALES, Period
from callboard.core.text.printable import printable
from callboard.reads.periods import read_period

if TYPE_CHECKING:
    from callboard.core.monitoring.runs import Runs

_OTHERS: Final = "(others)"


@click.command("history", epilog=EXIT_CODES)
@click.option("--span", type=click.Choice(list(SCALES)), default=HOUR.name, help="How far to look back. Default: hour.")
@common_options
def history(span: str, *, as_json: bool, **flags: Any) -> None:
    """Show run time by job type, compared with an earlier period.

    \b
      callboard history
      callboard history --span week     compared with the week before

    For each job type it shows its share of the total run time, runs per minute, the 95th percentile of its duration,
    and the share of runs that failed, permanently or not. It reads the store, up to the last complete minute.
    """  # noqa: D301 - \b is click's mark for a paragraph that stays as it is
    period = read_period(client_of(Config(flags)).store, SCALES[span])
    types = job_types_of(period)
    if as_json:
        echo_json(_to_dict(period, types))
        return
    if types:
        _echo_types(period, types)
    else:
        hint(f"no job is known to have run in the last {span}; a minute counts when it is over")
    _echo_keys(period)
    for sentence in (*period.left_out, *(WHAT_OTHERS_ARE for one in types if one.name == OTHERS)):
        hint(f"note: {sentence}")


def _echo_types(period: Period, types: list[JobType]) -> None:
    if headline := headline_of(types):
        echo(printable(f"{headline} in the last {period.scale.name}"))
        echo()
    numbers = ("TIME", "A MINUTE", "95 OF 100", "FAILED")
    table(
        ("JOB", *numbers, "COMPARED", "ERROR", "QUEUES"),
        [
            (
                one.name or _OTHERS,
                percent(one.share) if one.share else "",
                figure(one.a_minute),
                quicker_than(one.runs),
                percent(one.runs.failed_share) if one.runs.raised else "",
                one.verdict.text,
                one.runs.chief_error,
                ", ".join(one.queues),
            )
            for one in types
        ],
        right=numbers,
        cut={"JOB": 20, "ERROR": 16, "QUEUES": 12},
        below=("COMPARED",),
        spare=("ERROR", "QUEUES"),
    )


def _echo_keys(period: Period) -> None:
    total = period.total
    if total.keys:
        echo()
        numbers = ("BEGAN", "A MINUTE", "MOST WAITING")
        table(
            ("KEY", *numbers),
            [
                (key or _OTHERS, use.began, figure(total.a_minute(use.began)), use.waiting)
                for key, use in sorted(total.keys.items(), key=lambda row: (row[0] == OTHERS, -sum(row[1]), row[0]))
            ],
            right=numbers,
            cut={"KEY": 20},
        )


def _to_dict(period: Period, types: list[JobType]) -> dict[str, Any]:
    """Convert the report to plain data for JSON. A null name stands for all that are not tracked separately."""
    return {
        "span": period.scale.name,
        "since": instant(period.first * MINUTE_MS),
        "until": instant((period.last + 1) * MINUTE_MS),
        "minutes": period.total.minutes,
        "compared_with": period.scale.before,
        "minutes_before": period.total_before.minutes,
        "jobs": [
            {
                "name": one.name or None,
                "queues": list(one.queues),
                "share": round(one.share, 4),
                "a_minute": round(one.a_minute, 3),
                **_runs_dict(one.runs),
                "before": _runs_dict(one.before),
                "compared": one.verdict.text or None,
                "worse": one.verdict.worse,
            }
            for one in types
        ],
        "keys": [
            {"key": key or None, "began": use.began, "most_waiting": use.waiting}
            for key, use in sorted(period.total.keys.items())
        ],
        "left_out": list(period.left_out),
    }


def _runs_dict(runs: Runs) -> dict[str, Any]:
    p95_s = runs.p95_s
    return {
        "completed": runs.completed,
        "failed": runs.failed,
        "retried": runs.retried,
        "lost": runs.lost,
        "took_s": round(runs.took_s, 3),
        "p95_s": None if p95_s is None else round(p95_s, 3),
        "errors": {kind or _OTHERS: number for kind, number in runs.errors.items()},
    }
