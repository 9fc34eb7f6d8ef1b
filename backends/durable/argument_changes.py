"""The changes that a step makes to its arguments, which a replay makes in its place.

Each container is copied before the step, and compared afterwards. A change names a container by the keys that lead to
it, and says what it replaces. A replay makes it only where it finds that old value, so a cache or a client that
outlives the run is left as it is.

Steps that overlap share the copies, and the first to finish takes the changes so far. A replay may get their results in
another order, so such a change waits until the one before it is made.
"""

from __future__ import annotations

import json
import zlib
from collections import Counter
from dataclasses import dataclass
from functools import cache, partial
from operator import is_
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.durable.argument_copies import Block, copy_blocks
from callboard.backends.durable.argument_data import (
    MISSING,
    SCALARS,
    Contents,
    Decoder,
    Encoder,
    contents_of,
    decode_key,
    encode_key,
    part_of,
    set_part,
    shape_of,
    shape_of_class,
)
from callboard.backends.durable.object_changes import NotRestorable
from callboard.backends.locks import new_lock
from callboard.core.durable.step_arguments import checksums, own_id
from callboard.core.errors import CodecError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

STORED_MAX_BYTES: Final = 180 << 10
"""The compressed size of one step's changes. With a transactional step's result, they still fit into a page."""
_TEXT_MAX_BYTES: Final = 64 << 20
Change = dict[str, Any]
"""`at` is a container's path, which begins with an argument's name, and `was` the mark of what is replaced.

The change sets `key`, replaces the items from `start` to `end` in a list of `length`, or gives keys a new `order`. `to`
has the new value. In its place, `lost` says why that is not stored, and `is_object` that a cache or client may do that.
"""


class Changes(NamedTuple):
    """The changes of one attempt.

    Attributes:
        ids: The checksum of the id that each changed argument had.
        is_shared: Another step was running with the same data.
    """

    changes: list[Change]
    ids: dict[str, str]
    is_shared: bool


class Loss(NamedTuple):
    """A change that a replay can't make. `is_object` is True if that only leaves out a new object, as in a cache."""

    argument: str
    why: str
    is_object: bool


@dataclass(slots=True, eq=False)
class _Copy:
    """A container as it was.

    Attributes:
        roots: The ids of the arguments that lead to it.
        inner: The keys and values of its parts that are no scalars.
        is_shared: It has the changes of a step that has finished beside the running ones.
    """

    value: Any
    contents: Contents
    roots: frozenset[int]
    is_shared: bool
    inner: Sequence[tuple[Any, Any]]


def _inner(contents: Contents) -> Sequence[tuple[Any, Any]]:
    """Return the keys and values of the parts that are no scalars."""
    if SCALARS.issuperset(map(type, contents.values() if isinstance(contents, dict) else contents)):
        return ()
    pairs = contents.items() if isinstance(contents, dict) else enumerate(contents)
    return [(key, part) for key, part in pairs if type(part) not in SCALARS]


class WatchedArguments:
    """The arguments of one run's steps. Thread-safe.

    Most steps change nothing, so an argument is first copied in blocks. Only a change makes a `_Copy` of each part.
    """

    def __init__(self) -> None:
        self._lock = new_lock()
        self._blocks: dict[int, list[Block]] = {}  # by the argument's id, while there are no copies
        self._copies: dict[int, _Copy] = {}
        self._open = Counter[int]()  # the running attempts that have each argument
        self._early: list[tuple[Mapping[str, object], list[Change]]] = []

    def begin(self, arguments: Mapping[str, object]) -> None:
        """Copy the arguments of an attempt that begins."""
        with self._lock:
            for value in arguments.values():
                if self._copies:
                    self._copy(copy_blocks([value]), frozenset({id(value)}), is_shared=False)
                elif id(value) not in self._blocks:
                    self._blocks[id(value)] = copy_blocks([value])
                self._open[id(value)] += 1

    def _copy(self, blocks: Iterable[Block], roots: frozenset[int], *, is_shared: bool) -> None:
        """Keep a copy of each container of these blocks, unless a running attempt has one."""
        for block in blocks:
            for value, contents in block.contents():
                if (copy := self._copies.get(id(value))) is not None and self._is_in_use(copy):
                    copy.roots |= roots
                else:
                    self._copies[id(value)] = _Copy(value, contents, roots, is_shared, _inner(contents))

    def _is_in_use(self, copy: _Copy) -> bool:
        return not self._open.keys().isdisjoint(copy.roots)

    def _copies_to_compare(self, own: Counter[int]) -> Mapping[int, _Copy]:
        """Return the copies for an attempt that has these arguments. One that runs alone needs only a part."""
        if self._blocks and own == self._open:
            return {
                id(value): _Copy(value, contents, frozenset(), is_shared=False, inner=_inner(contents))
                for blocks in self._blocks.values()
                for block in blocks
                if block.kinds or block.has_changed()
                for value, contents in block.contents()
            }
        for root, blocks in self._blocks.items():
            self._copy(blocks, frozenset({root}), is_shared=False)
        self._blocks = {}
        return self._copies

    def unchanged(self, arguments: Mapping[str, object]) -> dict[str, bool]:
        """Return the arguments that surely are as they were, each with True if it holds nothing but data."""
        with self._lock:
            return {
                name: all(shape_of_class(kind) for block in blocks for kind in block.kinds)
                for name, value in arguments.items()
                if (blocks := self._blocks.get(id(value))) and not any(map(Block.has_changed, blocks))
            }

    def changes(self, arguments: Mapping[str, object], *, are_stored: bool) -> Changes:
        """Return an attempt's changes. If they `are_stored`, the attempts beside it don't report them again."""
        with self._lock:
            own = Counter(map(id, arguments.values()))
            found = _Comparison(self._copies_to_compare(own), arguments)
            if not found.changed:
                return Changes([], {}, is_shared=False)
            has_others = any(self._open[root] > own[root] for copy, _ in found.changed for root in copy.roots)
            is_shared = has_others or any(copy.is_shared for copy, _ in found.changed)
            changes = Changes(found.changes(), found.ids(), is_shared)
            for copy, contents in found.changed if are_stored and has_others else ():
                self._copies[id(copy.value)] = new = _Copy(
                    copy.value, contents, copy.roots, is_shared=True, inner=_inner(contents)
                )
                self._copy(copy_blocks([part for _, part in new.inner]), copy.roots, is_shared=True)
            return changes

    def end(self, arguments: Mapping[str, object]) -> None:
        """Drop the copies of an attempt that has ended."""
        with self._lock:
            for root in map(id, arguments.values()):
                self._open[root] -= 1
                if not self._open[root]:
                    self._open.pop(root)
                    self._blocks.pop(root, None)
            if not self._open:
                self._copies = {}
                return
            values = [value for value in arguments.values() if id(value) not in self._open]
            for value in values:  # it grows
                if (copy := self._copies.get(id(value))) is not None and not self._is_in_use(copy):
                    del self._copies[id(value)]
                    values += [part for _, part in copy.inner]

    def restore(self, arguments: Mapping[str, object], stored: Sequence[Changes]) -> list[Loss]:
        """Make the stored changes of a step's attempts, and return those that can't be made."""
        losses: list[Loss] = []
        with self._lock:
            for changes, _, is_shared in stored:
                early = _apply(arguments, changes, losses)
                if len(early) < len(changes):
                    self._apply_early(losses)
                if early and is_shared:
                    self._early.append((arguments, early))
        return losses

    def _apply_early(self, losses: list[Loss]) -> None:
        count = 0
        while count != (count := sum(len(changes) for _, changes in self._early)):
            tried = [(arguments, _apply(arguments, changes, losses)) for arguments, changes in self._early]
            self._early = [(arguments, changes) for arguments, changes in tried if changes]


class _Comparison:
    """The containers of some arguments that differ from their copies."""

    def __init__(self, copies: Mapping[int, _Copy], arguments: Mapping[str, object]) -> None:
        self._copies, self._arguments = copies, arguments
        self._parents: dict[int, tuple[_Copy | None, Any]] = {}
        self.changed = list(self._walk())

    def _walk(self) -> Iterator[tuple[_Copy, Contents]]:
        parts: list[tuple[_Copy | None, Any, Any]] = [(None, *pair) for pair in self._arguments.items()]
        for parent, key, value in parts:  # it grows
            if id(value) in self._parents:
                continue
            self._parents[id(value)] = parent, key
            if (copy := self._copies.get(id(value))) is not None:
                if copy.inner:
                    parts += [(copy, key, part) for key, part in copy.inner]
                if not _is_unchanged(copy.contents, contents := contents_of(value) or type(copy.contents)()):
                    yield copy, contents

    def _keys(self, value: object) -> list[Any]:
        parent, key = self._parents[id(value)]
        keys = [key]
        while parent is not None:
            parent, key = self._parents[id(parent.value)]
            keys.append(key)
        return keys[::-1]

    def _path(self, value: object) -> list[Any] | None:
        return list(map(encode_key, self._keys(value))) if id(value) in self._parents else None

    def ids(self) -> dict[str, str]:
        """Return the checksum of the id that each changed argument had."""
        names = dict.fromkeys(self._keys(copy.value)[0] for copy, _ in self.changed)
        return {name: own_id(self._copies[id(self._arguments[name])].contents) for name in names}

    def changes(self) -> list[Change]:
        """Return the changes in their stored form."""
        found: list[Change] = []
        encoder = Encoder(self._path)
        for copy, now in self.changed:
            try:
                path = self._path(copy.value)
                if isinstance(copy.contents, dict) and isinstance(now, dict):
                    found += [{"at": path, **one} for one in _of_keys(copy.value, copy.contents, now, encoder)]
                else:
                    found += [{"at": path, **one} for one in _of_items(list(copy.contents), list(now), encoder)]
            except NotRestorable as error:  # one of its keys
                is_object = shape_of(copy.value) == "mapping" and not _is_plain_data(copy.contents)
                found.append({"at": self._keys(copy.value)[:1], "lost": str(error), "is_object": is_object})
        return found


def _is_unchanged(old: Contents, new: Contents) -> bool:
    if len(old) != len(new) or not all(map(is_, old, new, strict=False)):
        return False
    return not (isinstance(old, dict) and isinstance(new, dict)) or all(
        map(is_, old.values(), new.values(), strict=False)
    )


def _is_same(old: object, new: object) -> bool:
    return old is new or (type(old) is type(new) and type(old) in SCALARS and old == new)


def _is_object(value: object) -> bool:
    """Return True for a value that is no data, such as a connection."""
    return value is not MISSING and _mark(value) == "object"


def _is_plain_data(contents: Contents) -> bool:
    """Return True for a container that has data, and so is no cache or pool of objects."""
    parts = [part for block in copy_blocks([contents]) if block.kinds for part in block.parts]
    one_of_each = dict(zip(map(type, parts), parts, strict=True))
    return bool(contents) and not any(map(_is_object, one_of_each.values()))


def _mark(value: object) -> str:
    """Return a text by which a replay knows a value. A container's own changes are checked by themselves."""
    if value is MISSING:
        return "missing"
    return shape_of(value) or checksums({"": value}).get("", b"").hex() or "object"


def _marks(values: Sequence[object]) -> int:
    return zlib.crc32(" ".join(map(_mark, values)).encode())


def _new_value(value: object, encoder: Encoder, is_object: Callable[[], bool]) -> Change:
    try:
        return {"to": encoder.encode(value)}
    except NotRestorable as error:
        return {"lost": str(error), "is_object": is_object()}


def _of_keys(owner: object, old: dict[Any, Any], new: dict[Any, Any], encoder: Encoder) -> Iterator[Change]:
    shape = shape_of(owner)
    takes_objects = cache(lambda: shape == "record" or not _is_plain_data(old))

    def is_place_for_object(was: object) -> bool:
        return was is None or (takes_objects() and (was is MISSING or _is_object(was)))

    for key in old | new:
        was, now = old.get(key, MISSING), new.get(key, MISSING)
        if not _is_same(was, now):
            value = _new_value(now, encoder, partial(is_place_for_object, was))
            yield {"key": encode_key(key), "was": _mark(was), **value}
    if shape == "mapping" and [key for key in old | new if key in new] != list(new):
        yield {"order": list(map(encode_key, new))}


def _of_items(old: list[Any], new: list[Any], encoder: Encoder) -> Iterator[Change]:
    shorter = min(len(old), len(new))
    start = next((at for at in range(shorter) if not _is_same(old[at], new[at])), shorter)
    tail = next((at for at in range(shorter - start) if not _is_same(old[-1 - at], new[-1 - at])), shorter - start)
    end, added = len(old) - tail, new[start : len(new) - tail]
    if added or start < end:
        value = _new_value(added, encoder, lambda: bool(old) and not _is_plain_data(old))
        yield {"start": start, "end": end, "length": len(old), "was": _marks(old[start:end]), **value}


def _apply(arguments: Mapping[str, object], changes: Sequence[Change], losses: list[Loss]) -> list[Change]:
    """Make changes, and return those whose old value is not there."""

    def at(path: Sequence[Any]) -> Any:
        value = arguments.get(path[0], MISSING)
        for key in path[1:]:
            value = part_of(value, decode_key(key))
        return value

    decoder, ready, early = Decoder(at), list[tuple[Any, Change, Any]](), list[Change]()
    for change in changes:  # all paths are those before the step
        try:
            ready.append((at(change["at"]), change, decoder.decode(change.get("to"))))
        except LookupError:
            early.append(change)
        except NotRestorable as error:
            losses.append(Loss(change["at"][0], str(error), is_object=False))
    for owner, change, value in ready:
        try:
            if owner is MISSING or not _make(owner, change, value):
                early.append(change)
        except NotRestorable as error:
            losses.append(Loss(change["at"][0], str(error), change.get("is_object", False)))
    return early


def _make(owner: Any, change: Change, value: Any) -> bool:
    """Make one change. Return False if the container has neither the old value nor the new. Raises NotRestorable."""
    shape = shape_of(owner)
    if "start" in change:
        return shape == "sequence" and not isinstance(owner, tuple) and _replace_items(owner, change, value)
    if "order" in change:
        for key in map(decode_key, change["order"] if shape == "mapping" else ()):
            if key in owner:
                owner[key] = owner.pop(key)
        return True
    if "key" not in change:
        raise NotRestorable(change["lost"])
    now = _mark(part_of(owner, key := decode_key(change["key"])))
    if shape in ("", "sequence") or now != change["was"]:
        return "to" in change and now == _mark(value)
    if "lost" in change:
        raise NotRestorable(change["lost"])
    set_part(owner, key, value)
    return True


def _replace_items(owner: Any, change: Change, added: list[Any] | None) -> bool:
    start, end, length, items = change["start"], change["end"], change["length"], list(owner)
    if len(items) == length and _marks(items[start:end]) == change["was"]:
        if added is None:
            raise NotRestorable(change["lost"])
        items[start:end] = added
    elif added and start == length < len(items) and _marks(items[length:]) == _marks(added[: len(items) - length]):
        items += added[len(items) - length :]  # another task of the job has appended the first ones
    else:
        return False
    owner.clear()
    owner.extend(items)
    return True


def pack_changes(attempts: Sequence[Changes]) -> bytes:
    """Encode the changes of a step's attempts. Beyond the limit, only their loss is stored."""
    data = zlib.compress(json.dumps(attempts, separators=(",", ":")).encode(), 1)
    if len(data) <= STORED_MAX_BYTES:
        return data
    ids = {name: found for one in attempts for name, found in one.ids.items()}
    why = f"the changes take over {STORED_MAX_BYTES >> 10} KiB when compressed"
    return pack_changes([Changes([{"at": [name], "lost": why} for name in ids], ids, is_shared=False)])


def changes_in(data: bytes) -> list[Changes]:
    """Decode the output of `pack_changes`. Raises CodecError."""
    try:
        return [Changes(*one[:3]) for one in json.loads(zlib.decompressobj().decompress(data, _TEXT_MAX_BYTES))]
    except (zlib.error, TypeError, ValueError, RecursionError) as error:
        raise CodecError("what a step has changed can't be read: another program has written it") from error


def other_items(arguments: Mapping[str, object], stored: Sequence[Changes]) -> list[str]:
    """Return the arguments whose ids differ from those of the ones that the step has changed."""
    ids = {name: found for one in reversed(stored) for name, found in one.ids.items() if name in arguments}
    return [name for name, found in ids.items() if found and own_id(contents_of(arguments[name])) not in (found, "")]
