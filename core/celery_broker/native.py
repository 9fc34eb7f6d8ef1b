"""Native tasks: Celery tasks that are stored as plain jobs, without a message. Nothing writes them any more.

A native task's job has the task's name, and the arguments `args`, `kwargs` and `more`. Its retries are the job's
attempts. A chain, group or chord is a workflow, whose id is that of its last task.

| key of `more` | content |
|---|---|
| `id` | the task's id, unless that is the job's |
| `takes` | the step, or nested lists of steps, whose results are its first argument |
| `callbacks`, `errbacks` | signatures |
| `sleeps` | its job is due before its `eta`, since it had to wait for other steps |
| `deadline`, `too_late` | `expires` is a fixed time, and does not count from the job's due time |
| others | fields of Celery's request |

| step in the job's history | result |
|---|---|
| `celery:retry:N` | what attempt N changes: `args`, `kwargs` or `headers`; `requeued` if it does not count as a retry |
| `celery:replace:N` | the signature by which attempt N has replaced the task |
| `celery:replacement` | a child workflow, which runs that signature |

| `data` entry | by | content |
|---|---|---|
| `task` | task id | the id of its job |
| `children` | task id | the results of what it has sent, as tuples |
| `group` | group id | a saved group, as a tuple |
| `error` | job id | its whole exception, and under `of` the attempt and the job's kind of error |
| `state` | job id | a custom `state` and its `meta`; `ignored` or `ended_ms` if that is final |
"""

from __future__ import annotations

import json
import zlib
from contextlib import suppress
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final
from uuid import NAMESPACE_OID, uuid5

from callboard.core.celery_broker.names import ADMIN_JOB
from callboard.core.checks import name_of
from callboard.core.codec import decode
from callboard.core.errors import CodecError, InvalidArgument
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds, Change, Drop
from callboard.core.storage.ids import MEMBER

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.store import KvStore

ADDED: Final = "celery.added_to_chord"
"""A job in a chord's header that stands for the signature `sig`, with its `task_id` and `options`."""
CHORD_ERRORS: Final = "celery.chord_errors"
"""A job after the `steps` of a chord's header. If one has failed, it calls the errbacks of the body's `tasks`."""
GATHERED: Final = "celery.gathered"
"""A job whose result is its argument `results`."""
TURN: Final = "celery.turn"
"""A job that does nothing. A task waits for it to pass a rate limit."""
HELPERS: Final = (ADDED, CHORD_ERRORS, GATHERED, TURN, ADMIN_JOB)
"""The jobs around native tasks."""
NO_RESULT: Final = {"__type__": "ignored", "__value__": ""}
"""The result of a job whose task has raised Ignore, or was sent to Celery and has none that is kept."""
_JSON_MAX_BYTES: Final = 16 << 20


def _entry_id(what: str, name: str) -> str:
    return f"celery {what} {sha256(name.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"


def read_entries(store: KvStore, name: str, *kinds: str) -> list[Any]:
    """Return the content of these kinds of entries, or None for each that is missing. Raises CodecError."""
    return _read(store, [(what, name) for what in kinds])


def _read(store: KvStore, wanted: Sequence[tuple[str, str]]) -> list[Any]:
    ids = [_entry_id(what, name) for what, name in wanted]
    found = {entry.id: entry.data for entry in store.read_entries([ByIds(DATA, ids)]).entries[0]}
    return [_content(what, found[one]) if one in found else None for (what, _), one in zip(wanted, ids, strict=True)]


def _content(what: str, data: bytes) -> Any:
    if what in ("error", "state"):
        return decode(data)
    try:
        return json.loads(zlib.decompressobj().decompress(data, _JSON_MAX_BYTES))
    except (zlib.error, ValueError, RecursionError) as error:
        raise CodecError(f"a stored {what} of Celery can't be read with this process's payload key") from error


def delete_group(store: KvStore, group_id: str) -> None:
    """Delete a saved group, if it exists."""
    store.apply_changes([Change([Drop(DATA, _entry_id("group", group_id))])], durable=True)


def job_ids_of(store: KvStore, task_ids: Sequence[str]) -> list[str]:
    """Return the ids that these tasks' jobs have if they are native. Raises CodecError."""
    found = _read(store, [("task", one) for one in task_ids])
    return [job_id or own_job_id(task_id) for task_id, job_id in zip(task_ids, found, strict=True)]


def own_job_id(task_id: str) -> str:
    """Return the id of a native task's job, unless a `task` entry names another."""
    with suppress(InvalidArgument):
        return task_id if MEMBER in task_id else name_of(task_id, "id")
    return str(uuid5(NAMESPACE_OID, task_id.encode(errors="replace").decode()))
