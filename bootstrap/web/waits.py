"""Jobs that sleep or wait, on the pages: a few words of each, and the buttons that answer."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from callboard.core.notes.events import For
from callboard.core.watching.asleep import wakes_ms
from callboard.web.orders import ANSWERS, ORDERS

if TYPE_CHECKING:
    from callboard.core.records import JobRecord
    from callboard.core.watching.sleepers import Sleeper
    from callboard.web.look import Look
    from callboard.web.orders import Ask

_REMEDY: Final = re.compile(r"; `callboard (?:send .*?` sends it|[^`]*`(?:(?!\. [A-Z])[^;])*)")
"""Up to the end of its sentence. An event's name may have any characters."""


def without_commands(sentence: str) -> str:
    """A reason without what to type: there are buttons."""
    return _REMEDY.sub("", sentence)


def answers(look: Look, one: Sleeper | None, flow: str = "") -> list[Ask]:
    """Yes and no, where it waits for an event and he may send it; `flow`: they stand on that workflow's page."""
    name = "" if one is None else one.asks(look.now.now_ms)
    if one is None or not name or not look.may(ORDERS["send"].role):
        return []
    return [ORDERS["send"].ask({"job": one.job.id, "event": name, "answer": word, "flow": flow}) for word in ANSWERS]


def until(look: Look, job: JobRecord) -> str:
    """When one that is asleep runs again at the latest; empty: no clock wakes it."""
    at_ms = wakes_ms(job)
    return "" if at_ms is None else look.times.day(at_ms, look.now.now_ms)


def brief(look: Look, one: Sleeper) -> str:
    """What it does, in a few words."""
    if one.answered or one.is_due(look.now.now_ms):
        return "wakes up"
    if one.awaited is None or one.awaited.what is For.TIME:
        return "sleeps"
    return f"{'awaits' if one.awaited.what is For.EVENT else 'runs'} {one.awaited.name}"
