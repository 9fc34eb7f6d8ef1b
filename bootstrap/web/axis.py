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
from callboard.core.text.printable import quoted
from callboard.web.charts import number

if TYPE_CHECKING:
    from callboard.core.monitoring.changes import Changed, Changes
    from callboard.web.page_context import PageContext

GAP: Final = 7.5
"""The minimum distance between markers in percent: their width on the narrowest axis. Closer changes share one."""
COMMANDS_SHOWN: Final = 5
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_FORMAT: Final = "%Y-%m-%dT%H:%MZ"
_MS: Final = re.compile(r"[0-9]{1,15}")
_MARK: Final = Markup(
    '<a href="{}" class="mark {}"><title>{}</title><circle cx="{}%" cy="50%" r="9"/>'
    '<text x="{}%" y="50%" dy="4">{}</text></a>'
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


def sign_of(one: Changed) -> tuple[str, str]:
    """Return a change's letter and CSS class."""
    if one.what == LEADER:
        return "L", "leader"
    text, kind = one.by, "order"
    if one.what == DEPLOY:
        text, kind = re.sub(r"^[vV](?=\d)", "", str(one.fields.get("version"))), "deploy"
    return next(filter(str.isalnum, text), "?"), kind


def marks(context: PageContext, first_ms: int, last_ms: int, cause: Changed | None = None) -> Markup:
    """Draw the changes on an axis as links. The script also links the table's `.past` cells to their minutes.

    Args:
        context: The page's context.
        first_ms: The start of the axis.
        last_ms: Its end. Changes in the following minute are drawn there too.
        cause: The change to draw in red.
    """
    width_ms = max(1, last_ms - first_ms)
    shown = [one for one in changes_since(context, first_ms).changes if first_ms <= one.at_ms < last_ms + MINUTE_MS]
    positions: dict[float, list[Changed]] = {}
    for one in sorted(shown, key=lambda one: (one != cause, one.what != DEPLOY, one.what == LEADER, -one.at_ms)):
        at = min(100.0, (one.at_ms - first_ms) / width_ms * 100)
        distance, nearest = min(((abs(position - at), position) for position in positions), default=(GAP, at))
        positions.setdefault(nearest if distance < GAP else at, []).append(one)  # the most significant comes first
    drawn: list[Markup] = []
    for at, some in sorted(positions.items()):
        one = some[0]
        letter, kind = sign_of(one)
        more = f", and {len(some) - 1:,} more" if len(some) > 1 else ""
        text = f"{context.when(one.at_ms)}: {words_of(one).text}{more}"
        x = number(at)
        drawn.append(
            _MARK.format(
                link_to(context, one.at_ms // MINUTE_MS), "cause" if one == cause else kind, text, x, x, letter
            )
        )
    hidden = Markup() if drawn else Markup(' aria-hidden="true"')
    return _MARKS.format(first_ms, last_ms, context.to.page("changes"), hidden, Markup().join(drawn))


def marks_of_minutes(context: PageContext, now_ms: int, minutes: int) -> Markup:
    """Draw the markers for an axis that shows the last complete minutes."""
    last_ms = now_ms - now_ms % MINUTE_MS
    return marks(context, last_ms - minutes * MINUTE_MS, last_ms)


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
