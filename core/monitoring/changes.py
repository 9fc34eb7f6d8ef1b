"""The audit log of admin commands, deploys and leader changes: one entry each, sorted by time, retained for a week.

A subject's latest change uses the subject as its id, and is renamed when the next one comes. So a writer needs one read
to learn the previous state and whether to merge the two.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.compare_and_set import decide_and_write
from callboard.core.kv.kinds import CHANGE_TTL_MS
from callboard.core.kv.values import ABSENT, NUMBER_MAX, ByIds, Change, Expect, InList, Put, Sweep
from callboard.core.messages.commands import COMMAND_SPECS, CommandSpec
from callboard.core.storage.retention import RetentionRule, age_text
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Found, KvEntry

    Fields = Mapping[str, Any]

CHANGE: Final = "change"
DEPLOY: Final = "Deploy"
LEADER: Final = "Leader"
SAVED: Final = "SaveSchedule"
"""The change recorded when a user saves a cron entry in Django's admin."""
API_PUSH: Final = "ApiPush"
API_SEND: Final = "ApiSend"
API_POST: Final = "ApiPost"
API_REVOKE: Final = "ApiRevoke"
ERASE: Final = "Erase"
KEPT_MS: Final = CHANGE_TTL_MS
CATEGORY_CHANGES_MAX: Final = 500
"""The maximum number of changes per category. The oldest are dropped first."""
NODES_MAX: Final = 50
"""The maximum number of nodes that a deploy lists. Its count covers all."""
ROLLOUT_MS: Final = 30 * 60_000
"""Nodes that get a version within this time of the previous node count as one deploy."""
_AHEAD_MAX_MS: Final = 3_600_000
_DATA_MAX_BYTES: Final = 16 << 10
_DROPS_MAX: Final = 100
_JOBS: Final = "jobs"
_API: Final = "api"
_TOGETHER_MS: Final = {_JOBS: 60_000, _API: 3_600_000}
"""By category: the period in which one author's actions on single jobs become one change."""
_SPECS: Final = {kind.__name__: spec for kind, spec in COMMAND_SPECS.items()} | {
    DEPLOY: CommandSpec(category="deploys", weights=(0.5, 1.0, 0.5, 1.0)),
    LEADER: CommandSpec(category="leaders", weights=(0.1, 0.05, 0.15, 0.05)),
    SAVED: CommandSpec("saved the cron entry {} with {value}"),
    API_PUSH: CommandSpec("pushed {jobs}{in_queue}", category=_API),
    API_POST: CommandSpec("posted a message to {jobs}{in_queue}", category=_API),
    API_SEND: CommandSpec("sent an event to {jobs}{in_queue}", category=_API),
    API_REVOKE: CommandSpec("revoked the tokens named {}"),
    ERASE: CommandSpec("erased a customer's data, with {jobs}", category="states"),
    "CopyStore": CommandSpec("copied this store from {}"),
    "AdoptFiles": CommandSpec("adopted the result files for {}"),
    "ForgetState": CommandSpec("forgot the state of {}", category="states"),
    "ForkJobs": CommandSpec("forked {jobs}{in_queue}", category=_JOBS),
    "RerunJobs": CommandSpec("reran {jobs}{in_queue} from a step", category=_JOBS),
    "RunEdited": CommandSpec("edited and pushed {jobs}{in_queue}", category=_JOBS),
}
_CATEGORIES: Final = tuple(sorted({spec.category for spec in _SPECS.values()}))


def change_spec(what: str) -> CommandSpec:
    """Return how a kind of change is recorded and shown. One of a later version gets the defaults."""
    return _SPECS.get(what) or CommandSpec()


class Changed(NamedTuple):
    """One change.

    Attributes:
        what: DEPLOY, LEADER, SAVED, or the class name of a command.
        about: The queue, key, node, cron entry or app concerned; empty if none.
        by: The user who issued the command.
        fields: The new values, or a command's fields. Only numbers and strings, and never job data.
        before: The previous values; None if unknown or not applicable.
        number: The number of jobs affected, or of nodes in a deploy.
        nodes: The first nodes of a deploy.
        at_ms: The time by the store's clock. `record` sets this and the following fields.
        since_ms: The time since which `before` had applied; None if unknown.
        last_ms: The time at which the last of its jobs or nodes was added.
    """

    what: str
    about: str = ""
    by: str = ""
    fields: Fields = MappingProxyType({})
    before: Fields | None = None
    number: int = 0
    nodes: tuple[str, ...] = ()
    at_ms: int = 0
    since_ms: int | None = None
    last_ms: int = 0

    @property
    def subject(self) -> tuple[str, ...]:
        """A key that two changes share if the later one supersedes the earlier."""
        more = self.by if change_spec(self.what).category in _TOGETHER_MS else str(self.fields.get("node") or "")
        return self.what, self.about, more


def is_setting(one: Changed) -> bool:
    """Return True if a change applies to a whole queue, key or node, and not to some of its jobs."""
    spec = change_spec(one.what)
    return not spec.is_bulk and spec.category not in _TOGETHER_MS


class Changes(NamedTuple):
    """The result of reading the audit log.

    Attributes:
        changes: The changes, oldest first.
        unreadable: The number of entries that were skipped.
    """

    now_ms: int
    changes: tuple[Changed, ...]
    unreadable: int = 0


def record(store: KvStore, changed: Changed) -> None:
    """Record a change that was just made. Raises the store's errors.

    Commands on single jobs that one user issues within a minute are merged into one change.
    """

    def joined(last: Changed | None, now_ms: int) -> Changed:
        if last is None:
            return changed
        category = change_spec(changed.what).category
        if category in _TOGETHER_MS and now_ms - last.at_ms < _TOGETHER_MS[category]:
            return last._replace(number=last.number + changed.number)
        return changed._replace(since_ms=last.at_ms if last.fields == changed.before else None)

    _write(store, changed, joined)


def record_start(store: KvStore, program: str, node: str, version: str, was: str | None) -> None:
    """Record that a node started with a version of its app. Raises the store's errors.

    Args:
        store: The store to write to.
        program: The node's app.
        node: The node's name.
        version: The version that it runs.
        was: The version that it replaces; empty if there was none. With None, the start is recorded only as part of an
            ongoing deploy.
    """
    changed = Changed(DEPLOY, program, "", {"version": version}, {"version": was} if was else None, 1, (node,))

    def joined(last: Changed | None, now_ms: int) -> Changed | None:
        if last is not None and last.fields == changed.fields and now_ms - last.last_ms < ROLLOUT_MS:
            # Restarts must not keep a deploy going for ever.
            if node in last.nodes or (was is None and now_ms - last.at_ms >= ROLLOUT_MS):
                return None
            return last._replace(number=last.number + 1, nodes=(*last.nodes, node)[:NODES_MAX])
        since_ms = last.at_ms if last is not None and last.fields == changed.before else None
        return None if was is None else changed._replace(since_ms=since_ms)

    _write(store, changed, joined)


def record_leader(store: KvStore, node: str, epoch: int) -> None:
    """Record that a node became leader. Raises the store's errors."""
    changed = Changed(LEADER, fields={"leader": node, "epoch": epoch})

    def joined(last: Changed | None, _now_ms: int) -> Changed | None:
        if last is not None and last.fields == changed.fields:
            return None
        return changed._replace(before=last.fields, since_ms=last.at_ms) if last else changed

    _write(store, changed, joined)


def read_changes(store: KvStore, first_ms: int = 0, last_ms: int = NUMBER_MAX) -> Changes:
    """Return the last week's changes between two times, inclusive, in one read."""
    found = store.read_entries(
        [InList(CHANGE, category, CATEGORY_CHANGES_MAX + _DROPS_MAX, first_ms, last_ms) for category in _CATEGORIES]
    )
    entries = [entry for listed in found.entries for entry in listed if entry.position > found.now_ms - KEPT_MS]
    changes = [one for entry in entries if (one := _changed(entry, found.now_ms)) is not None]
    return Changes(found.now_ms, tuple(sorted(changes, key=lambda one: one.at_ms)), len(entries) - len(changes))


def _write(store: KvStore, changed: Changed, joined: Callable[[Changed | None, int], Changed | None]) -> None:
    """Write a change.

    `joined` gets the subject's last change and the time, and returns it extended, a new one, or None.
    """
    name = hashlib.sha256(encode(changed.subject)).hexdigest()[:32]
    category = change_spec(changed.what).category

    def decide(found: Found) -> tuple[Change | None, bool]:
        entry = next(iter(found.entries[0]), None)
        last = None if entry is None else _changed(entry, found.now_ms)
        one = joined(last, found.now_ms)
        if one is None:
            return None, False
        writes: list[Put] = []
        is_new = not one.at_ms
        if is_new:
            one = one._replace(at_ms=found.now_ms if last is None else max(found.now_ms, last.at_ms + 1))
            if entry is not None:
                writes.append(Put(CHANGE, f"{name}:{entry.version}", entry.data, entry.list_name, entry.position))
        writes.append(Put(CHANGE, name, _packed(one._replace(last_ms=found.now_ms)), category, one.at_ms))
        return Change(writes, [Expect(CHANGE, name, ABSENT if entry is None else entry.version)]), is_new

    if decide_and_write(store, [ByIds(CHANGE, [name])], decide, "the list of changes"):
        _trim(store, category)


def _trim(store: KvStore, category: str) -> None:
    """Remove changes older than a week, and the oldest of a list that is too long."""
    found = store.read_entries(
        [InList(CHANGE, one, _DROPS_MAX if one == category else 1) for one in _CATEGORIES], lengths_of=CHANGE
    )
    sweeps: list[Sweep] = []
    for one, oldest in zip(_CATEGORIES, found.entries, strict=True):
        over = oldest[: max(0, found.lengths.get(one, 0) - CATEGORY_CHANGES_MAX)]
        last = max([found.now_ms - KEPT_MS, *(entry.position for entry in over)])
        if oldest and oldest[0].position <= last:
            sweeps.append(Sweep(CHANGE, one, last))
    if sweeps:
        store.apply_changes([Change(sweeps)])


def erased(names: Collection[str], names_customer: Callable[[str], bool], entry: KvEntry) -> bytes | None:
    """Return a change's data without the name of a customer's API token; None if its key or cron entry is named."""
    if (one := _changed(entry, entry.position)) is None:
        return entry.data
    if one.about in names and not {"key", "name"}.isdisjoint(one.fields):
        return None
    is_by_customer = one.by.startswith("token ") and names_customer(one.by.removeprefix("token "))
    return _packed(one._replace(by="an erased token")) if is_by_customer else entry.data


def _packed(one: Changed) -> bytes:
    before = None if one.before is None else dict(one.before)
    return encode(
        [one.what, one.about, one.by, dict(one.fields), before, one.number, one.nodes, one.since_ms, one.last_ms],
        max_bytes=_DATA_MAX_BYTES,
        what="a change",
    )


def _changed(entry: KvEntry, now_ms: int) -> Changed | None:
    """Decode an entry. Return None, which readers count, if it is malformed or dated far in the future."""
    if entry.position > now_ms + _AHEAD_MAX_MS:
        return None
    with suppress(CodecError):
        match decode(entry.data, max_bytes=_DATA_MAX_BYTES):
            case [
                str(what),
                str(about),
                str(by),
                dict() as fields,
                dict() | None as before,
                int(number),
                list() as nodes,
                int() | None as since_ms,
                int(last_ms),
                *_,
            ]:
                names = tuple(one for one in cast("list[object]", nodes) if isinstance(one, str))
                was = None if before is None else _plain(cast("dict[object, object]", before))
                return Changed(
                    what,
                    about,
                    by,
                    _plain(cast("dict[object, object]", fields)),
                    was,
                    number,
                    names,
                    entry.position,
                    since_ms,
                    last_ms,
                )
            case _:
                pass
    return None


def _plain(fields: Mapping[object, object]) -> dict[str, Any]:
    """Drop the fields that only a newer version can display."""
    return {
        name: value
        for name, value in fields.items()
        if isinstance(name, str) and (value is None or isinstance(value, (str, int, float)))
    }


# Descriptions of audit log entries for the dashboard and `callboard changes`. Their stored fields are untrusted.


class ChangeText(NamedTuple):
    """A sentence in parts: `who`, then `did`, in which `{}` stands for `about`, once at most."""

    who: str
    did: str
    about: str = ""

    @property
    def parts(self) -> tuple[str, str, str, str]:
        """The actor, the text before the subject, the subject, and the rest."""
        ahead, named, behind = self.did.partition("{}")
        return printable(self.who), printable(ahead), printable(self.about) if named else "", printable(behind)

    @property
    def text(self) -> str:
        """The whole sentence."""
        who, *rest = self.parts
        return f"{who} {''.join(rest)}".strip()


def words_of(one: Changed) -> ChangeText:
    """Describe a change and who made it."""
    if one.what == DEPLOY:
        return ChangeText(f"Version {one.fields.get('version')} came", f"on {some(one.nodes, one.number)}")
    if one.what == LEADER:
        return ChangeText(str(one.fields.get("leader")), "leads")
    reason = f": {one.fields['reason']}" if one.fields.get("reason") else ""
    return ChangeText(one.by, did_of(one.what, one.fields, one.number, one.about) + reason, one.about)


def did_of(what: str, fields: Fields, jobs: int = 0, about: str = "") -> str:
    """Describe a command with these fields. `{}` stands for its subject."""
    spec, value, node = change_spec(what), value_of(what, fields), fields.get("node")
    if not spec.text:
        return f"ran the admin command {what}{' for {}' if fields else ''}"
    is_on = fields.get(spec.switch) if spec.switch else value
    return (spec.text if is_on else spec.off_text or spec.text).format(
        "{}",
        value=value,
        node=node or "each node",
        on_node=f" on {node}" if node else "",
        backend=fields.get("backend"),
        jobs=f"{jobs:,} job{'' if jobs == 1 else 's'}",
        in_queue=" in {}" if about else "",
    )


def value_of(what: str, fields: Fields) -> str:
    """Format the setting in these fields, such as `30 in 10 s`. Empty if nothing is set."""
    get = fields.get
    match what:
        case "Scale":
            parts = [(get("slots"), f"{_number(get('slots'))} slot{'' if get('slots') == 1 else 's'}")]
        case "SetLimits":
            parts = [
                (get("max_depth"), f"{_number(get('max_depth'))} waiting"),
                (get("aging_s"), f"aging after {_number(get('aging_s'))} s"),
            ]
        case "SetKeyLimit":
            parts = [
                (get("running"), f"{_number(get('running'))} at once"),
                (get("rate"), f"{_number(get('rate'))} in {_number(get('per_s'))} s"),
            ]
        case "SetRetention":
            parts = [
                (
                    value,
                    (
                        f"{name.removesuffix('_s').replace('_', ' ')} "
                        f"{age_text(value) if name.endswith('_s') else _number(value)}"
                    ),
                )
                for name in RetentionRule._fields
                if isinstance(value := get(name), (int, float))
            ]
        case "SetHours":
            parts = [(get("open"), f"{get('open')} {get('zone')}")]
        case _ if what == SAVED:
            parts = [(get("cron"), f"{get('cron')} {get('zone')}")]
        case _:
            parts = [(get("version"), str(get("version")))]
    return printable(", ".join(text for value, text in parts if value is not None))


def was_of(one: Changed, when: Callable[[int], str]) -> str:
    """Describe the previous setting and since when it applied. Empty if that is unknown or obvious."""
    switch = change_spec(one.what).switch
    if one.before is None or (switch and one.since_ms is None):
        return ""
    if one.what == LEADER:
        was = f"{printable(one.before.get('leader'))} led"
    elif switch:
        was = f"was {'' if one.before.get(switch) else 'not '}{switch}"
    else:
        was = f"was {value_of(one.what, one.before) or 'not set'}"
    return was if one.since_ms is None else f"{was}, since {when(one.since_ms)}"


def some(names: Sequence[str], number: int, shown: int = 2) -> str:
    """Abbreviate a list of `number` names: `a`, `a and b`, or `a, b and 4 more`."""
    named = list(names[: shown + 1] if number == shown + 1 else names[:shown])
    if number > len(named):
        named.append(f"{number - len(named):,} more")
    return " and ".join(filter(None, (", ".join(named[:-1]), *named[-1:])))


def _number(value: object) -> str:
    return f"{value:,}" if isinstance(value, int) else f"{value:,g}" if isinstance(value, float) else str(value)
