"""Change markers on time axes, and links from any minute to the Changes page."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final

from markupsafe import Markup

from callboard.core.errors import InvalidArgument
from callboard.core.monitoring.changes import DEPLOY, LEADER, read_changes, words_of
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.text.printable import printable, quoted, truncated
from callboard.web.charts import number

if TYPE_CHECKING:
    from collections.abc import Collection

    from callboard.core.monitoring.changes import Changed, Changes
    from callboard.web.page_context import PageContext

LABEL_MAX: Final = 20
_CHARACTER_PERCENT: Final = 2.5
"""The width of a label's character on the narrowest axis."""
_VAGUE_VERBS: Final = ("set", "gave")
COMMANDS_SHOWN: Final = 5
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_FORMAT: Final = "%Y-%m-%dT%H:%MZ"
_MS: Final = re.compile(r"[0-9]{1,15}")
_MARK: Final = Markup(
    '<a href="{0}" class="mark {1}"><title>{2}</title><text x="{3}%" y="13" text-anchor="{4}">{5}</text>'
    '<line x1="{3}%" x2="{3}%" y1="17" y2="100%"/></a>'
)
_MARKS: Final = Markup('<svg class="marks" data-first="{}" data-last="{}" data-to="{}"{}>{}</svg>')


def changes_since(context: PageContext, first_ms: int) -> Changes:
    """Return the changes since a time, read once for all viewers. Raises StoreUnavailable."""
    first_ms = max(0, first_ms - first_ms % MINUTE_MS)
    return context.read(read_changes, first_ms)


def link_to(context: PageContext, minute: int, **query: str) -> str:
    """Return the URL of the Changes page at a minute. It uses UTC, so it can be shared across time zones."""
    return context.to.page("changes", at=(_EPOCH + timedelta(minutes=minute)).strftime(_FORMAT), **query)


def minute_in(text: str) -> int:
    """Parse a minute in the format of `link_to`, or in epoch milliseconds. Raises InvalidArgument."""
    if _MS.fullmatch(text):
        return int(text) // MINUTE_MS
    with suppress(ValueError, OverflowError):
        found = datetime.fromisoformat(text.replace(" ", "+"))  # a plus in a URL arrives as a space
        if found.tzinfo is not None and found >= _EPOCH:
            return (found - _EPOCH) // timedelta(minutes=1)
    raise InvalidArgument(f"{quoted(text)} is not a valid time: include the zone, as in 2026-03-01T14:05Z")


def kind_of(one: Changed) -> str:
    """Return the kind of a change, which is also its CSS class."""
    return {DEPLOY: "deploy", LEADER: "leader"}.get(one.what, "command")


def _labels(one: Changed) -> list[str]:
    """Return the labels for a change, the longest first. None is a bare verb."""
    if one.what == DEPLOY:
        return [truncated(printable(f"deploy {one.fields.get('version')}"), LABEL_MAX), "deploy"]
    if one.what == LEADER:
        return ["new leader"]
    _, did, about, rest = words_of(one).parts
    verb, whole = did.partition(" ")[0], f"{did}{about}{rest}"
    short = f"{verb} {about}" if about and verb not in _VAGUE_VERBS else whole
    return [truncated(short, LABEL_MAX), *([truncated(about, LABEL_MAX // 2)] if about else [])]


def _place(taken: list[tuple[float, float]], at: float, width: float) -> str:
    """Add a label's interval to those taken, and return its text anchor. Return "" if it has no room."""
    for anchor, start in (("middle", at - width / 2), ("end", at - width), ("start", at)):
        if 0 <= start <= 100 - width and all(start + width <= left or right <= start for left, right in taken):
            taken.append((start, start + width))
            return anchor
    return ""


def marks(
    context: PageContext, first_ms: int, last_ms: int, cause: Changed | None = None, blamed: Collection[str] = ()
) -> Markup:
    """Draw changes as labelled links, the most significant first, as far as there is room.

    The script also links the `.past` charts beside them to their minutes.

    Args:
        context: The page's context.
        first_ms: The start of the axis.
        last_ms: Its end. Changes in the following minute are drawn there too.
        cause: The change to draw in red.
        blamed: The versions that the page names as a cause. Their deploys come first.
    """
    width_ms = max(1, last_ms - first_ms)
    shown = [one for one in changes_since(context, first_ms).changes if first_ms <= one.at_ms < last_ms + MINUTE_MS]
    taken: list[tuple[float, float]] = []
    drawn: list[Markup] = []

    def rank(one: Changed) -> tuple[bool, bool, bool, bool, int]:
        is_blamed = one.what == DEPLOY and str(one.fields.get("version")) in blamed
        return one != cause, not is_blamed, one.what != DEPLOY, one.what == LEADER, -one.at_ms

    for one in sorted(shown, key=rank):
        at = min(99.5, (one.at_ms - first_ms) / width_ms * 100)
        for words in _labels(one):
            if anchor := _place(taken, at, (len(words) + 1) * _CHARACTER_PERCENT):
                href, kind = link_to(context, one.at_ms // MINUTE_MS), "cause" if one == cause else kind_of(one)
                title = f"{context.when(one.at_ms)}: {words_of(one).text}"
                drawn.append(_MARK.format(href, kind, title, number(at), anchor, words))
                break
    hidden = Markup() if drawn else Markup(' aria-hidden="true"')
    return _MARKS.format(first_ms, last_ms, context.to.page("changes"), hidden, Markup().join(drawn))


def marks_of_minutes(context: PageContext, now_ms: int, minutes: int, blamed: Collection[str] = ()) -> Markup:
    """Draw the markers for an axis that shows the last complete minutes."""
    last_ms = now_ms - now_ms % MINUTE_MS
    return marks(context, last_ms - minutes * MINUTE_MS, last_ms, blamed=blamed)


def recent_commands(context: PageContext, queue: str) -> list[tuple[str, str, str]]:
    """Return time, user and text of a queue's latest commands, newest first, including the last pause or resume."""
    of_queue = [one for one in reversed(changes_since(context, 0).changes) if one.fields.get("queue") == queue]
    pause = next((one for one in of_queue if one.what == "SetPaused"), None)
    return [
        (context.when(one.at_ms), words.parts[0], words._replace(who="", about="it").text)
        for at, one in enumerate(of_queue)
        if at < COMMANDS_SHOWN or one is pause
        for words in (words_of(one),)
    ]
