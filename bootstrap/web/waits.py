"""Descriptions of sleeping and waiting jobs, and buttons that send their events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.client import send_event
from callboard.core.durable.primitives import WORDING
from callboard.core.durable.sleepers import describe_asleep
from callboard.core.durable.steps import WaitKind
from callboard.core.errors import CodecError, InvalidArgument, QueueError
from callboard.reads.histories import read_steps
from callboard.reads.sleepers import sleeper_of
from callboard.web.access import Role
from callboard.web.commands import Ask, Command, bring, buttons, field
from callboard.web.job_commands import job_in, job_version, version_in

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.durable.sleepers import Sleeper
    from callboard.core.ports import JobStore
    from callboard.web.commands import Fields
    from callboard.web.page_context import Links, PageContext

_ANSWERS: Final = {"yes": True, "no": False, "send": True}
"""The buttons for an event, and the values that they send."""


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
    fields = {"job": one.job.id, "event": name, "flow": flow, "shown": job_version(one.job)}
    words = ("send",) if context.read(_waits_for_first, one.job.id) else ("yes", "no")
    answers = [button for word in words for button in buttons(context, ["send"], {**fields, "answer": word})]
    return Question(f"{sentence}.", answers)


def _waits_for_first(store: JobStore, job_id: str) -> bool:
    """Return True if the job may be in `wait_first`, where an event wins whatever its value, so "no" would mislead."""
    try:
        return any(step.what == "first" and not step.done for step in read_steps(store, job_id))
    except CodecError:  # without the payload key
        return True


def brief(context: PageContext, one: Sleeper) -> str:
    """Summarise what a sleeping job waits for."""
    if one.answered or one.is_due(context.now.now_ms):
        return "wakes up"
    things = sorted((each for each in one.waits if each.what is not WaitKind.TIME), key=lambda each: each.what)
    if not things:
        return "sleeps"
    more = f" and {len(things) - 1:,} more" if len(things) > 1 else ""
    return f"{WORDING[things[0].what].verb} {things[0].name}{more}"


def _button(fields: Fields) -> Ask:
    name, word = field(fields, "event"), field(fields, "answer")
    if word not in _ANSWERS:
        raise InvalidArgument(f"an answer is yes or no, not {word[:60]!r}")
    sent = {"job": field(fields, "job"), "event": name, "answer": word, "flow": fields.get("flow", "")}
    if word == "send":
        return Ask("send", f"Send {name}", f"Send the event {name}, with the value true? The first event wins.", sent)
    question = f"Answer {name} with {word}? The first answer holds."
    return Ask("send", f"{name}: {word}", question, sent, tone="main" if _ANSWERS[word] else "")


def _send(context: PageContext, fields: Fields) -> str:
    """Send an event only if the job still waits for it: the page may be days old."""
    job, name, store = job_in(context, fields), fields["event"], context.client.store
    one = sleeper_of(store, job)
    asks = one is not None and name in one.asks(store.store_now_ms())
    if not asks or not send_event(context.client.queue, job.id, name, _ANSWERS[fields["answer"]], context.person.name):
        raise QueueError(
            f"nothing was sent: job {job.id} does not wait for the event {name[:200]!r} now. It had its "
            "answer already, its time is over, or it was cancelled; its page says which"
        )
    return f"The event {name} was sent."


def _back(to: Links, fields: Fields) -> str:
    return to.flow(fields["flow"]) if fields.get("flow") else to.job(field(fields, "job"))


bring({"send": Command(Role.OPERATE, _button, _send, _back, version=version_in)})
