"""Descriptions of sleeping and waiting jobs, and buttons that send their events."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.durable.primitives import WORDING
from callboard.core.durable.sleepers import describe_asleep
from callboard.core.durable.steps import WaitKind
from callboard.web.commands import ANSWERS, buttons

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.durable.sleepers import Sleeper
    from callboard.web.commands import Ask
    from callboard.web.page_context import PageContext


class Question(NamedTuple):
    """An event that is awaited, and its buttons."""

    sentence: str
    actions: Sequence[Ask]


def question(context: PageContext, one: Sleeper, name: str, who: str, flow: str = "") -> Question:
    """Return the sentence and the buttons for an awaited event. `flow` is the workflow page to return to."""
    if len(one.waits) == 1:
        sentence = describe_asleep(one, context.now.now_ms, who, hints=False)[1]
    else:
        until_ms = next(each.until_ms for each in one.waits if (each.what, each.name) == (WaitKind.EVENT, name))
        end = "" if until_ms is None else f" until {context.when(until_ms)}"
        sentence = f"{who} waits for the event {name}{end}"
    fields = {"job": one.job.id, "event": name, "flow": flow}
    answers = [button for word in ANSWERS for button in buttons(context, ["send"], {**fields, "answer": word})]
    return Question(f"{sentence}.", answers)


def brief(context: PageContext, one: Sleeper) -> str:
    """Summarise what a sleeping job waits for."""
    if one.answered or one.is_due(context.now.now_ms):
        return "wakes up"
    things = sorted((each for each in one.waits if each.what is not WaitKind.TIME), key=lambda each: each.what)
    if not things:
        return "sleeps"
    more = f" and {len(things) - 1:,} more" if len(things) > 1 else ""
    return f"{WORDING[things[0].what].verb} {things[0].name}{more}"
