"""Results and steps beyond 64 KiB: they lie beside their job in parts, and what stands in their place says where."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING

from callboard.core.errors import ResultLost
from callboard.core.notes.runs import DATA
from callboard.core.notes.values import These
from callboard.core.running.result import reference_in

if TYPE_CHECKING:
    from callboard.core.notes.store import NoteStore


def whole(store: NoteStore, data: bytes) -> bytes:
    """The result that a reference stands for, read part by part; any other bytes as they are.

    Raises:
        ResultLost: Raised when it is not there any more.
        CodecError: Raised when it can't be read.
    """
    reference = reference_in(data)
    if reference is None:
        return data
    parts: list[bytes] = []
    for number in range(reference.parts):
        (found,) = store.notes([These(DATA, [f"{reference.name} {number}"])]).notes
        parts += [note.data for note in found]
    data = b"".join(parts)
    if sha256(data).digest() != reference.digest:
        raise ResultLost("a large result is gone: it goes with its job or workflow")
    return data
