"""The Job types page: the run time, rate and failures of each job name."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.leader.stored_holds import read_held_names
from callboard.core.monitoring import job_types
from callboard.core.monitoring.job_types import WHAT_OTHERS_ARE, JobType, figure, percent, quicker_than
from callboard.core.monitoring.minutes import OTHERS
from callboard.core.monitoring.runs import Runs
from callboard.core.text.printable import first_names
from callboard.web import charts
from callboard.web.commands import buttons
from callboard.web.page_context import PageContext, period_of, since_first_step

if TYPE_CHECKING:
    from collections.abc import Sequence

    from markupsafe import Markup

    from callboard.core.monitoring.rollups import Period, Rollup

SHOWN: Final = 20
"""The number of job types shown by default. Those that got worse are always shown."""
SHOWN_MAX: Final = 300
_QUEUES_SHOWN: Final = 2
_MINUTE_S: Final = 60


class Line(NamedTuple):
    """A job type's row."""

    type: JobType
    queues: str
    share: str
    a_minute: str
    p95: str
    failed: str
    past: Markup


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables for the period in the URL. `types=all` expands the list."""
    period, most = period_of(context), SHOWN_MAX if context.query.get("types") == "all" else SHOWN
    variables = context.reads.get(("job types", period.scale.name, most), lambda: _variables(period, most))
    held = context.read(read_held_names)
    paused = {one.name for one in held if one.paused}
    names = [line.type.name for line in variables["lines"] if line.type.name not in {OTHERS, *paused}]
    return variables | {
        "held": [
            (one, context.exactly(one.since_ms), buttons(context, ["resume-name"], {"name": one.name})) for one in held
        ],
        "pauses": {name: buttons(context, ["pause-name"], {"name": name}) for name in names},
    }


def _variables(period: Period, most: int) -> dict[str, Any]:
    types = job_types.job_types_of(period)
    shown = [one for at, one in enumerate(types) if at < most or one.verdict.worse or one.name == OTHERS]
    period = since_first_step(period)
    now, before = ([(step, step.by_name()) for step in steps] for steps in (period.steps, period.before))
    lines = [
        Line(
            one,
            first_names(one.queues, _QUEUES_SHOWN),
            percent(one.share) if one.share else "",
            figure(one.a_minute),
            quicker_than(one.runs),
            _failed(one.runs),
            _usage_chart(one.name, now, before, period.scale.before),
        )
        for one in shown
    ]
    remarks = [*period.left_out, *(WHAT_OTHERS_ARE for one in shown if one.name == OTHERS)]
    if types and not period.total_before.minutes:
        remarks.append(f"Nothing is known of {period.scale.before}, so nothing is compared.")
    return {
        "period": period,
        "sentence": f"{job_types.headline_of(types) or 'No job has run lately'}.",
        "lines": lines,
        "more": len(types) - len(shown),
        "remarks": remarks,
    }


def _failed(runs: Runs) -> str:
    return percent(runs.failed_share) if runs.raised else ""


def _usage_chart(
    name: str,
    now: Sequence[tuple[Rollup, dict[str, Runs]]],
    before: Sequence[tuple[Rollup, dict[str, Runs]]],
    word: str,
) -> Markup:
    """Chart a job type's slot usage. The ruler shows failure rates, as its value appears in the Failed column."""
    none = Runs()
    slots, usual = (
        [step.a_minute(named.get(name, none).took_s) / _MINUTE_S if step.minutes else None for step, named in steps]
        for steps in (now, before)
    )
    held = [one or 0.0 for one in slots]
    top = max(*held, *(one or 0.0 for one in usual)) or 1.0
    label = f"Slots that {name or 'the others'} held, {figure(max(held))} at most; dotted: {word}"
    return charts.area(held, top, label, usual, [_failed(named.get(name, none)) for _, named in now])
