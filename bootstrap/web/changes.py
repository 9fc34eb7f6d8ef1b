"""The Changes page: an anomaly, the changes that preceded it, and buttons to undo them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import NotFound
from callboard.core.monitoring.anomalies import (
    BACK_MS,
    LIKELY,
    RankedChange,
    Sort,
    anomaly_at,
    gravity,
    same_in,
    suspects,
)
from callboard.core.monitoring.changes import DEPLOY, KEPT_MS, LEADER, some, was_of, words_of
from callboard.core.monitoring.minutes import MINUTE_MS, OTHERS
from callboard.core.monitoring.rollups import HOUR, SCALES, finest_at, joined
from callboard.core.monitoring.runs import all_runs
from callboard.core.text.printable import count, span
from callboard.web import charts
from callboard.web.axis import changes_since, kind_of, link_to, marks, minute_in
from callboard.web.charts import number
from callboard.web.page_context import period_of, scale_of, since_first_step
from callboard.web.undo import undo_button

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from markupsafe import Markup

    from callboard.core.monitoring.anomalies import Anomaly
    from callboard.core.monitoring.changes import Changed
    from callboard.core.monitoring.rollups import Period, Rollup, Scale
    from callboard.core.monitoring.runs import JobKey, Runs
    from callboard.web.commands import Ask
    from callboard.web.page_context import PageContext

SUSPECTS_MAX: Final = 6
LISTED_MAX: Final = 50
TICKS: Final = 4
_MINUTES_SHOWN_MAX: Final = 120
_BEGAN: Final = {
    Sort.FAILS: "{} began to fail",
    Sort.SLOWS: "{} became slow",
    Sort.STANDS: "{} came to a standstill",
    Sort.PILES: "jobs began to pile up in {}",
}
SAME_SHARE: Final = 0.2
"""Smaller relative differences are ignored."""
SLOWER: Final = 2
_UNKNOWN: Final = "?"


class Line(NamedTuple):
    """A listed change. `words` is its `ChangeText.parts`."""

    kind: str
    when: str
    href: str
    words: tuple[str, str, str, str]
    remark: str
    back: Ask | None
    about: str


class Then(NamedTuple):
    """The moment that the page examines.

    Attributes:
        minute: The start of the anomaly, else the requested minute, else None.
        period: The finest-grained period that shows it.
    """

    minute: int | None
    anomaly: Anomaly | None
    period: Period

    def during(self) -> tuple[Rollup, Rollup, int, int]:
        """Sum the steps of the anomaly, else of the minute, else of the whole period.

        Returns:
            The sum, the same sum for the baseline period, and the indexes of the first and last step.
        """
        period, one = self.period, self.anomaly
        minutes = (
            (one.first, one.last)
            if one
            else (period.first, period.last)
            if self.minute is None
            else (self.minute, self.minute)
        )
        first, last = (period.step_of(min(minute, period.last)) or 0 for minute in minutes)
        return joined(period.steps[first : last + 1]), joined(period.before[first : last + 1]), first, last


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables. Raises InvalidArgument or NotFound for a bad minute."""
    now_ms, asked = context.now.now_ms, _requested_minute(context)
    kept = _retained_scales(now_ms // MINUTE_MS, asked)
    shown = _around(context, scale_of(context) if scale_of(context) in kept else kept[0], asked)
    then = context.reads.get(("then", shown.scale.name, asked), lambda: _moment(context, shown, asked))
    drawn = since_first_step(shown) if asked is None or asked >= since_first_step(shown).first else shown
    first_ms, last_ms = shown.first * MINUTE_MS, shown.minute_of(shown.scale.steps) * MINUTE_MS
    live = shown.last >= now_ms // MINUTE_MS - 1
    read = changes_since(context, first_ms - BACK_MS)
    before = _suspects(then, read.changes)
    cause = before[0].change if before and before[0].weight >= LIKELY else None
    listed = {id(one.change) for one in before}
    rest = [
        RankedChange(one)
        for one in reversed(read.changes)
        if first_ms <= one.at_ms and (live or one.at_ms < last_ms) and id(one) not in listed
    ]
    lines = _Lines(context, read.changes, then, cause)
    when = "" if then.minute is None else context.times.day(then.minute * MINUTE_MS, now_ms)
    at = asked if then.minute is None else then.minute
    return {
        "sentence": _sentence(then, when, cause, shown.scale, len(rest), now_ms // MINUTE_MS),
        "under": _subheading(then),
        "when": when,
        "scale": drawn.scale,
        "broke": then.anomaly is not None,
        "ranges": [
            (
                one.name.title(),
                context.to.page("changes", span=one.name) if asked is None else link_to(context, asked, span=one.name),
                one is shown.scale,
            )
            for one in kept
        ],
        "link": None if at is None else link_to(context, at, span=shown.scale.name),
        **_axis(context, drawn, at),
        "lately": span(last_steps(shown.scale) * shown.scale.step_minutes * MINUTE_MS),
        "rows": Focus(drawn, then.anomaly).rows(),
        "marks": marks(context, drawn.first * MINUTE_MS, last_ms, cause),
        "last_ms": last_ms,
        "before": list(map(lines.suspect, before)),
        "back": span(BACK_MS),
        "rest": list(map(lines.line, rest[:LISTED_MAX])),
        "more": len(rest) - LISTED_MAX,
        "left_out": [
            *shown.left_out,
            *([f"Changes that can't be read are left out: {read.unreadable:,}."] if read.unreadable else []),
        ],
    }


def _axis(context: PageContext, shown: Period, minute: int | None) -> dict[str, Any]:
    """Return a minute's position in percent, and the axis labels."""
    minutes, form = (
        shown.scale.steps * shown.scale.step_minutes,
        "%H:%M" if shown.scale.step_minutes == 1 else "%a %H:%M",
    )
    x = None if minute is None else max(0.0, min(100.0, (minute - shown.first) / minutes * 100))
    ticks = [context.times.at((shown.first + minutes * tick // TICKS) * MINUTE_MS, form) for tick in range(TICKS + 1)]
    return {"x": None if x is None else number(x), "ticks": ticks}


def _requested_minute(context: PageContext) -> int | None:
    """Return the minute in the URL, capped at the current one."""
    if not context.query.get("at"):
        return None
    minute, now_ms = minute_in(context.query["at"]), context.now.now_ms
    if (minute + 1) * MINUTE_MS <= now_ms - KEPT_MS - max(one.step_minutes for one in SCALES.values()) * MINUTE_MS:
        raise NotFound(
            f"changes are kept for a week, and {context.times.at(minute * MINUTE_MS, '%d %b %Y, %H:%M')} is longer ago"
        )
    return min(minute, now_ms // MINUTE_MS)


def _retained_scales(now_minute: int, minute: int | None) -> list[Scale]:
    """Return the scales whose history still covers a minute, finest first."""
    finest = HOUR if minute is None else finest_at(minute, now_minute)
    return [one for one in SCALES.values() if one.step_minutes >= finest.step_minutes]


def _around(context: PageContext, scale: Scale, minute: int | None) -> Period:
    """Return the period whose last quarter starts at a minute, or the one that ends now."""
    last = None if minute is None else (minute // scale.step_minutes + scale.steps // TICKS) * scale.step_minutes - 1
    return period_of(context, scale, None if last is None or last >= context.now.now_ms // MINUTE_MS - 1 else last)


def _moment(context: PageContext, shown: Period, asked: int | None) -> Then:
    """Find the anomaly at a minute on the finest scale, or else an older one in the displayed period."""
    if asked is None:
        # Coarse steps hide short anomalies.
        periods = [period_of(context, one) for one in SCALES.values() if one.step_minutes <= shown.scale.step_minutes]
        found = [(anomaly, period) for period in periods if (anomaly := anomaly_at(period, None)) is not None]
        if not found:
            return Then(None, None, shown)
        gravest, its_period = max(found, key=lambda one: gravity(*one))
        return _refined(context, Then(gravest.first, gravest, its_period))
    period = _around(context, _retained_scales(context.now.now_ms // MINUTE_MS, asked)[0], asked)
    if (anomaly := anomaly_at(period, min(asked, period.last))) is not None:
        return Then(anomaly.first, anomaly, period)
    if shown.scale is not period.scale and (anomaly := anomaly_at(shown, asked)) and anomaly.first < period.first:
        return _refined(context, Then(anomaly.first, anomaly, shown))
    return Then(asked, None, period)


def _refined(context: PageContext, found: Then) -> Then:
    """Locate the same anomaly on the finest retained scale that shows it."""
    for scale in reversed(_retained_scales(context.now.now_ms // MINUTE_MS, found.minute)):
        coarse = found.period.scale.step_minutes
        if found.anomaly is not None and scale.step_minutes < coarse:
            period = _around(context, scale, found.anomaly.first + coarse - 1)
            if (anomaly := same_in(period, found.anomaly, coarse)) is not None:
                found = Then(anomaly.first, anomaly, period)
    return found


def _suspects(then: Then, changes: Sequence[Changed]) -> list[RankedChange]:
    if then.minute is None:
        return []
    minutes = then.period.scale.step_minutes if then.anomaly else 1
    return suspects(
        changes, then.minute * MINUTE_MS, (then.minute + minutes) * MINUTE_MS, then.anomaly, then.during()[0].nodes
    )[:SUSPECTS_MAX]


def _sentence(then: Then, when: str, cause: Changed | None, scale: Scale, changes: int, now_minute: int) -> str:
    known, one, at = then.during()[0].minutes, then.anomaly, "On" if "," in when else "At"
    if then.minute is None:
        changed = count(changes, "change") if changes else "No change is known"
        calm = (
            "nothing began to go wrong"
            if scale is HOUR
            else (f"no trouble shows in steps of {span(scale.step_minutes * MINUTE_MS)}")
        )
        return f"{changed} in the last {scale.name}; {calm if known else 'no node recorded statistics'}."
    if one is None:
        if then.minute >= now_minute:
            return f"{when} is not over yet."
        return f"{at} {when}, nothing began to go wrong." if known else f"No node recorded statistics for {when}."
    step = then.period.scale.step_minutes
    began = f"{at if step == 1 else f'Within {step} minutes from'} {when}, "
    began += _BEGAN[one.sort].format(one.name or one.queues[0])
    if cause is None:
        return f"{began}."
    words = words_of(cause)
    what = (
        f"version {cause.fields.get('version')} came"
        if cause.what == DEPLOY
        else (f"{words.parts[0]} began to lead" if cause.what == LEADER else words.text)
    )
    apart = _time_between(cause, one.first)
    return f"{began}: {f'{apart} after' if apart else 'just when'} {what}."


def _time_between(change: Changed, minute: int) -> str:
    """Format the time from a change to a later minute. Return "" if the change was not earlier."""
    minutes = minute - change.at_ms // MINUTE_MS
    if minutes >= _MINUTES_SHOWN_MAX:
        return span(minutes * MINUTE_MS)
    return f"{minutes} minute{'' if minutes == 1 else 's'}" if minutes > 0 else ""


def _subheading(then: Then) -> str:
    """Return the subheading, with figures for the time that the headline describes."""
    focus, (now, before, first, last) = Focus(then.period, then.anomaly), then.during()
    if not now.minutes:
        return "Nodes record each minute after it ends."
    runs, took_before_s = focus.runs(now), focus.runs(before).p95_s
    text = f"{count(runs.ended, 'run')} ended"
    if runs.raised:
        kind = runs.chief_error
        chiefly = "" if not kind else f" with {kind}" if runs.errors[kind] >= runs.raised else f", chiefly with {kind}"
        percent = round(runs.failed_share * 100) or "under 1"
        text = f"{runs.raised:,} of {runs.ended:,} runs failed ({percent} %){chiefly}"
    if runs.p95_s and took_before_s and runs.p95_s >= SLOWER * took_before_s:
        times = runs.p95_s / took_before_s
        text += f"; a run took {times:,.0f} times as long as {then.period.scale.before} at this hour"
    if then.anomaly is None:
        return f"{text}."
    waiting, growth = focus.waiting(then.period.steps[last]), round(focus.growth(first, last))
    more = f"; {growth:,} more each minute" if growth > 0 else ""
    return f"{text}. {waiting:,} waited{more}." if waiting else f"{text}."


class _Lines:
    """A builder of rows for changes."""

    def __init__(self, context: PageContext, changes: Sequence[Changed], then: Then, cause: Changed | None) -> None:
        self._context = context
        self._newest = {one.subject: one for one in changes}
        self._anomaly = then.anomaly
        self._cause = cause

    def suspect(self, found: RankedChange) -> Line:
        line = self.line(found)
        if self._anomaly is None or found.change is not self._cause:
            return line
        apart = _time_between(found.change, self._anomaly.first)
        remark = "; ".join(filter(None, (line.remark, f"{apart} before it began" if apart else "just when it began")))
        return line._replace(kind=f"{line.kind} cause", remark=f"{remark}. {found.sign}".strip())

    def line(self, found: RankedChange) -> Line:
        context, one = self._context, found.change
        when = context.when(one.at_ms)
        was = was_of(one, context.when)
        remark = was if one is self._cause else ". ".join(filter(None, (was, found.sign)))
        return Line(
            kind_of(one),
            when,
            link_to(context, one.at_ms // MINUTE_MS),
            words_of(one).parts,
            remark,
            undo_button(context, one) if self._newest[one.subject] is one else None,
            f"{one.about}, {when}",
        )


def last_steps(scale: Scale) -> int:
    """Return the number of final steps that the figures beside a chart cover."""
    return 5 if scale.step_minutes == 1 else 2


class ChartRow(NamedTuple):
    """A chart row. `tone` is the CSS class of the comment `summary`."""

    name: str
    remark: str
    value: str
    past: Markup
    summary: str = ""
    tone: str = "same"


class Focus:
    """The jobs that an anomaly affects, or all jobs if there is none."""

    def __init__(self, period: Period, anomaly: Anomaly | None) -> None:
        self._period = period
        self._anomaly = anomaly
        self._last = last_steps(period.scale)
        self.name = "" if anomaly is None else anomaly.name or anomaly.queues[0]

    def _has(self, key: JobKey) -> bool:
        one = self._anomaly
        return one is None or (key[1] == one.name if one.name else key[0] in one.queues)

    def runs(self, step: Rollup, *, others: bool = False) -> Runs:
        """Return the runs in focus or, with `others`, all the rest."""
        return all_runs(runs for key, runs in step.jobs.items() if self._has(key) is not others)

    def waiting(self, step: Rollup) -> int | None:
        """Count the jobs that waited in the affected queues. Return None if no leader counted them."""
        one = self._anomaly
        return (
            sum(seen.ready for queue, seen in step.waiting.items() if one is None or queue in one.queues)
            if step.led
            else None
        )

    def growth(self, first: int, last: int) -> float:
        """Return backlog growth per minute between two steps, or 0 for coarse steps, which store only a maximum."""
        if self._period.scale.step_minutes > 1:
            return 0.0
        known = [
            (at, jobs)
            for at in range(max(0, first), last + 1)
            if (jobs := self.waiting(self._period.steps[at])) is not None
        ]
        minutes = known[-1][0] - known[0][0] if known else 0
        return (known[-1][1] - known[0][1]) / minutes if minutes else 0.0

    def rows(self) -> list[ChartRow]:
        """Return the rows for the jobs in focus, and one for all others."""
        found = [
            self._finished("Finished", f"{self.name}, a minute" if self.name else "a minute", others=False),
            self._duration_row(),
            self._waiting(),
        ]
        rest = {key: runs.ended for key, runs in self._period.total.jobs.items() if not self._has(key)}
        names = list(dict.fromkeys(name for _, name in sorted(rest, key=lambda key: -rest[key]) if name != OTHERS))
        if rest:
            found.append(self._finished(some(names, len(names)) or "All others", "finished a minute", others=True))
        return found

    def _lines(self, value: Callable[[Rollup], float | None]) -> tuple[list[float | None], list[float | None]]:
        """Return the values of the period's steps and of the baseline's, with None for missing data."""
        now, before = (
            [value(step) if step.minutes else None for step in steps]
            for steps in (self._period.steps, self._period.before)
        )
        return now, before

    def _ends(self) -> tuple[Rollup, Rollup]:
        return joined(self._period.steps[-self._last :]), joined(self._period.before[-self._last :])

    def _finished(self, name: str, remark: str, *, others: bool) -> ChartRow:
        def rate(step: Rollup) -> float:
            return step.a_minute(self.runs(step, others=others).completed)

        (now, before), (end, end_before), word = self._lines(rate), self._ends(), self._period.scale.before
        raised = [step.a_minute(self.runs(step, others=others).raised) for step in self._period.steps]
        label = f"{name}: completed, failed below; dotted: {word}"
        past = charts.bars([one or 0 for one in now], raised, label, before)
        row = ChartRow(name, remark, charts.figure(rate(end)) if end.minutes else _UNKNOWN, past)
        if not end.minutes or not end_before.minutes:
            return row._replace(summary="" if end_before.minutes else f"nothing is known of {word}")
        more = rate(end) - rate(end_before)
        if abs(more) <= SAME_SHARE * rate(end_before):
            return row._replace(summary=f"as {word}")
        if not rate(end_before):
            return row._replace(summary=f"none {word}")
        percent = f"{more / rate(end_before) * 100:+,.0f}".replace("-", "\N{MINUS SIGN}")
        return row._replace(summary=f"{percent} % against {word}", tone="worse" if more < 0 else "same")

    def _duration_row(self) -> ChartRow:
        now, before = self._lines(lambda step: self.runs(step).p95_s)
        took_s, before_s = (self.runs(one).p95_s for one in self._ends())
        past = _area(now, before, "The time within which 95 of 100 runs ended", _seconds)
        worse = took_s is not None and before_s is not None and took_s >= SLOWER * before_s
        return ChartRow(
            "A job takes",
            "95th percentile",
            _seconds(took_s),
            past,
            "" if before_s is None else f"{_seconds(before_s)} {self._period.scale.before}",
            "worse" if worse else "same",
        )

    def _waiting(self) -> ChartRow:
        now, before = self._lines(self.waiting)
        where = self._anomaly.queues if self._anomaly else ()
        last = next((one for one in reversed(now[-self._last :]) if one is not None), None)
        row = ChartRow(
            "Backlog",
            f"in {some(where, len(where))}" if where else "",
            _count(last),
            _area(now, before, "Jobs that waited", _count),
        )
        growth = round(self.growth(len(now) - self._last, len(now) - 1))
        if growth and abs(growth) * self._last > SAME_SHARE / 2 * (last or 0):
            return row._replace(
                summary=f"{'grows' if growth > 0 else 'shrinks'} by {abs(growth):,} a minute",
                tone="worse" if growth > 0 else "same",
            )
        return row if before[-1] is None else row._replace(summary=f"{_count(before[-1])} {self._period.scale.before}")


def _area(
    now: Sequence[float | None], before: Sequence[float | None], label: str, describe: Callable[[float | None], str]
) -> Markup:
    top = max(one or 0 for one in (*now, *before)) or 1
    return charts.area([one or 0 for one in now], top, label, before, list(map(describe, now)))


def _seconds(took_s: float | None) -> str:
    return _UNKNOWN if took_s is None else span(took_s * 1000)


def _count(jobs: float | None) -> str:
    return _UNKNOWN if jobs is None else f"{jobs:,.0f}"
