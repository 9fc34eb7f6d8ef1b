"""The values that a job has published: a `data` entry for each name, in the job's list and the newest first.

The job's history has a digest of each, so a run writes only what has changed, and a rerun knows what to delete.
For each name, the readers of a key's inbox share one more entry. It is in the list of the last one that published it.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final

from callboard.core.checks import text
from callboard.core.codec import decode, encode
from callboard.core.durable.history_format import PUBLISHED
from callboard.core.errors import CodecError
from callboard.core.execution.result import decode_result
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds, Drop, InList, Put

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry

NAMES_MAX: Final = 1_000
SHOWN_MAX: Final = 20
_FIRST: Final = 1 << 48
_LAST: Final = 1 << 49
"""The range of their positions, apart from the job's other data."""


def value_name(name: object) -> str:
    """Validate a value's name. Raises InvalidArgument."""
    return text(name, "a published value's name")


def history_entry(name: str) -> str:
    """Return the name of the history entry that has a value's digest."""
    return PUBLISHED + sha256(name.encode()).hexdigest()[:24]


def _entry_id(job_id: str, entry: str) -> str:
    return f"value {job_id} {entry.removeprefix(PUBLISHED)}"


def put_value(job_id: str, name: str, data: bytes, now_ms: int) -> Put:
    """Return the write of an encoded value."""
    return Put(DATA, _entry_id(job_id, history_entry(name)), encode([name, data], flat=True), job_id, _LAST - now_ms)


def put_publisher(inbox_id: str, name: str, reader: str) -> Put:
    """Return the write that makes a reader the last one of its key to have published a name."""
    return Put(DATA, _entry_id(inbox_id, history_entry(name)), b"", reader, _FIRST - 1)


def last_publisher(store: KvStore, inbox_id: str, name: str) -> str | None:
    """Return the id of that reader, unless it is gone."""
    (entries,) = store.read_entries([ByIds(DATA, [_entry_id(inbox_id, history_entry(name))])]).entries
    return entries[0].list_name if entries else None


def drop_values(job_id: str, history: Iterable[str]) -> list[Drop]:
    """Return the deletion of all values that these entries of a job's history stand for."""
    return [Drop(DATA, _entry_id(job_id, entry)) for entry in history if entry.startswith(PUBLISHED)]


def read_value(store: KvStore, job_id: str, name: str) -> dict[str, Any]:
    """Return one value under its name, or an empty dict. Raises CodecError."""
    return dict(map(_value_in, store.read_entries([ByIds(DATA, [_entry_id(job_id, history_entry(name))])]).entries[0]))


def newest_values(store: KvStore, job_id: str, limit: int = SHOWN_MAX) -> tuple[dict[str, Any], str]:
    """Return the values that changed last, by name, and a sentence about those left out, if any."""
    (entries,) = store.read_entries([InList(DATA, job_id, limit + 1, _FIRST, _LAST)]).entries
    try:
        values = dict(map(_value_in, entries[:limit]))
    except CodecError as error:
        return {}, f"its published values can't be read: {error.message}"
    return values, f"only the newest {limit:,} published values are shown" if len(entries) > limit else ""


def _value_in(entry: KvEntry) -> tuple[str, Any]:
    match decode(entry.data):
        case [str(name), bytes(data), *_]:
            return name, decode_result(data)
        case _:
            raise CodecError(f"a value of job {entry.list_name} can't be read: another program has written it")
