"""Reading and rewriting all entries of a kind."""

from __future__ import annotations

from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final

from callboard.core.kv.compare_and_set import decide_and_write
from callboard.core.kv.store import scan
from callboard.core.kv.values import ByIds, Change, Drop, Expect, Put

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Found, KvEntry

    Edit = Callable[[KvEntry], bytes | None]

PAGE: Final = 200
"""Jobs or entries per store call. Each may have a megabyte."""


def all_entries(store: KvStore, kind: str) -> Iterator[KvEntry]:
    """Yield all entries of a kind, some perhaps twice."""
    return chain.from_iterable(scan(store, kind, PAGE))


def rewrite_entries(store: KvStore, kind: str, edit: Edit) -> set[str]:
    """Give each entry of a kind the data that `edit` returns. None deletes it. Return the deleted ids."""
    deleted: set[str] = set()
    for page in scan(store, kind, PAGE):
        if ids := [entry.id for entry in page if edit(entry) != entry.data]:
            deleted |= decide_and_write(store, [ByIds(kind, ids)], partial(_edited, kind, edit), f"the {kind} entries")
    return deleted


def _edited(kind: str, edit: Edit, found: Found) -> tuple[Change, set[str]]:
    (entries,) = found.entries
    writes = [
        Drop(kind, one.id) if (data := edit(one)) is None else Put(kind, one.id, data, one.list_name, one.position)
        for one in entries
    ]
    return (
        Change(writes, [Expect(kind, one.id, one.version) for one in entries]),
        {one.id for one in writes if isinstance(one, Drop)},
    )
