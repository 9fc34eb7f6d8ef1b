"""The entries of `Unique(replace=True)`. `replace.py` has the operations on them.

| kind | id | list | position | data |
|---|---|---|---|---|
| `replacing` | a job that is not settled yet | a digest of its key | write time | a `Request` |
| `data` | `latest` and that digest | the key's newest job | | |
| `data` | `replace` and a job | that job | 1 once it is replaced | a `Replacement` |

Only `data` entries last, and the store deletes those with their jobs.
"""

from __future__ import annotations

from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from callboard.core.codec import decode_or_none, encode
from callboard.core.error_record import encode_error
from callboard.core.errors import Conflict
from callboard.core.kv.compare_and_set import move_guard
from callboard.core.kv.kinds import DATA, REPLACING
from callboard.core.kv.values import ByIds, Put
from callboard.core.records import ErrorRecord, JobState
from callboard.core.storage.ids import flow_of
from callboard.core.storage.job_states import in_parts

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Change, KvEntry
    from callboard.core.records import JobRecord

IN_USE: Final = "replace"
"""The guard that exists once the store has had a replacing push."""
_PREFIX: Final = "replace "


class Pusher(NamedTuple):
    """A run that pushes. `root` is its job, or the workflow or topmost parent of that."""

    root: str = ""
    job_id: str = ""
    token: tuple[int, int] = (0, 0)


class Request(NamedTuple):
    """A job's claim to a key. It also claims that of its `aliases`."""

    key: str
    pusher: Pusher
    aliases: tuple[str, ...] = ()


class Replacement(NamedTuple):
    """A job's key, and the id of the job that has replaced it, if any."""

    key: str
    successor: str = ""


NO_PUSHER: Final = Pusher()


def digest_of_key(key: str) -> str:
    """Return the list of a key's requests."""
    return sha256(key.encode()).hexdigest()[:32]


def put_request(job_id: str, request: Request) -> Put:
    """Return the write of a request."""
    return Put(REPLACING, job_id, encode(request), digest_of_key(request.key), from_now=True)


def request_in(entry: KvEntry) -> Request:
    """Decode a request. A malformed one has no key to show, and still counts."""
    match decode_or_none(entry.data):
        case [str(key), [str(root), str(job_id), [int(epoch), int(seq)], *_], *more]:
            aliases = cast("list[object]", more[0]) if more and isinstance(more[0], list) else []
            return Request(key, Pusher(root, job_id, (epoch, seq)), tuple(map(str, aliases)))
        case _:
            return Request("", NO_PUSHER)


def with_requests(change: Change, pusher: Pusher = NO_PUSHER) -> Change:
    """Return the change with a request for each replacing job. Their rows get no key, so none is deduplicated."""
    puts = [
        put_request(job.id, Request(job.unique, pusher, job.aliases))
        for job in change.jobs
        if job.replaces and job.unique
    ]
    return (
        change
        if not puts
        else change._replace(
            writes=[*change.writes, *puts, move_guard(IN_USE)],
            jobs=[replace(job, unique=None, replaces=False) if job.replaces else job for job in change.jobs],
        )
    )


def put_replacement(job_id: str, one: Replacement) -> Put:
    """Return the write of a job's key and successor."""
    return Put(DATA, _PREFIX + job_id, encode(one), job_id, int(bool(one.successor)))


def replacements_of(store: KvStore, job_ids: Sequence[str]) -> dict[str, Replacement]:
    """Return those of these jobs that have a replacing key. Without ids, the store is not called."""
    return {
        entry.list_name: _replacement_in(entry)
        for part in in_parts(job_ids)
        for entry in store.read_entries([ByIds(DATA, [_PREFIX + job_id for job_id in part])]).entries[0]
    }


def _replacement_in(entry: KvEntry) -> Replacement:
    match decode_or_none(entry.data):
        case [str(key), str(successor), *_]:
            return Replacement(key, successor)
        case _:  # without the payload key, only the position is known
            return Replacement("", "(unreadable)" if entry.position else "")


def successors_of(store: KvStore, job_ids: Sequence[str]) -> dict[str, str]:
    """Return those of these jobs that were replaced, themselves or with their workflows, and by which job."""
    found = replacements_of(store, list(set(map(flow_of, job_ids))))
    return {job_id: one.successor for job_id in job_ids if (one := found.get(flow_of(job_id))) and one.successor}


def check_not_replaced(store: KvStore, job_id: str) -> None:
    """Raise Conflict for a job that must not run again, since a newer one has its key."""
    for successor in successors_of(store, [job_id]).values():
        raise Conflict(f"job {job_id} can't run again, as job {successor} has replaced it: push a new job", job_id)


def with_causes(store: KvStore, jobs: Sequence[JobRecord]) -> list[JobRecord]:
    """Give each job that a replacement has cancelled an error that names its successor. A cancel stores none."""
    found = successors_of(store, [job.id for job in jobs if job.state is JobState.CANCELLED])
    return [
        job._replace(error=encode_error(ErrorRecord("Replaced", f"job {found[job.id]} has replaced it")))
        if job.id in found
        else job
        for job in jobs
    ]


def with_key(store: KvStore, job: JobRecord) -> JobRecord:
    """Return a job with its replacing key, if it has one, as its unique key."""
    found = replacements_of(store, [job.id]).get(job.id)
    return job._replace(unique=found.key) if found and found.key else job
