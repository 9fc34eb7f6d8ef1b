"""Storage and cleanup of job and step results over 64 KiB, which are replaced by a reference.

They go into `data` entries, which are deleted with the job that their list names, or into a file. Files, and results of
jobs outside workflows, would not be deleted in time that way. They get a `large` entry, by which the leader removes
them.

Each result and each step of a job has one name through all attempts, so a later attempt writes over an earlier one.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from callboard.core.codec import decode_or_none, encode
from callboard.core.durable.children import parent_of
from callboard.core.errors import CodecError, Conflict, PayloadTooLarge, ResultLost, StaleToken
from callboard.core.execution.file_owners import FOREIGN, foreign_files
from callboard.core.execution.file_owners import ResultFiles as ResultFiles  # noqa: PLC0414 - re-exported
from callboard.core.execution.result import LARGE_MAX_BYTES, Reference, is_name, reference_in
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds, Change, Drop, Expect, InList, Put, Sweep
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.storage.ids import MEMBER, flow_of
from callboard.core.storage.payload_keys import sealing_of
from callboard.core.workflows.plan import MORE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, JobRecord, Token

    _Writer = tuple[str, Token | None]  # a run or, without a token, a fork that has not begun

LARGE: Final = "large"
"""The entry kind for data that the leader must remove. Its position is the time of the next check."""
PART_BYTES: Final = 512 << 10
EXPIRING: Final = -1
"""The position of parts that expire before their job."""
SOON_MS: Final = 60_000
"""The delay of the first check, by which the writing job has usually ended."""
_SEALED_MAX_BYTES: Final = (1 << 31) - 1024  # the cipher's limit for one message
_SEAL_MAX_BYTES: Final = 1024
_FILE: Final = "large result"
"""The purpose label with which files are encrypted."""
LATER_MS: Final = 3_600_000
"""The interval between checks whether a job or workflow still exists."""
CHECKS_MAX: Final = 100


class Kept(NamedTuple):
    """The content of a `large` entry.

    Attributes:
        owner: The job or workflow with which the data is deleted.
        expires: The data is that job's result, and expires with its `result_ttl`.
        parts_bytes: The size stored in `data` entries.
        files: The files that may exist.
    """

    owner: str
    expires: bool
    parts_bytes: int = 0
    files: Sequence[str] = ()


def files_of(store: KvStore) -> ResultFiles | None:
    """Return the result files of a store that was opened with CALLBOARD_RESULTS, or None."""
    found: ResultFiles | None = getattr(store, "result_files", None)
    return found


def kept_in(entry: KvEntry) -> Kept | None:
    """Decode a `large` entry, or return None if it is malformed."""
    found = decode_or_none(entry.data)
    match found:
        case [str(owner), bool(expires), int(parts_bytes), list(), *_] if all(map(is_name, found[3])):
            return Kept(owner, expires, parts_bytes, found[3])
        case _:
            return None


def name_of(job_id: str, step: str = "") -> str:
    """Return the name of a job's large result, or of a step's."""
    return sha256(f"{job_id}\0{step}".encode("utf-8", "surrogatepass")).hexdigest()[:32]


def drop_parts(name: str, first: int = 0) -> list[Drop]:
    """Return the deletions of a result's parts, from this one on."""
    return [Drop(DATA, f"{name} {number}") for number in range(first, _parts(LARGE_MAX_BYTES))]


def store_large(store: KvStore, run: _Writer, data: bytes, step: str = "") -> bytes:
    """Store the result of a running job or of one of its steps, and return a reference to it. Safe to retry.

    Raises:
        PayloadTooLarge: It is too large for the store, and there are no files.
        StaleToken: The run is over, or its workflow is gone.
        Unavailable: The store or the files can't be reached.
    """
    job_id, files = run[0], files_of(store)
    name = name_of(job_id, step)
    owner = job_id if step else flow_of(job_id)  # a workflow retains results longer than its jobs' rows
    link = None if step else parent_of(store, job_id)
    if link is not None and job_id.split(MEMBER)[1].partition(MORE)[0] == link.last_step:
        owner = link.parent  # the child may be pruned before its parent reads this
    kept = Kept(owner, expires=not step and owner == job_id)
    if files is None:
        _put_parts(store, run, name, kept, data)
    else:
        name = _put_file(store, run, name, kept, data, files=files)
    return Reference(name, len(data), sha256(data).digest(), in_file=files is not None).pack()


def _put_parts(store: KvStore, run: _Writer, name: str, kept: Kept, data: bytes) -> None:
    if len(data) > LARGE_MAX_BYTES:
        raise PayloadTooLarge(
            f"it is {len(data):,} bytes encoded, the limit is {LARGE_MAX_BYTES:,}; name a folder or "
            "an address in CALLBOARD_RESULTS, or store the data elsewhere and return where"
        )
    parts = _parts(len(data))
    first: list[Put | Drop] = [*drop_parts(name, parts)]
    if kept.expires:
        first.append(_put_kept(name, kept._replace(parts_bytes=len(data), files=_files_before(store, name))))
    for number in range(parts):  # one at a time: a store serves nobody else meanwhile
        part = Put(
            DATA,
            f"{name} {number}",
            data[number * PART_BYTES : (number + 1) * PART_BYTES],
            kept.owner,
            EXPIRING if kept.expires else 0,
        )
        _write(store, run, kept, [part] if number else [part, *first])


def _put_file(store: KvStore, run: _Writer, name: str, kept: Kept, data: bytes, *, files: ResultFiles) -> str:
    """Write a result file. It is recorded in the store first, so that a crash leaves no orphan."""
    before, new = _files_before(store, name), files.new_name()
    if (sealing := sealing_of(cast("JobStore", store))) is not None:
        if len(data) > _SEALED_MAX_BYTES:
            raise PayloadTooLarge(
                f"it is {len(data):,} bytes encoded, and with a payload key the limit is "
                f"{_SEALED_MAX_BYTES:,}; store the data elsewhere and return where"
            )
        data = sealing.seal(data, _FILE, new)
    _write(store, run, kept, [_put_kept(name, kept._replace(files=[*before, new]))])
    foreign = foreign_files(store, files, before)
    for old in {*before}.difference(foreign):
        files.remove(old)
    files.write(new, data)
    try:
        _write(store, run, kept, [_put_kept(name, kept._replace(files=[*foreign, new]))])
    except StaleToken:  # a later attempt or the leader may have tried to delete the file before it existed
        files.remove(new)
        raise
    return new


def _files_before(store: KvStore, name: str) -> list[str]:
    """Return the files of earlier attempts."""
    (found,) = store.read_entries([ByIds(LARGE, [name])]).entries
    return [file for entry in found if (kept := kept_in(entry)) is not None for file in kept.files]


def _put_kept(name: str, kept: Kept) -> Put:
    return Put(LARGE, name, encode(list(kept)), position=SOON_MS, from_now=True)


def _write(store: KvStore, run: _Writer, kept: Kept, writes: Sequence[Put | Drop]) -> None:
    job_id, token = run
    change = (
        Change(writes, owner=job_id)
        if token is None
        else Change(writes, run=(job_id, token), owner="" if kept.owner == job_id else kept.owner)
    )
    if not store.apply_changes([change], durable=True).done[0]:
        raise StaleToken(f"job {run[0]} has been reassigned, or its workflow is gone: what it returned is not kept")


def _parts(size_bytes: int) -> int:
    return -(-size_bytes // PART_BYTES)


def whole(store: KvStore, data: bytes) -> bytes:
    """Load the result that a reference points to. Return any other bytes unchanged.

    Raises:
        ResultLost: It is not there any more, or this process does not know where files are.
        CodecError: It can't be read.
        Unavailable: The store or the files can't be reached.
    """
    reference = reference_in(data)
    if reference is None:
        return data
    data = _read_file(store, reference) if reference.in_file else _read_parts(store, reference)
    if sha256(data).digest() != reference.digest:
        raise CodecError(
            f"a large result of {reference.size_bytes:,} bytes is not what was written: it was changed, "
            "or its job has run again since"
        )
    return data


def _read_parts(store: KvStore, reference: Reference) -> bytes:
    parts: list[bytes] = []
    for number in range(_parts(reference.size_bytes)):
        (found,) = store.read_entries([ByIds(DATA, [f"{reference.name} {number}"])]).entries
        if not found:
            raise ResultLost(
                f"a large result of {reference.size_bytes:,} bytes is gone: it goes with its job or "
                "workflow, or when its result_ttl is over"
            )
        parts.append(found[0].data)
    return b"".join(parts)


def _read_file(store: KvStore, reference: Reference) -> bytes:
    what, files = f"a large result of {reference.size_bytes:,} bytes", files_of(store)
    if files is None:
        raise ResultLost(
            f"{what} lies in a file, and this process does not know where: set CALLBOARD_RESULTS as on the nodes"
        )
    data = files.read(reference.name, reference.size_bytes + _SEAL_MAX_BYTES)
    if data is None:
        raise ResultLost(
            f"{what} is not where CALLBOARD_RESULTS says (file {reference.name}): it has gone with its "
            "job or its result_ttl, or the node that wrote it has another place"
        )
    sealing = sealing_of(cast("JobStore", store))
    return data if sealing is None else sealing.open(data, _FILE, reference.name)


class Over(NamedTuple):
    """Files that are no longer needed, and the entry that lists them."""

    entry_id: str
    version: int
    files: Sequence[str]


class Cleanup(NamedTuple):
    """The result of a cleanup check.

    Attributes:
        over: Files to pass to `remove_files`. Otherwise a later check finds them again.
        more: More entries may be due.
        removed: Some entries had expired.
    """

    over: Sequence[Over]
    more: bool
    removed: bool = False


def result_stays_ms(record: JobRecord | None, now_ms: int) -> int:
    """Return the minimum remaining lifetime of the large result of a job outside a workflow; 0 to delete it now."""
    if record is None:
        return 0
    if record.state is JobState.COMPLETED:
        left_ms = 0 if record.result is None else (record.result_until_ms or 0) - now_ms
        return max(0, min(left_ms, LATER_MS))
    if record.state in (JobState.ASSIGNED, JobState.RUNNING):
        return SOON_MS
    return LATER_MS if record.state in LIVE else 0  # its node may yet report the run that wrote it


def in_use(store: KvStore) -> bool:
    """Return True if the store may refer to a result file."""
    return bool(store.read_entries([InList(LARGE, limit=1)]).entries[0])


def prune_due(store: JobStore, epoch: Epoch, retention_s: float = LATER_MS / 1000) -> Cleanup:
    """Process the first due entries, and delete expired parts. Raises as `LeaderStore` operations do."""
    found = store.read_entries([InList(LARGE, limit=CHECKS_MAX, last=None)], epoch)
    due = _first(found.entries[0])
    if not due:
        return Cleanup((), more=False)
    # Jobs are read after the entries, and a writer updates its entry first, so new data is never taken for expired.
    every = [kept for _, kept in due if kept is not None]
    records = {record.id: record for record in store.records([kept.owner for kept in every if kept.expires])}
    states = store.job_states([kept.owner for kept in every if not kept.expires])

    def stays_ms(kept: Kept | None) -> int:
        if kept is None:  # a newer version may know what it means
            return LATER_MS
        if kept.expires:
            return result_stays_ms(records.get(kept.owner), found.now_ms)
        return 0 if states.get(kept.owner) in (None, JobState.FORGOTTEN) else LATER_MS

    pause_ms = max(SOON_MS, round(retention_s * 1000))
    written = store.apply_changes([_change(entry, kept, min(stays_ms(kept), pause_ms)) for entry, kept in due], epoch)
    over = [
        Over(entry.id, written.version, kept.files)
        for (entry, kept), done in zip(due, written.done, strict=True)
        if done and kept is not None and kept.files and not stays_ms(kept)
    ]
    return Cleanup(
        over,
        more=len(due) == CHECKS_MAX or len(due) < len(found.entries[0]),
        removed=not all(stays_ms(kept) for _, kept in due),
    )


def _first(entries: Sequence[KvEntry]) -> list[tuple[KvEntry, Kept | None]]:
    """Decode as many entries as one transaction may clean up."""
    taken: list[tuple[KvEntry, Kept | None]] = []
    room_bytes = LARGE_MAX_BYTES
    for entry in entries:
        if room_bytes <= 0:
            break
        taken.append((entry, kept := kept_in(entry)))
        room_bytes -= 0 if kept is None else kept.parts_bytes
    return taken


def _change(entry: KvEntry, kept: Kept | None, stays_ms: int) -> Change:
    writes: list[Put | Drop | Sweep] = [Put(LARGE, entry.id, None, position=stays_ms or LATER_MS, from_now=True)]
    if kept is not None and not stays_ms:
        writes = writes if kept.files else [Drop(LARGE, entry.id)]  # keep the entry until its files are gone
        if kept.expires:
            writes.append(Sweep(DATA, kept.owner, EXPIRING))
    return Change(writes, [Expect(LARGE, entry.id, entry.version)])


def remove_files(store: JobStore, files: ResultFiles, over: Sequence[Over]) -> None:
    """Delete the files, and then their entries.

    Raises:
        Conflict: Some files are another store's. They stay with their entries, and the others are deleted.
        Unavailable: The store or the files can't be reached.
    """
    if not over:
        return
    names = [name for one in over for name in one.files]
    foreign = set(foreign_files(store, files, names))
    for name in {*names} - foreign:
        files.remove(name)
    store.apply_changes(
        [
            Change([Drop(LARGE, one.entry_id)], [Expect(LARGE, one.entry_id, one.version)])
            for one in over
            if foreign.isdisjoint(one.files)
        ]
    )
    if foreign:
        raise Conflict(FOREIGN)
