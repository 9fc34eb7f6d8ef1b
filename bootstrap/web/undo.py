"""Undo buttons for changes: restore the previous setting, or drain the nodes of a new version."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

import msgspec

from callboard.actors.admin.audit import in_force
from callboard.core.cluster.command_check import check_command
from callboard.core.durable.restarts import digest_of
from callboard.core.errors import InvalidArgument, NotFound, QueueError
from callboard.core.messages import ADMIN_COMMANDS as MESSAGES
from callboard.core.messages import DrainNode, StopKey
from callboard.core.messages.base import message_from
from callboard.core.monitoring.changes import DEPLOY, ChangeText, change_spec, did_of, some, value_of
from callboard.core.monitoring.versions import versions_of
from callboard.core.text.printable import count
from callboard.web.access import Role
from callboard.web.commands import Ask, Command, bring, field, number_in, sentence
from callboard.web.setting_commands import effects_of, effects_of_drain

if TYPE_CHECKING:
    from callboard.core.messages import Message
    from callboard.core.monitoring.changes import Changed
    from callboard.core.monitoring.versions import Started
    from callboard.core.ports import JobStore
    from callboard.core.records import SessionView
    from callboard.web.commands import Fields
    from callboard.web.page_context import Links, PageContext

_KINDS: Final = {kind.__name__: kind for kind in MESSAGES}
_VIEW_PARAMETERS: Final = ("at", "span")
"""The URL parameters that return the user to the same view."""


class Serving(NamedTuple):
    """A live node that receives jobs, and its application version if it reported one."""

    node: str
    started: Started | None


def undo_button(context: PageContext, one: Changed) -> Ask | None:
    """Return the undo button for a subject's latest change, or None if nothing can be undone."""
    view = {name: context.query[name] for name in _VIEW_PARAMETERS if name in context.query}
    if one.what == DEPLOY:
        version = str(one.fields.get("version"))
        serving = context.read(_serving)
        new = _with_version(serving, one.about, version)
        return (
            None
            if not new or one.before is None
            else _drain_new(
                {
                    "app": one.about,
                    "version": version,
                    "nodes": some(new, len(new), 4),
                    "left": str(len(serving) - len(new)),
                    **view,
                }
            ).carrying(shown=_nodes_version(new, serving))
        )
    if one.before is None or one.what not in _KINDS:
        return None
    ends = one.fields.get("until_ms"), one.before.get("until_ms")
    if any(isinstance(until_ms, int) and until_ms <= context.now.now_ms for until_ms in ends):  # an expired stop
        return None
    fields = {"change": json.dumps([one.what, one.about, dict(one.fields), dict(one.before)]), **view}
    try:
        _, given, before = _undoing(fields)
    except InvalidArgument:  # written by a version with different commands
        return None
    return _set_back(fields) if given != before and context.read(in_force, before) == given else None


def _view(fields: Fields) -> dict[str, str]:
    return {name: fields[name] for name in _VIEW_PARAMETERS if fields.get(name)}


def _to_changes(to: Links, fields: Fields) -> str:
    return to.page("changes", **_view(fields))


# Admin commands


class _Undoing(NamedTuple):
    subject: str
    given: Message
    before: Message


def _undoing(fields: Fields) -> _Undoing:
    """Parse a button's fields. Raises InvalidArgument."""
    try:
        match json.loads(field(fields, "change")):
            case [str(what), str(subject), dict() as given, dict() as before] if what in _KINDS:
                found = _Undoing(
                    subject,
                    message_from(_KINDS[what], cast("dict[str, Any]", given)),
                    message_from(_KINDS[what], cast("dict[str, Any]", before)),
                )
            case _:
                raise InvalidArgument("this change can't be undone")
    except (ValueError, RecursionError, msgspec.ValidationError) as error:
        raise InvalidArgument(f"the change to set back can't be read: {error}"[:300], cause=error) from error
    check_command(found.before)
    return found


def _set_back(fields: Fields) -> Ask:
    subject, given, before = _undoing(fields)
    what, was = type(before).__name__, msgspec.structs.asdict(before)
    done = ChangeText("Somebody", did_of(what, msgspec.structs.asdict(given)), subject).text
    if (spec := change_spec(what)).switch:
        turn_on, turn_off = spec.undo_labels
        label = (turn_on if was[spec.switch] else turn_off).format(subject)
        question = f"{label.removesuffix('…')}?"
    else:
        value = value_of(what, was)
        label = f"Set it back to {value}…" if value else "Lift it again…"
        question = f"{done}. {label.removesuffix('…')}?"
    return Ask("set-back", label, question, {"change": fields["change"], **_view(fields)})


def _checked(context: PageContext, fields: Fields) -> Message:
    """Return the command that undoes a change, if that is still in force: the page may be hours old."""
    subject, given, before = _undoing(fields)
    if in_force(context.client.store, before) != given:
        raise QueueError(
            f"nothing was set back: {subject[:200]} is no longer as that change left it. Its page, or the "
            "newer lines of Changes, say how it is now"
        )
    return msgspec.structs.replace(before, replace=True) if isinstance(before, StopKey) else before


def _effects(context: PageContext, fields: Fields) -> list[str]:
    return effects_of(context.client.store, _checked(context, fields))


def _undo(context: PageContext, fields: Fields) -> str:
    return f"The change was undone. {sentence(context.order(_checked(context, fields)).text)}".strip()


# Deploys


def _serving(store: JobStore) -> list[Serving]:
    views: list[SessionView] = [view for view in store.sessions() if view.pools and not view.draining]
    known = versions_of(store, [view.info.boot_id for view in views])
    return [Serving(view.info.node, known.get(view.info.boot_id)) for view in views]


def _with_version(serving: list[Serving], program: str, version: str) -> list[str]:
    return sorted(node for node, one in serving if one and (one.program, one.version) == (program, version))


def _drain_new(fields: Fields) -> Ask:
    left = number_in(fields, "left")
    others = (
        f"{count(left, 'other node')} get{'s' if left == 1 else ''} jobs still."
        if left
        else ("No other node is left: nothing starts until one comes under another name, or these get jobs again.")
    )
    return Ask(
        "drain-new",
        "Drain the new nodes…",
        f"Give the nodes with version {field(fields, 'version')} nothing new: {field(fields, 'nodes')}? What "
        f"they run goes on. {others}",
        {**{name: field(fields, name) for name in ("app", "version", "nodes", "left")}, **_view(fields)},
        tone="" if left else "fail",
    )


def _nodes_version(new: list[str], serving: list[Serving]) -> str:
    return digest_of(new, len(serving))


def _new_nodes(context: PageContext, fields: Fields) -> tuple[list[str], list[Serving]]:
    """Read the nodes that get jobs: those with the version, and all. Raises NotFound."""
    serving = _serving(context.client.store)
    if not (new := _with_version(serving, fields["app"], fields["version"])):
        raise NotFound(f"no node that gets jobs has the version {fields['version'][:100]} any more")
    return new, serving


def _preview_drain(context: PageContext, fields: Fields) -> Ask:
    new, serving = _new_nodes(context, fields)
    effects = effects_of_drain(context.client.store, new) if len(new) < len(serving) else []
    return _drain_new(fields)._replace(effects=effects)


def _drain(context: PageContext, fields: Fields) -> str:
    new, _ = _new_nodes(context, fields)
    for node in new:
        context.order(DrainNode(node))
    return f"Drained: {some(new, len(new), 4)}."


bring(
    {
        "set-back": Command(
            Role.OPERATE,
            _set_back,
            _undo,
            _to_changes,
            lambda context, fields: _set_back(fields)._replace(effects=_effects(context, fields)),
            lambda context, fields: digest_of(_effects(context, fields)),
        ),
        "drain-new": Command(
            Role.OPERATE,
            _drain_new,
            _drain,
            _to_changes,
            _preview_drain,
            lambda context, fields: _nodes_version(*_new_nodes(context, fields)),
        ),
    }
)
