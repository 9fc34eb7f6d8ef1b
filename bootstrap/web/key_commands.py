"""Buttons to stop a key, start it or change its limit, and to undo each of those.

For undo, a button submits the state from when it was rendered, which is carried in the next page's URL.
"""

from __future__ import annotations

from datetime import datetime, time, timedelta
from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidArgument
from callboard.core.messages import SetKeyLimit, StopKey
from callboard.core.scheduling.cron import zone
from callboard.web.access import Role
from callboard.web.commands import Ask, Command, bring, field, gives, number_in, plain_button

if TYPE_CHECKING:
    from callboard.core.records import KeyLimit, KeyStop
    from callboard.web.commands import Fields
    from callboard.web.page_context import Links, PageContext

STOP, START, LIMIT = "stop-key", "start-key", "limit-key"
NEVER: Final = "never"
"""The end time of an indefinite stop."""
_WAS: Final = "was_"
_SENT: Final = {STOP: ("until", "reason"), START: (), LIMIT: ("running", "rate", "per_s")}
"""The fields that each command submits besides the key, when it has no form."""


def stop_fields(stop: KeyStop | None) -> dict[str, str]:
    """Return the fields that recreate a stop."""
    return {} if stop is None else {"until": str(stop.until_ms or NEVER), "reason": stop.reason}


def limit_fields(limit: KeyLimit | None) -> dict[str, str]:
    """Return the fields that recreate a limit."""
    return (
        {} if limit is None else {name: str(number) for name, number in limit._asdict().items() if number is not None}
    )


def button(command: str, label: str, key: str, was: Fields, tone: str = "") -> Ask:
    """Build a button. `was` has the fields of the command that would undo it."""
    return Ask(command, label, "", {"key": key, **{_WAS + name: value for name, value in was.items()}}, tone=tone)


def undo(query: Fields) -> Ask:
    """Build the button that undoes the command described in a URL."""
    was = {name.removeprefix(_WAS): value for name, value in query.items() if name.startswith(_WAS)}
    command = LIMIT if query.get("did") == LIMIT else STOP if was.get("until") else START
    return Ask(
        command,
        "Undo",
        "",
        {"key": query.get("of", ""), "undoes": "yes", **{name: was[name] for name in _SENT[command] if name in was}},
    )


def _back(to: Links, fields: Fields) -> str:
    query = {name: value for name, value in fields.items() if name.startswith(_WAS) or name == "undoes"}
    return to.page("work", did=field(fields, "order"), of=field(fields, "key"), **query)


def _stop(context: PageContext, fields: Fields) -> None:
    """Stop a key. An existing stop is shortened only if the user's page showed it."""
    key, reason = field(fields, "key"), " ".join(fields.get("reason", "").split())
    seen = fields.get(f"{_WAS}until") == stop_fields(context.client.stopped_keys().get(key)).get("until")
    context.order(StopKey(key, until_ms=_until_ms(context, fields), reason=reason, replace=seen or "undoes" in fields))


def _until_ms(context: PageContext, fields: Fields) -> int | None:
    """Return the stop's end. A typed time overrides a duration, which counts from the current stop's end or now."""
    if fields.get("until"):
        return None if fields["until"] == NEVER else number_in(fields, "until")
    now_ms = context.client.store.store_now_ms()
    if fields.get("at"):
        return _next_ms(fields["at"], context.times.name, now_ms)
    if field(fields, "minutes") == NEVER:
        return None
    had_ms = 0 if fields.get(f"{_WAS}until", NEVER) == NEVER else number_in(fields, f"{_WAS}until")
    return max(now_ms, had_ms) + number_in(fields, "minutes") * 60_000


def _next_ms(typed: str, zone_name: str, now_ms: int) -> int:
    """Return the next occurrence of a time of day in the user's zone."""
    try:
        at = time.fromisoformat(typed.strip().zfill(5))
    except ValueError:
        raise InvalidArgument(f"{typed[:60]!r} is not a time of day: write it as 14:30") from None
    now = datetime.fromtimestamp(now_ms / 1000, zone(zone_name))
    today = datetime.combine(now.date(), at, now.tzinfo)
    return round((today if today.timestamp() * 1000 > now_ms else today + timedelta(days=1)).timestamp() * 1000)


def limit_command(fields: Fields) -> SetKeyLimit:
    """Build the command from the submitted limits. An empty field is unset. Raises InvalidArgument."""
    running, rate = (number_in(fields, name) if fields.get(name, "").strip() else None for name in ("running", "rate"))
    try:
        per_s = float(fields.get("per_s", "").strip() or 1)
    except ValueError:
        raise InvalidArgument(f"the time of a rate must be seconds, not {fields['per_s'][:60]!r}") from None
    return SetKeyLimit(field(fields, "key"), running, rate, per_s)


bring(
    {  # none asks for confirmation: they can be undone
        STOP: Command(Role.OPERATE, plain_button(STOP, "Stop", "key"), _stop, _back),
        START: Command(
            Role.OPERATE,
            plain_button(START, "Start now", "key"),
            gives(lambda f: StopKey(field(f, "key"), stopped=False)),
            _back,
        ),
        LIMIT: Command(Role.OPERATE, plain_button(LIMIT, "Set", "key"), gives(limit_command), _back),
    }
)
