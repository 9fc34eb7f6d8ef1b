"""The data that Celery's result backend stores beside results: custom task ids, children, and saved groups.

Each is a key-value entry of the kind `data`, which a payload key encrypts. It is deleted with the job that owns it.

| id | owner | data |
|---|---|---|
| `celery task` and a digest of a task's id | its workflow | the id of its job |
| `celery children` and that of a job's id | the job | the results of what it pushed, as tuples |
| `celery group` and that of a group's id | its last job, or that job's workflow | its results, as a tuple |
"""

from __future__ import annotations

import json
import zlib
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import CodecError, PayloadTooLarge
from callboard.core.kv.large_results import EXPIRING, PART_BYTES
from callboard.core.kv.runs import DATA
from callboard.core.kv.values import Change, Drop, Put, These

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.ports import JobStore

TASK: Final = "task"
CHILDREN: Final = "children"
GROUP: Final = "group"
_AT_ONCE: Final = 500
_TEXT_MAX_BYTES: Final = 16 << 20
_PLACE: Final = EXPIRING + 1  # entries at earlier positions are swept with the owner's large result


def _id(what: str, name: str) -> str:
    """Return an entry id of fixed length, whatever characters the name has."""
    return f"celery {what} {sha256(name.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"


def _packed(what: str, name: str, value: Any) -> bytes:
    text = json.dumps(value).encode()
    data = zlib.compress(text)
    if len(data) > PART_BYTES or len(text) > _TEXT_MAX_BYTES:
        raise PayloadTooLarge(f"the {what} of {name} can't be kept: there is room for about 20,000 ids")
    return data


def keep(store: JobStore, owner: str, what: str, values: Mapping[str, Any], *, durable: bool = True) -> bool:
    """Store named values for as long as a job exists. Return False if it does not. Raises PayloadTooLarge."""
    puts = [Put(DATA, _id(what, name), _packed(what, name, value), owner, _PLACE) for name, value in values.items()]
    return all(store.note([Change(puts[at : at + _AT_ONCE], owner=owner)], durable=durable).done[0]
               for at in range(0, len(puts), _AT_ONCE))


def kept(store: JobStore, what: str, name: str) -> Any:
    """Return the value stored under a name, or None. Raises CodecError."""
    (found,) = store.notes([These(DATA, [_id(what, name)])]).notes
    try:
        return json.loads(zlib.decompressobj().decompress(found[0].data, _TEXT_MAX_BYTES)) if found else None
    except (zlib.error, ValueError, RecursionError) as error:
        raise CodecError(f"what is kept as {what} of {name} can't be read: another program has written it, or it is "
                         "sealed with another payload key") from error


def drop(store: JobStore, what: str, name: str) -> None:
    """Delete the value stored under a name."""
    store.note([Change([Drop(DATA, _id(what, name))])], durable=True)
