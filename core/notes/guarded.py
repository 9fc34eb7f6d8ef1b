"""Read, decide, write: what programs and operators change by compare-and-set, again where another was faster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

from callboard.core.errors import Conflict
from callboard.core.notes.values import ABSENT, Expect, Put, These

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.notes.store import NoteStore
    from callboard.core.notes.values import Ask, Change, Found, Note

T = TypeVar("T")

GUARD: Final = "guard"
"""The kind of notes without data, whose version stands for many other notes."""
TRIES_MAX: Final = 200
"""A try fails only because another writer's went through, so this many may write at once."""


def decide_and_write(
    store: NoteStore, asks: Sequence[Ask], decide: Callable[[Found], tuple[Change | None, T]], what: str, *,
    durable: bool = False,
) -> T:
    """Carry out the change that `decide` makes of what is read, if any, and return the answer that it gives with it.

    Raises:
        Conflict: Raised when others were faster each time; `what` names the notes in its message.
    """
    for _ in range(TRIES_MAX):
        change, answer = decide(store.notes(asks))
        if change is None or store.note([change], durable=durable).done[0]:
            return answer
    raise Conflict(f"others changed {what} {TRIES_MAX} times while this was to be written, and it was not: try again, "
                   "and look for a program that writes there in a loop")


def ask_guard(name: str) -> These:
    """Ask for a guard. It goes before the notes that it guards: the lists of one read are not of one instant."""
    return These(GUARD, (name,))


def hold_guard(name: str, found: Sequence[Note]) -> Expect:
    """The condition that nobody has moved a guard since `ask_guard` found this."""
    return Expect(GUARD, name, found[0].version if found else ABSENT)


def move_guard(name: str) -> Put:
    """Give a guard another version."""
    return Put(GUARD, name, b"")
