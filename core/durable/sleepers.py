"""Sleeping jobs: their state, waits and deadlines."""

from __future__ import annotations

import shlex
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.checks import DELAY_MAX_S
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
_CODES: Final = {WaitKind.TIME: "asleep", WaitKind.EVENT: "event", WaitKind.JOB: "run", WaitKind.MESSAGE: "message"}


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
        return [] if self.answered or self.is_due(now_ms) else [one.name for one in self.waits
                                                                if one.what is WaitKind.EVENT]

    def describe(self, awaited: Awaited) -> str:
        """Return the words for one of its waits."""
        if awaited.what is WaitKind.EVENT:
            return f"the event {awaited.name}"
        if awaited.what is WaitKind.MESSAGE:
            return f"messages ({awaited.name!r})"
        if awaited.what is WaitKind.JOB and awaited.mailbox_id == self.job.id:
            return f"the compensations of {awaited.name}"
        if awaited.what is WaitKind.JOB:
            progress = self.progress.get(awaited.mailbox_id)
            return f"its run {awaited.name!r}" + (f" ({progress})" if progress else "")
        if awaited.name in self.attempts:
            return f"attempt {self.attempts[awaited.name] + 1:,} of its step {awaited.name!r}"
        return f"{'the end of its sleep' if len(self.waits) == 1 else 'its timer'} {awaited.name!r}"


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
        return _CODES[WaitKind.EVENT if WaitKind.EVENT in kinds
                      else max(kinds)], f"{who} {_several(one, awaited, now_ms, hints=hints)}"
    since = span(max(0, now_ms - awaited.since_ms))
    left = "" if awaited.until_ms is None else span(awaited.until_ms - now_ms)
    expires = _expires(one.job, awaited, now_ms)
    if awaited.what is WaitKind.TIME and awaited.name in one.attempts:
        text = f"waits for {what}, which is due in {left}{expires}"
    elif awaited.what is WaitKind.TIME:
        text = f"has slept for {since} ({awaited.name!r}), and wakes up in {left}{expires}"
    elif awaited.what is WaitKind.JOB and awaited.mailbox_id == one.job.id:
        text = f"has waited for {what} for {since}{expires}"
    elif awaited.what is WaitKind.MESSAGE:
        end = f", and goes on in {left} at the latest" if left else ", without a deadline"
        hint = f"; `callboard post {shlex.quote(awaited.mailbox_id)} VALUE` posts one" * hints
        text = f"has waited for {what} for {since}{end}{expires}{hint}"
    elif awaited.what is WaitKind.JOB:
        hint = f"; `callboard why {shlex.quote(awaited.mailbox_id)}` says what that waits for" * hints
        text = f"has waited for {what} for {since}{expires}{hint}"
    else:
        end = f"; if none comes within {left}, it goes on without" if left else ", without a deadline"
        hint = f"; `{send_command(awaited.mailbox_id, awaited.name)}` sends it" * hints
        text = f"has waited for {what} for {since}{end}{expires}{hint}"
    return _CODES[awaited.what], f"{who} {text}"


def _several(one: Sleeper, nearest: Awaited, now_ms: int, *, hints: bool) -> str:
    things = sorted((each for each in one.waits if each.what is not WaitKind.TIME),
                    key=lambda each: each.what) or [nearest]
    named, more = things[:NAMED_MAX], len(things) - NAMED_MAX
    *first, last = [*map(one.describe, named), *([f"{more:,} more"] if more > 0 else [])]
    since = span(max(0, now_ms - min(each.since_ms for each in one.waits)))
    end = ", without a deadline" if nearest.until_ms is None else (
        f"; the nearest deadline ({nearest.name!r}) is in {span(nearest.until_ms - now_ms)}")
    sends = " or ".join(f"`{send_command(each.mailbox_id, each.name)}`"
                        for each in named if each.what is WaitKind.EVENT)
    children = f"; `callboard job {shlex.quote(one.job.id)}` lists its children" * (things[-1].what is WaitKind.JOB)
    commands = f"; {sends} sends an event" * bool(sends) + children
    return (f"has waited for {', '.join(first)}{' and ' * bool(first)}{last} for {since}{end}"
            f"{_expires(one.job, nearest, now_ms)}{commands * hints}")


def _expires(job: JobRecord, awaited: Awaited, now_ms: int) -> str:
    if job.expires_ms is None or (awaited.until_ms is not None and awaited.until_ms <= job.expires_ms):
        return ""
    return f", but it expires in {span(job.expires_ms - now_ms)}" if job.expires_ms > now_ms else ", but it has expired"


def describe_steps_asleep(sleepers: Sequence[Sleeper], now_ms: int, *, hints: bool = True) -> str:
    """Return sentences about a workflow's or step's sleeping jobs to append, with those awaiting events first."""
    first = sorted(sleepers, key=lambda one: not one.asks(now_ms))[:_DESCRIBED_MAX]
    sentences = [describe_asleep(one, now_ms, f"Step {one.job.id.partition(MEMBER)[2]}", hints=hints)[1]
                 for one in first]
    more = ["More of its jobs sleep or wait"] if len(sleepers) > len(first) else []
    return "".join(f". {sentence}" for sentence in (*sentences, *more))
