"""The decision which ticks of a cron entry fire now. The Scheduler applies it by compare-and-set on `last_tick`.

A tick may fire up to `window_s` after its time. An older one is missed permanently. Of the ticks within the window:
- "once", the default, fires only the newest. Its default window has no end.
- "skip" and "all" fire every one, oldest first. They differ only in the default window: 60 s for "skip" (a failover,
  not an outage), a day for "all".

Ticks up to `last_tick` are decided. If the clock is set back, the leader moves `last_tick` with it, and `fired_spans`
keeps the ticks that have fired from firing again. Ticks that come due while the entry is paused never fire.
"""

from __future__ import annotations

import hashlib
import re
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.body import read_body
from callboard.core.checks import DELAY_MAX_S, did_you_mean
from callboard.core.codec import SEALED
from callboard.core.errors import CodecError, InvalidSchedule
from callboard.core.records import Tick
from callboard.core.scheduling.cron import newest_tick, next_after, parse, ticks_between
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.text.printable import span

if TYPE_CHECKING:
    from callboard.core.records import NewJob, ScheduleRow

DEFAULT_WINDOW_S: Final = {"skip": 60.0, "once": float(DELAY_MAX_S), "all": 86_400.0}
"""Policies for missed ticks, and the window of each where none is given, in seconds."""
DEFAULT_MISSED: Final = "once"
AHEAD_MAX_MS: Final = 60_000
"""The time by which a last tick may be ahead of the store's clock before it is moved back."""
_FIRED_BEFORE: Final = "it has fired before the store's clock was set back"
_SPANS_MAX: Final = 8
_SPANS_KEPT: Final = 4
STEPS_MAX: Final = 100
"""The maximum ticks fired per decision (one for a workflow). The next decision follows at once with the rest."""
MISSED_MAX: Final = 1_000
"""The cap on the count of missed ticks in the event."""
_TICK_ID: Final = re.compile(r"cron(?:-digest)?:.+?:([0-9]{8}T[0-9]{6}Z)(?:~.*)?")
NAME_PLAIN_MAX: Final = 150
"""Schedule names up to this length appear verbatim in their jobs' ids."""


class TickStep(NamedTuple):
    """One compare-and-set: move `last_tick` from last_tick_ms to tick_ms, and push the job if it fires."""

    last_tick_ms: int
    tick_ms: int
    fires: bool


class Decision(NamedTuple):
    """The actions due for a schedule.

    Attributes:
        steps: The steps in order. If one finds a different last_tick, the rest are void and the row must be reread.
        missed: The number of skipped ticks, counted up to MISSED_MAX.
        next_ms: The store time of the next check, which is immediate if it has passed; None for never.
    """

    steps: tuple[TickStep, ...]
    missed: int
    next_ms: int | None


def check_policy(missed: str) -> str:
    """Validate a policy for missed ticks.

    Raises:
        InvalidSchedule: It is not "skip", "once" or "all".
    """
    if missed not in DEFAULT_WINDOW_S:
        hint = did_you_mean(missed, DEFAULT_WINDOW_S)
        raise InvalidSchedule(f"missed={missed!r} is not a policy for missed ticks{hint}; use 'skip', 'once' or 'all'")
    return missed


def due(row: ScheduleRow, now_ms: int) -> Decision:
    """Decide which ticks fire now.

    Args:
        row: The entry as the store has it.
        now_ms: The store's clock.

    Raises:
        InvalidSchedule: The row is unreadable or encrypted, or its expression, zone, policy or window is invalid
            because another version wrote it.
    """
    if row.unreadable:
        raise InvalidSchedule(row.unreadable)
    if row.job.body.startswith(SEALED):
        raise InvalidSchedule(
            f"the schedule {row.name!r} is encrypted, and this node has no payload key "
            "(CALLBOARD_PAYLOAD_KEY): it does not fire while this node leads"
        )
    policy = check_policy(row.missed)
    if not 0 <= row.window_s <= DELAY_MAX_S:
        raise InvalidSchedule(
            f"the window of schedule {row.name!r} must be 0 to {DELAY_MAX_S:.0f} seconds, not {row.window_s!r}"
        )
    cron = parse(row.cron, row.timezone)
    if row.paused:
        return Decision((), 0, None)
    last = row.last_tick_ms
    first = next_after(cron, last)
    if first is None or first > now_ms:
        return Decision((), 0, first)
    too_late = max(last, now_ms - round(row.window_s * 1000) - 1)  # a tick up to this instant fires no more
    if policy == "once":
        newest = newest_tick(cron, too_late, now_ms)
        fires: tuple[int, ...] = () if newest is None else (newest,)
        passed_until = now_ms if newest is None else newest - 1
    else:
        fires = ticks_between(cron, too_late, now_ms, 1 if row.steps else STEPS_MAX)
        passed_until = too_late
    missed = len(ticks_between(cron, last, passed_until, MISSED_MAX))
    passed = newest_tick(cron, last, passed_until) if missed and not fires else None
    steps = _steps(row, fires) if passed is None else (TickStep(last, passed, fires=False),)
    return Decision(steps, missed, next_after(cron, steps[-1].tick_ms if steps else last))


def _steps(row: ScheduleRow, ticks: tuple[int, ...]) -> tuple[TickStep, ...]:
    """Chain one compare-and-set per tick. The first also skips the ticks missed before it."""
    return tuple(
        TickStep(before, tick, fires=not _has_fired(row, tick))
        for before, tick in zip((row.last_tick_ms, *ticks), ticks, strict=False)
    )


def _has_fired(row: ScheduleRow, tick_ms: int) -> bool:
    return any(first <= tick_ms <= last for first, last in row.fired_spans)


def skips_of(row: ScheduleRow, decision: Decision) -> dict[str, int]:
    """Return the number of a decision's ticks that don't fire, by reason."""
    has_newer = row.missed == "once" and any(step.fires for step in decision.steps)
    skips = {
        "a later tick fires in its place" if has_newer else _too_late(row): decision.missed,
        _FIRED_BEFORE: sum(_has_fired(row, step.tick_ms) for step in decision.steps),
    }
    return {reason: ticks for reason, ticks in skips.items() if ticks}


def _too_late(row: ScheduleRow) -> str:
    return f"it is over {span(round(row.window_s * 1000))} late"


def after_firing(row: ScheduleRow, tick_ms: int) -> ScheduleRow:
    """Return an entry with this tick among its `fired_spans`.

    Beyond their limit, the two older spans with the shortest gap become one. So a jump of the clock stays known.
    """
    spans = sorted([*row.fired_spans, (tick_ms, tick_ms)])
    at = spans.index((tick_ms, tick_ms))
    with suppress(InvalidSchedule):  # then it begins a span of its own
        if at and (next_after(parse(row.cron, row.timezone), spans[at - 1][1]) or 0) >= tick_ms:
            spans[at - 1 : at + 1] = [(spans[at - 1][0], max(tick_ms, spans[at - 1][1]))]
    if len(spans) > _SPANS_MAX:
        gaps = [at for at in range(1, len(spans)) if not spans[at - 1][1] <= tick_ms < spans[at][0]][:-_SPANS_KEPT]
        at = min(gaps, key=lambda at: spans[at][0] - spans[at - 1][1])
        spans[at - 1 : at + 1] = [(spans[at - 1][0], max(spans[at - 1][1], spans[at][1]))]
    return row._replace(fired_spans=tuple(spans))


def rewound(row: ScheduleRow, now_ms: int) -> ScheduleRow:
    """Return an entry that goes on from now, if its last tick is ahead of the clock."""
    if row.fired_ms is not None and not _has_fired(row, row.fired_ms):  # the tick was stored without its span
        row = after_firing(row, row.fired_ms)
    return row._replace(last_tick_ms=min(row.last_tick_ms, now_ms))


def last_run(row: ScheduleRow) -> tuple[int, str] | None:
    """Return the time and the id of the last job that an entry has made, at a tick or by hand."""
    if (run := row.manual_run) is not None and run.after_ms == (row.fired_ms or 0):
        return run.at_ms, run.job_id
    return None if row.fired_ms is None else (row.fired_ms, tick_job_id(row.name, row.fired_ms))


def overdue(row: ScheduleRow, now_ms: int) -> tuple[NewJob, ...]:
    """Return the jobs of all due ticks, oldest first, for a caller about to replace the entry's expression.

    An unreadable entry does not fire, so it has none.
    """
    jobs: list[NewJob] = []
    try:
        while steps := due(row, now_ms).steps:
            jobs += [job for step in steps if step.fires for job in tick_jobs(row, step.tick_ms)]
            row = row._replace(last_tick_ms=steps[-1].tick_ms)
    except InvalidSchedule, CodecError:
        return ()
    return tuple(jobs)


def pushed_jobs(row: ScheduleRow, job_id: str) -> tuple[NewJob, ...]:
    """Return the entry's job under this id or, for a workflow, all its jobs with the workflow's own first."""
    if row.job.name != FLOW_NAME:
        return (replace(row.job, id=job_id),)
    from callboard.core.workflows.copies import with_id  # noqa: PLC0415 - only needed for such entries

    return tuple(with_id([row.job, *row.steps], job_id))


def tick_jobs(row: ScheduleRow, tick_ms: int) -> tuple[NewJob, ...]:
    """Return the jobs that a tick pushes."""
    return pushed_jobs(row, tick_job_id(row.name, tick_ms))


def job_name(job: NewJob) -> str:
    """Return the name of an entry's job, or of its workflow if that is readable."""
    if job.name != FLOW_NAME:
        return job.name
    try:
        return str(read_body(job.body).arguments.get("name", job.name))
    except CodecError:
        return job.name


def ticks_of(row: ScheduleRow, decision: Decision) -> list[Tick]:
    """Convert a decision into ticks, which the store applies in order."""
    return [
        Tick(row.name, step.last_tick_ms, step.tick_ms, tick_jobs(row, step.tick_ms))
        if step.fires
        else Tick(row.name, *step[:2], reason=_FIRED_BEFORE if _has_fired(row, step.tick_ms) else _too_late(row))
        for step in decision.steps
    ]


def tick_job_id(name: str, tick_ms: int) -> str:
    """Return the job id for a tick. It is deterministic, so a tick that is pushed twice makes one job.

    At most 200 characters: `cron:NAME:20260329T010000Z`, or a digest of the name where it is long.
    """
    stamp = datetime.fromtimestamp(tick_ms // 1000, UTC).strftime("%Y%m%dT%H%M%SZ")
    if len(name) > NAME_PLAIN_MAX:
        return f"cron-digest:{hashlib.sha256(name.encode()).hexdigest()}:{stamp}"
    return f"cron:{name}:{stamp}"


def tick_of(job_id: str) -> datetime | None:
    """Return the tick that pushed a job or its workflow, by `tick_job_id`. None for other jobs."""
    found = _TICK_ID.fullmatch(job_id)
    try:
        return None if found is None else datetime.strptime(found[1], "%Y%m%dT%H%M%S%z")
    except ValueError:  # a program has chosen this id
        return None


def next_tick(entry: ScheduleRow, now_ms: int) -> int | None:
    """Return an entry's first tick after now, or None if it won't fire. Raises InvalidSchedule."""
    if entry.paused or entry.unreadable:
        return None
    return next_after(parse(entry.cron, entry.timezone), max(entry.last_tick_ms, now_ms))
