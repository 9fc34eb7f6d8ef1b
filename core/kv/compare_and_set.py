"""The compare-and-set loop for key-value entries: read, decide, write, and retry on conflict."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import Conflict
from callboard.core.kv.values import ABSENT, ByIds, Expect, Put

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Ask, Change, Found, KvEntry


GUARD: Final = "guard"
"""The kind of empty entries whose version guards many other entries."""
TRIES_MAX: Final = 200
"""An attempt fails only if another writer succeeded, so this many concurrent writers are supported."""


def decide_and_write[T](
    store: KvStore,
    asks: Sequence[Ask],
    decide: Callable[[Found], tuple[Change | None, T]],
    what: str,
    *,
    durable: bool = False,
) -> T:
    """Read `asks`, apply the change that `decide` returns, if any, and return its answer. Retry on conflict.

    Raises:
        Conflict: Another writer won every time. `what` names the entries in the message.
    """
    for _ in range(TRIES_MAX):
        change, answer = decide(store.read_entries(asks))
        if change is None or store.apply_changes([change], durable=durable).done[0]:
            return answer
    raise Conflict(
        f"others changed {what} {TRIES_MAX} times while this was to be written, and it was not: try again, "
        "and look for a program that writes there in a loop"
    )


def ask_guard(name: str) -> ByIds:
    """Return the query for a guard. Put it before the guarded entries, because one read is not a snapshot."""
    return ByIds(GUARD, (name,))


def hold_guard(name: str, found: Sequence[KvEntry]) -> Expect:
    """Return the condition that a guard is unchanged since `ask_guard` read it."""
    return Expect(GUARD, name, found[0].version if found else ABSENT)


def move_guard(name: str) -> Put:
    """Return the write that bumps a guard's version."""
    return Put(GUARD, name, b"")


def touch_guard(name: str, *, exists: bool = True) -> Put:
    """Return the write that bumps a guard's version and keeps its data. It creates the guard unless that `exists`."""
    return Put(GUARD, name, None if exists else b"")
