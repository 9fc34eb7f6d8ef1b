"""What a job that is asleep waits for, since when and until when, in words."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.notes.events import For
from callboard.core.storing.ids import MEMBER
from callboard.core.text.printable import span
from callboard.core.watching.asleep import wakes_ms

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.notes.events import Awaited
    from callboard.core.records import JobRecord

_TOLD_MAX: Final = 3
_CODES: Final = {For.TIME: "asleep", For.EVENT: "event", For.JOB: "run"}


class Sleeper(NamedTuple):
    """A job that is asleep.

    Attributes:
        awaited: None: it has not said, or not so that this version reads it.
        answered: its event has come, or the job that it runs has ended: the leader is yet to wake it.
    """

    job: JobRecord
    awaited: Awaited | None
    answered: bool = False

    def is_due(self, now_ms: int) -> bool:
        """Whether its time is over."""
        at_ms = wakes_ms(self.job)
        until_ms = None if self.awaited is None else self.awaited.until_ms
        return any(one is not None and one <= now_ms for one in (at_ms, until_ms))

    def asks(self, now_ms: int) -> str:
        """The name of the event that would wake it now; empty: none would."""
        if self.awaited is None or self.awaited.what is not For.EVENT or self.answered or self.is_due(now_ms):
            return ""
        return self.awaited.name


def send_command(box: str, name: str) -> str:
    """What sends that event, as it is typed into a shell."""
    no_options = ["--"] if box.startswith("-") or name.startswith("-") else []
    return shlex.join(["callboard", "send", *no_options, box, name])


def told_asleep(one: Sleeper, now_ms: int, who: str = "it") -> tuple[str, str]:
    """A word for scripts, and the sentence."""
    awaited = one.awaited
    if awaited is None:
        if one.is_due(now_ms):  # so it is when one with keys was woken
            return "waking", f"{who} has slept or waited, and that is over: the leader lets it go on within seconds"
        at_ms = wakes_ms(one.job)
        end = "until it is woken" if at_ms is None else f"for another {span(at_ms - now_ms)} at most"
        return "asleep", f"{who} sleeps {end}; the store does not say what it waits for"
    what = {For.TIME: f"the end of its sleep {awaited.name!r}", For.EVENT: f"the event {awaited.name}",
            For.JOB: f"its run {awaited.name!r}"}[awaited.what]
    if one.answered or one.is_due(now_ms):
        how = f"that has {'ended' if awaited.what is For.JOB else 'come'}" if one.answered else "the time is over"
        return "waking", f"{who} waited for {what}, and {how}: the leader wakes it within seconds"
    since = span(max(0, now_ms - awaited.since_ms))
    left = "" if awaited.until_ms is None else span(awaited.until_ms - now_ms)
    expires = _expires(one.job, awaited, now_ms)
    if awaited.what is For.TIME:
        told = f"has slept for {since} ({awaited.name!r}), and wakes up in {left}{expires}"
    elif awaited.what is For.JOB:
        told = (f"has waited for {what} for {since}{expires}; `callboard why {shlex.quote(awaited.box)}` says what "
                "that waits for")
    else:
        end = f"; if none comes within {left}, it goes on without" if left else ", without a deadline"
        told = (f"has waited for {what} for {since}{end}{expires}; `{send_command(awaited.box, awaited.name)}` sends "
                "it")
    return _CODES[awaited.what], f"{who} {told}"


def _expires(job: JobRecord, awaited: Awaited, now_ms: int) -> str:
    if job.expires_ms is None or (awaited.until_ms is not None and awaited.until_ms <= job.expires_ms):
        return ""
    return f", but it expires in {span(job.expires_ms - now_ms)}" if job.expires_ms > now_ms else ", but it has expired"


def told_steps_asleep(sleepers: Sequence[Sleeper], now_ms: int) -> str:
    """What follows the sentence of a workflow or a step, of those of its jobs that are asleep; who asks comes first."""
    first = sorted(sleepers, key=lambda one: not one.asks(now_ms))[:_TOLD_MAX]
    told = [told_asleep(one, now_ms, f"Step {one.job.id.partition(MEMBER)[2]}")[1] for one in first]
    more = ["More of its jobs sleep or wait"] if len(sleepers) > len(first) else []
    return "".join(f". {sentence}" for sentence in (*told, *more))
