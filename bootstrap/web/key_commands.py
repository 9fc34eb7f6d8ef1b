"""Buttons to stop a key, start it or change its limit, and to undo each of those.

For undo, a button submits the state from when it was rendered. The next page's URL has that, and the version that the
command has left.
"""

from __future__ import annotations

from datetime import datetime, time, timedelta
from typing import TYPE_CHECKING, Final

from callboard.core.checks import DELAY_MAX_S
from callboard.core.cluster.command_check import check_key_name
from callboard.core.durable.restarts import digest_of
from callboard.core.errors import InvalidArgument
from callboard.core.limits.stored_declared import read_sources
from callboard.core.messages import SetKeyLimit, StopKey
from callboard.core.scheduling.cron import zone
from callboard.web.access import Role
from callboard.web.bulk import Task
from callboard.web.commands import (
    COMMANDS,
    SHOWN,
    Ask,
    Command,
    bring,
    digest_of_inputs,
    field,
    number_in,
    plain_button,
    sentence,
)
from callboard.web.page_context import Links

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.messages import Message
    from callboard.core.records import KeyLimit, KeyStop
    from callboard.web.commands import Fields
    from callboard.web.page_context import PageContext

STOP, START, LIMIT = "stop-key", "start-key", "limit-key"
NEVER: Final = "never"
"""The end time of an indefinite stop."""
KEEP: Final = "keep"
"""The duration that leaves a stop's end as it is."""
_WAS: Final = "was_"
_SENT: Final = {STOP: ("until", "reason"), START: (), LIMIT: ("running", "rate", "per_s")}
"""The fields that each command submits besides the key, when it has no form."""


def stop_fields(stop: KeyStop | None) -> dict[str, str]:
    """Return the fields that recreate a stop."""
    return {} if stop is None else {"until": str(stop.until_ms or NEVER), "reason": stop.reason}


def limit_fields(limit: KeyLimit | None) -> dict[str, str]:
    """Return the fields that recreate a limit."""
    return (
        {}
        if limit is None
        else {name: str(number).removesuffix(".0") for name, number in limit._asdict().items() if number is not None}
    )


def button(command: str, label: str, key: str, was: Fields, tone: str = "", inputs: Fields | None = None) -> Ask:
    """Build a button. `was` has the fields of the command that would undo it, and `inputs` the values of its form."""
    fields = {"key": key, SHOWN: version_of(was), **{_WAS + name: value for name, value in was.items()}}
    ask = Ask(command, label, "", fields, tone=tone)
    return ask if inputs is None else ask.carrying(prefilled=digest_of_inputs(COMMANDS[command], inputs))


def version_of(setting: Fields) -> str:
    """Return the version of a stop or limit, given as its fields."""
    return digest_of(sorted(setting.items()))


def _stop_version(context: PageContext, fields: Fields) -> str:
    return version_of(stop_fields(context.client.stopped_keys().get(fields["key"])))


def _limit_version(context: PageContext, fields: Fields) -> str:
    check_key_name(key := fields["key"])
    return version_of(limit_fields(read_sources(context.client.store, [key])[key].override))


def undo(query: Fields) -> Ask:
    """Build the button that undoes the command described in a URL."""
    was = {name.removeprefix(_WAS): value for name, value in query.items() if name.startswith(_WAS)}
    command = LIMIT if query.get("did") == LIMIT else STOP if was.get("until") else START
    return Ask(
        command,
        "Undo",
        "",
        {
            "key": query.get("of", ""),
            "undoes": "yes",
            SHOWN: query.get(SHOWN, ""),
            **{name: was[name] for name in _SENT[command] if name in was},
        },
    )


def _with_undo(fields: Fields, version: str) -> str:
    query = {name: value for name, value in fields.items() if name.startswith(_WAS) or name == "undoes"}
    return Links("").page("work", did=fields["order"], of=fields["key"], shown=version, **query)


def _stop(context: PageContext, fields: Fields) -> StopKey:
    """Build a stop. It shortens an existing one only if the user's page showed that."""
    reason = " ".join(fields.get("reason", "").split())
    return StopKey(fields["key"], until_ms=_until_ms(context, fields), reason=reason, replace=SHOWN in fields)


def _until_ms(context: PageContext, fields: Fields) -> int | None:
    """Return the stop's end. A typed time overrides a duration, which counts from the current stop's end or now."""
    if fields.get("until"):
        return None if fields["until"] == NEVER else number_in(fields, "until")
    now_ms = context.client.store.store_now_ms()
    if fields.get("at"):
        return _next_ms(fields["at"], context.times.name, now_ms)
    if field(fields, "minutes") == KEEP:
        return _until_ms(context, {"until": field(fields, f"{_WAS}until")})
    if fields["minutes"] == NEVER:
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
    if not 0 < per_s <= DELAY_MAX_S:
        raise InvalidArgument(f"the time of a rate must be more than 0 seconds and at most ten years, not {per_s:g}")
    return SetKeyLimit(field(fields, "key"), running, rate, per_s)


def _command(
    order: str,
    label: str,
    message: Callable[[PageContext, Fields], Message],
    version: Callable[[PageContext, Fields], str],
    *inputs: str,
) -> Command:
    """Return a command without a question, since it can be undone."""

    def execute(context: PageContext, fields: Fields) -> Task:
        done = context.order(message(context, fields))
        warning = sentence(done.text) if order == STOP else ""  # the page says all else, beside the undo button
        return Task(warning, page=_with_undo(fields, version(context, fields)))

    button = plain_button(order, label, "key")
    return Command(
        Role.OPERATE, button, execute, lambda to, f: to.page("work", key=field(f, "key")), None, version, inputs
    )


bring(
    {
        STOP: _command(STOP, "Stop", _stop, _stop_version, "minutes", "at", "reason"),
        START: _command(START, "Start now", lambda _, f: StopKey(f["key"], stopped=False), _stop_version),
        LIMIT: _command(LIMIT, "Set", lambda _, f: limit_command(f), _limit_version, "running", "rate", "per_s"),
    }
)
