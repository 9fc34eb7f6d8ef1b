"""Slot counts: a pool's override, each node's share of a total, and the demand for slots."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, cast

from callboard.core.codec import FRAME_MAX_BYTES, decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.compare_and_set import ask_guard, decide_and_write, hold_guard, move_guard
from callboard.core.kv.store import KvStore
from callboard.core.kv.values import Change, Drop, InList, Put
from callboard.core.records import Desired

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from callboard.core.kv.values import Found, KvEntry
    from callboard.core.records import QueueCounts

DESIRED: Final = "desired"
DRAINING: Final = "draining"
"""A node drains while an entry of this kind has its name. Stores write it in `set_draining`, and check for it."""
EVERY_NODE: Final = "*"
HELD_NAMES: Final = "/held"
"""The id and list of a DESIRED entry that every heartbeat reads too; see `core/leader/stored_holds.py`."""

Rows = list[list[Any]]
"""One entry's overrides, each as number, queue, slots, and any fields that a newer version appended."""


def order_for(desired: Sequence[Desired], queues: Collection[str], node: str) -> Desired | None:
    """Return the newest slot override for any of a pool's queues, or None if its settings apply.

    Args:
        desired: The overrides, newest last.
        queues: The pool's queues.
        node: The node's name.
    """
    return next((one for one in reversed(desired) if one.queue in queues and one.node in {"*", node}), None)


def shares(total: int, nodes: Iterable[str]) -> dict[str, int]:
    """Divide `total` slots evenly among nodes. The first by name get the remainder, one each."""
    names = sorted(set(nodes))
    each, more = divmod(total, len(names)) if names else (0, 0)
    return {name: each + (number < more) for number, name in enumerate(names)}


def wanted(counts: Iterable[QueueCounts], closed: Collection[str] = ()) -> int:
    """Count the jobs that are running or may start. Ready jobs of paused or closed queues do not count."""
    return sum(one.running + one.assigned + (0 if one.paused or one.queue in closed else one.ready) for one in counts)


# Operators' settings for nodes: overrides of a queue's slots, and draining. Overrides are stored in one entry per node
# name and one for "*", so a heartbeat reads two entries by id. Each override has a number, and a higher one is newer.


class SlotOverrides(NamedTuple):
    """The slot overrides in DESIRED entries.

    Attributes:
        desired: The overrides, newest last.
        unreadable: The entries that were skipped, and why; empty if none.
        holds: The data of the entry HELD_NAMES, if it is among them.
    """

    desired: tuple[Desired, ...]
    unreadable: str
    holds: bytes


def desired_puts(overrides: Sequence[Desired]) -> list[Put]:
    """Return the writes that store all current overrides, which are given newest last."""
    by_node: dict[str, Rows] = {}
    for number, override in enumerate(overrides, 1):
        by_node.setdefault(override.node, []).append([number, override.queue, override.slots])
    return [_put(node, rows) for node, rows in by_node.items()]


def draining_put(node: str) -> Put:
    """Return the write that marks a node as draining."""
    return Put(DRAINING, node, b"")


def overrides_of(entries: Iterable[tuple[str, bytes]], queues: Collection[str] | None = None) -> SlotOverrides:
    """Decode overrides from (id, data) pairs, optionally only those for `queues`."""
    found: list[tuple[int, Desired]] = []
    unreadable: list[str] = []
    by_id = dict(entries)
    holds = by_id.pop(HELD_NAMES, b"")
    for node, data in by_id.items():
        try:
            found += [
                (number, Desired(queue, node, slots))
                for number, queue, slots, *_ in _rows(data)
                if queues is None or queue in queues
            ]
        except CodecError as error:
            unreadable.append(f"the slot overrides on node {node!r} can't be read: {error.message}")
    return SlotOverrides(tuple(override for _, override in sorted(found)), "; ".join(sorted(unreadable)), holds)


class Slots(KvStore, Protocol):
    """Store methods for slot overrides. Nodes are notified, and read them with their next heartbeat."""

    def set_desired(self, desired: Desired) -> None:
        """Override a queue's slots on one node, or on all ("*"), which replaces its per-node overrides."""
        _set_override(self, *desired)

    def lift_desired(self, queue: str, node: str) -> None:
        """Remove a queue's override on one node, or all its overrides ("*"). Nodes' own settings then apply."""
        _set_override(self, queue, node, None)

    def desired(self) -> tuple[Desired, ...]:
        """Return the current overrides, newest last. Unreadable ones don't apply, and their nodes log that."""
        (found,) = self.read_entries([InList(DESIRED)]).entries
        return overrides_of((entry.id, entry.data) for entry in found).desired


def _set_override(store: KvStore, queue: str, node: str, slots: int | None) -> None:
    def decide(found: Found) -> tuple[Change, None]:
        guard, entries = found.entries
        writes = _override_writes(entries, queue, node, slots)
        return Change((*writes, move_guard(DESIRED)), (hold_guard(DESIRED, guard),), notify=("nodes",)), None

    decide_and_write(store, [ask_guard(DESIRED), InList(DESIRED)], decide, "the slot overrides")


def _override_writes(entries: Sequence[KvEntry], queue: str, node: str, slots: int | None) -> list[Put | Drop]:
    """Return the writes that set an override or, for None, remove it. The node's entry is replaced if unreadable."""
    before: dict[str, Rows] = {}
    for entry in entries:
        try:
            before[entry.id] = _rows(entry.data)
        except CodecError:
            before[entry.id] = []
    after = {
        name: [row for row in before.get(name, ()) if row[1] != queue]
        for name in {node, *(before if node == EVERY_NODE else ())}
    }
    if slots is not None:
        newest = max((row[0] for rows in before.values() for row in rows), default=0)
        after[node].append([newest + 1, queue, slots])
    return [
        _put(name, rows) if rows else Drop(DESIRED, name)
        for name, rows in sorted(after.items())
        if name == node or rows != before[name]
    ]


def _put(node: str, rows: Rows) -> Put:
    return Put(DESIRED, node, encode([rows], what=f"the list of slot overrides on node {node!r}"))


def _rows(data: bytes) -> Rows:
    """Decode an entry's overrides. Raises CodecError."""
    match decode(data, array_max=FRAME_MAX_BYTES):
        case [list() as rows, *_] if all(map(_is_override, cast("list[object]", rows))):
            return cast("Rows", rows)
        case _:
            raise CodecError("not a list of overrides")


def _is_override(row: object) -> bool:
    match row:
        case [int(), str(), int(), *_]:
            return True
        case _:
            return False
