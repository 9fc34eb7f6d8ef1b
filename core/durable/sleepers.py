"""Sleeping jobs: their state, waits and deadlines."""

from __future__ import annotations

import shlex
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.checks import DELAY_MAX_S
from callboard.core.durable.primitives import WORDING
from callboard.core.durable.steps import WaitKind
from callboard.core.lifecycle import Event
from callboard.core.records import JobState
from callboard.core.storage.ids import MEMBER
from callboard.core.storage.wait_lists import ADMIT_LATER
from callboard.core.text.printable import span

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.durable.events import Awaited
    from callboard.core.records import JobRecord

_ENDLESS_MS: Final = round(DELAY_MAX_S - 86_400) * 1000
"""A wait without a deadline is stored as the maximum delay, minus the time that the job took to suspend."""
NAMED_MAX: Final = 8
"""The maximum number of waits that one sentence names."""
_DESCRIBED_MAX: Final = 3


# A job's sleep state and wake time, derived from its record. Waiting for an event or a job also counts as sleep.


def is_asleep(job: JobRecord) -> bool:
    """Return True if the job's last execution ended in a sleep, and it is still delayed, with or without limit keys."""
    if not job.history or (job.history[-1].end, job.history[-1].token) != (Event.SLEEP.value, job.token):
        return False  # a run that completed it is not in its history, and a workflow's job may run again after that
    return job.state is JobState.DELAYED or (job.state is JobState.WAITING and job.list_name == ADMIT_LATER)


def wakes_ms(job: JobRecord) -> int | None:
    """Return a sleeping job's latest wake time, or None if it has no deadline."""
    at_ms = job.due_ms if job.state is JobState.DELAYED else job.position
    return None if at_ms - job.history[-1].ended_ms >= _ENDLESS_MS else at_ms


def due_ms_of(job: JobRecord) -> int | None:
    """Return a job's due time, or None if it waits for something other than time, or did so until it ended."""
    if is_asleep(job):
        return wakes_ms(job)
    if job.list_name == ADMIT_LATER:
        return job.position
    slept = job.history[-1] if job.history and job.history[-1].end == Event.SLEEP.value else None
    return None if slept and job.due_ms - slept.ended_ms >= _ENDLESS_MS else job.due_ms or None


class Sleeper(NamedTuple):
    """A job that is asleep.

    Attributes:
        waits: All its waits, each event once. Empty if it recorded none that this version can read.
        answered: A wait that has been satisfied, for which the leader has yet to wake the job.
        progress: The progress of its children, by id.
        attempts: The failed attempts of steps that are waiting to retry, by name.
    """

    job: JobRecord
    waits: Sequence[Awaited] = ()
    answered: Awaited | None = None
    progress: Mapping[str, str] = MappingProxyType({})
    attempts: Mapping[str, int] = MappingProxyType({})

    @property
    def nearest(self) -> Awaited | None:
        """The wait with the nearest deadline, else the first one."""
        return min(self.waits, key=lambda one: (one.until_ms is None, one.until_ms or 0), default=None)

    def is_due(self, now_ms: int) -> bool:
        """Return True if one of its deadlines has passed."""
        ends_ms = (wakes_ms(self.job), *(one.until_ms for one in self.waits))
        return any(one is not None and one <= now_ms for one in ends_ms)

    def asks(self, now_ms: int) -> list[str]:
        """Return the names of the events that would wake it now."""
        return (
            []
            if self.answered or self.is_due(now_ms)
            else [one.name for one in self.waits if one.what is WaitKind.EVENT]
        )

    def describe(self, awaited: Awaited) -> str:
        """Return the words for one of its waits."""
        if awaited.what is WaitKind.JOB and awaited.mailbox_id == self.job.id:
            return f"the compensations of {awaited.name}"
        if awaited.what is WaitKind.TIME and awaited.name in self.attempts:
            return f"attempt {self.attempts[awaited.name] + 1:,} of its step {awaited.name!r}"
        if awaited.what is WaitKind.TIME and len(self.waits) != 1:
            return f"its timer {awaited.name!r}"
        progress = self.progress.get(awaited.mailbox_id) if awaited.what is WaitKind.JOB else None
        return WORDING[awaited.what].noun.format(name=awaited.name) + (f" ({progress})" if progress else "")


def send_command(mailbox_id: str, name: str) -> str:
    """Return the shell command that sends an event."""
    no_options = ["--"] if mailbox_id.startswith("-") or name.startswith("-") else []
    return shlex.join(["callboard", "send", *no_options, mailbox_id, name])


def describe_asleep(one: Sleeper, now_ms: int, who: str = "it", *, hints: bool = True) -> tuple[str, str]:
    """Return a reason code for scripts, and a sentence. `hints` adds the commands to type."""
    awaited = one.answered or one.nearest
    if awaited is None:
        if one.is_due(now_ms):  # the state of a job with limit keys after it was woken
            return "waking", f"{who} has slept or waited, and that is over: the leader lets it go on within seconds"
        at_ms = wakes_ms(one.job)
        end = "until it is woken" if at_ms is None else f"for another {span(at_ms - now_ms)} at most"
        return "asleep", f"{who} sleeps {end}; the store does not say what it waits for"
    what = one.describe(awaited)
    if one.answered or one.is_due(now_ms):
        how = f"that has {'ended' if awaited.what is WaitKind.JOB else 'come'}" if one.answered else "the time is over"
        return "waking", f"{who} waited for {what}, and {how}: the leader wakes it within seconds"
    if len(one.waits) > 1:
        kinds = {each.what for each in one.waits}
        kind = WaitKind.EVENT if WaitKind.EVENT in kinds else max(kinds)
        return WORDING[kind].code, f"{who} {_several(one, awaited, now_ms, hints=hints)}"
    wording = WORDING[awaited.what]
    text = wording.without_deadline if awaited.until_ms is None else wording.with_deadline
    if awaited.what is WaitKind.TIME and awaited.name in one.attempts:
        text = "waits for {noun}, which is due in {left}"
    text += _expires(one.job, awaited, now_ms)
    if hints and wording.hint and (awaited.what, awaited.mailbox_id) != (WaitKind.JOB, one.job.id):
        text += f"; {wording.hint}"
    return wording.code, f"{who} " + text.format(
        noun=what,
        name=awaited.name,
        id=shlex.quote(awaited.mailbox_id),
        since=span(max(0, now_ms - awaited.since_ms)),
        left=span((awaited.until_ms or now_ms) - now_ms),
        send=send_command(awaited.mailbox_id, awaited.name),
    )


def _several(one: Sleeper, nearest: Awaited, now_ms: int, *, hints: bool) -> str:
    things = sorted((each for each in one.waits if each.what is not WaitKind.TIME), key=lambda each: each.what) or [
        nearest
    ]
    named, more = things[:NAMED_MAX], len(things) - NAMED_MAX
    *first, last = [*map(one.describe, named), *([f"{more:,} more"] if more > 0 else [])]
    since = span(max(0, now_ms - min(each.since_ms for each in one.waits)))
    end = (
        ", without a deadline"
        if nearest.until_ms is None
        else (f"; the nearest deadline ({nearest.name!r}) is in {span(nearest.until_ms - now_ms)}")
    )
    sends = " or ".join(
        f"`{send_command(each.mailbox_id, each.name)}`" for each in named if each.what is WaitKind.EVENT
    )
    commands = f"; {sends} sends an event" if hints and sends else ""
    if hints and things[-1].what is WaitKind.JOB:
        commands += f"; `callboard job {shlex.quote(one.job.id)}` lists its children"
    listed = f"{', '.join(first)} and {last}" if first else last
    return f"has waited for {listed} for {since}{end}{_expires(one.job, nearest, now_ms)}{commands}"


def _expires(job: JobRecord, awaited: Awaited, now_ms: int) -> str:
    if job.expires_ms is None or (awaited.until_ms is not None and awaited.until_ms <= job.expires_ms):
        return ""
    return f", but it expires in {span(job.expires_ms - now_ms)}" if job.expires_ms > now_ms else ", but it has expired"


def describe_steps_asleep(sleepers: Sequence[Sleeper], now_ms: int, *, hints: bool = True) -> str:
    """Return sentences about a workflow's or step's sleeping jobs to append, with those awaiting events first."""
    first = sorted(sleepers, key=lambda one: not one.asks(now_ms))[:_DESCRIBED_MAX]
    sentences = [
        describe_asleep(one, now_ms, f"Step {one.job.id.partition(MEMBER)[2]}", hints=hints)[1] for one in first
    ]
    more = ["More of its jobs sleep or wait"] if len(sleepers) > len(first) else []
    return "".join(f". {sentence}" for sentence in (*sentences, *more))
