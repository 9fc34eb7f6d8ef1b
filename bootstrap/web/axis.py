"""Changes as marks on an axis of time, and the way from any minute to the page Changes."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final

from markupsafe import Markup

from callboard.core.errors import InvalidArgument
from callboard.core.kv.changes import DEPLOY, LEADER, read_changes
from callboard.core.monitoring.change_text import words_of
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.text.printable import quoted
from callboard.web.charts import number

if TYPE_CHECKING:
    from callboard.core.kv.changes import Changed, Changes
    from callboard.web.page_context import PageContext

GAP: Final = 7.5
"""The least distance between two marks, in percent: a mark's width on the narrowest axis. Nearer changes share one."""
ORDERS_SHOWN: Final = 5
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_FORM: Final = "%Y-%m-%dT%H:%MZ"
_MS: Final = re.compile(r"[0-9]{1,15}")
_MARK: Final = Markup('<a href="{}" class="mark {}"><title>{}</title><circle cx="{}%" cy="50%" r="9"/>'
                      '<text x="{}%" y="50%" dy="4">{}</text></a>')
_MARKS: Final = Markup('<svg class="marks" data-first="{}" data-last="{}" data-to="{}"{}>{}</svg>')


def changes_since(look: PageContext, first_ms: int) -> Changes:
    """Read once for all who look. Raises StoreUnavailable."""
    first_ms = max(0, first_ms - first_ms % MINUTE_MS)
    return look.reads.get(("changes", first_ms), lambda: read_changes(look.client.store, first_ms))


def link_to(look: PageContext, minute: int, **query: str) -> str:
    """The page Changes at a minute. It names that in UTC, so it is the same one for a colleague elsewhere."""
    return look.to.page("changes", at=(_EPOCH + timedelta(minutes=minute)).strftime(_FORM), **query)


def minute_in(text: str) -> int:
    """The minute that a link names, as `link_to` does, or in milliseconds since 1970. Raises InvalidArgument."""
    if _MS.fullmatch(text):
        return int(text) // MINUTE_MS
    with suppress(ValueError, OverflowError):
        found = datetime.fromisoformat(text.replace(" ", "+"))  # a plus in an address arrives as a blank
        if found.tzinfo is not None and found >= _EPOCH:
            return (found - _EPOCH) // timedelta(minutes=1)
    raise InvalidArgument(f"{quoted(text)} is no minute: write it with its zone, as 2026-03-01T14:05Z")


def sign_of(one: Changed) -> tuple[str, str]:
    """A change's letter, and its class in the style sheet."""
    if one.what == LEADER:
        return "L", "leader"
    text, kind = (str(one.fields.get("version")), "deploy") if one.what == DEPLOY else (one.by, "order")
    return next(filter(str.isalnum, text), "?"), kind


def marks(look: PageContext, first_ms: int, last_ms: int, cause: Changed | None = None) -> Markup:
    """The changes of an axis, each a link. The script makes all `.past` cells of its table lead to their minutes.

    Args:
        look: of the page.
        first_ms: its begin.
        last_ms: its end. What came in the minute after that stands there, too.
        cause: the change that is drawn red.
    """
    width_ms = max(1, last_ms - first_ms)
    shown = [one for one in changes_since(look, first_ms).changes if first_ms <= one.at_ms < last_ms + MINUTE_MS]
    places: dict[float, list[Changed]] = {}
    for one in sorted(shown, key=lambda one: (one != cause, one.what != DEPLOY, one.what == LEADER, -one.at_ms)):
        at = min(100.0, (one.at_ms - first_ms) / width_ms * 100)
        distance, nearest = min(((abs(place - at), place) for place in places), default=(GAP, at))
        places.setdefault(nearest if distance < GAP else at, []).append(one)  # the weightiest came first
    drawn: list[Markup] = []
    for at, some in sorted(places.items()):
        one = some[0]
        letter, kind = sign_of(one)
        more = f", and {len(some) - 1:,} more" if len(some) > 1 else ""
        said = f"{look.times.day(one.at_ms, look.now.now_ms)}: {words_of(one).text}{more}"
        x = number(at)
        drawn.append(_MARK.format(link_to(look, one.at_ms // MINUTE_MS), "cause" if one == cause else kind, said,
                                  x, x, letter))
    hidden = Markup() if drawn else Markup(' aria-hidden="true"')
    return _MARKS.format(first_ms, last_ms, look.to.page("changes"), hidden, Markup().join(drawn))


def marks_of_minutes(look: PageContext, now_ms: int, minutes: int) -> Markup:
    """Of an axis that shows the last whole minutes."""
    last_ms = now_ms - now_ms % MINUTE_MS
    return marks(look, last_ms - minutes * MINUTE_MS, last_ms)


def orders_about(look: PageContext, queue: str) -> list[tuple[str, str, str]]:
    """When, who and what of a queue's last orders, the newest first; who paused or resumed it is always among them."""
    about = [one for one in reversed(changes_since(look, 0).changes) if one.fields.get("queue") == queue]
    pause = next((one for one in about if one.what == "SetPaused"), None)
    return [(look.times.day(one.at_ms, look.now.now_ms), words.parts[0], words._replace(who="", about="it").text)
            for at, one in enumerate(about) if at < ORDERS_SHOWN or one is pause for words in (words_of(one),)]
