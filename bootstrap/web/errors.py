"""The page of an error: it keeps what the user had entered, and names the next step."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from callboard.core.durable.restarts import RestartRefused
from callboard.core.errors import Conflict, InvalidArgument, NotFound, QueueError, Unavailable
from callboard.web.commands import COMMANDS, order_of

if TYPE_CHECKING:
    from callboard.web.commands import Fields
    from callboard.web.page_context import Links, PageContext

_CONFLICT: Final = "it has run again since, or another job holds its unique key"
"""A replacement for the store's message, which reveals a unique key derived from arguments."""
_STATUS: Final = {NotFound: 404, InvalidArgument: 400, Unavailable: 503}


def status_of(error: QueueError) -> int:
    """Return an error's HTTP status."""
    return next((code for kind, code in _STATUS.items() if isinstance(error, kind)), 409)


def _variables(context: PageContext, error: QueueError) -> dict[str, Any]:
    may_have_key = isinstance(error, Conflict) and not isinstance(error, RestartRefused)
    text = _CONFLICT if may_have_key and not context.person.sees else error.message
    return {"title": "Not done", "text": text, "search": None, "typed": (), "advice": ""}


def of_page(context: PageContext, error: QueueError, path: str, *, is_live: bool) -> dict[str, Any]:
    """Return the template's variables for a page that can't be shown. A live one is asked for until it can."""
    is_outage = isinstance(error, Unavailable)
    retries = is_live and not isinstance(error, InvalidArgument)
    return {
        **_variables(context, error),
        "title": "Not available" if is_outage else "Not shown",
        "search": context.query.get("q", "") if path == "jobs" and not is_outage else None,
        "advice": "Check that the store is running, and that this machine reaches it." if is_outage else "",
        "link": ("Try again", context.to.page(path, **context.query))
        if is_outage
        else ("Back to the dashboard", context.to.page("")),
        "retries": retries,
    }


def of_command(context: PageContext, error: QueueError, fields: Fields) -> dict[str, Any]:
    """Return the template's variables for a refused command, with its form if sending that again can help."""
    command = COMMANDS.get(fields.get("order", ""))
    inputs = command.inputs if command and isinstance(error, InvalidArgument | Unavailable) else ()
    is_outage = isinstance(error, Unavailable)
    return {
        **_variables(context, error),
        "typed": [name for name in fields if name.partition(".")[0] in inputs],
        "sent": fields,
        "advice": "Before you repeat it, check whether it has taken effect." if is_outage else "",
        "link": ("See how it is now", origin_of(context.to, fields)),
    }


def origin_of(to: Links, fields: Fields) -> str:
    """Return the page of a command's subject, or the overview if that is unknown."""
    with suppress(QueueError):
        return to.job(fields["job"]) if fields.get("job") else order_of(fields).back(to, fields)
    return to.page("")
