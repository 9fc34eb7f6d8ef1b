"""The state of a serial key: a `state` entry under that key, which is never pruned.

A run reads it before its function begins. When that returns, one fenced change stores the new state and the job's
result, so a run that follows a crash finds the result and calls nothing. A node mostly makes that change together with
the job's outcome.

The entry's position is a checksum of the key. If a tenant's name is a part of the key, it
is the state's origin: a flag, and digests of that tenant and of the key's arguments.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast
from zlib import crc32

import msgspec

from callboard.core.durable.dependents import put_mark
from callboard.core.durable.ending import Mark
from callboard.core.durable.state_owners import SUFFIX, Owners, after_save, owners_in, put_owners
from callboard.core.durable.steps import OURS, pack_steps, steps_of
from callboard.core.errors import CodecError, Conflict, StaleToken
from callboard.core.execution.result import decode_result, encode_result
from callboard.core.execution.run_entries import RETURNED, SAGA_CHECK_MS, put_saga
from callboard.core.kv.kinds import DATA, STATE, STEP
from callboard.core.kv.store import scan
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, Put
from callboard.core.records import OutcomeKind
from callboard.core.records.jobs import StateSave, StateWrite
from callboard.core.storage.permits import PAUSE_MIN_S

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import Outcome, Token

STATE_MAX_BYTES: Final = 512 << 10
HANDOVER_MAX_AGE_S: Final = 0.1
"""A follower that starts later than this reads the state itself, since an operator may have cleared it."""
_RESULT: Final = f"{OURS}returned"
_PAGE: Final = 50
_DIGEST_BITS: Final = 25  # a position has 52 bits
_HAS_ORIGIN: Final = 1 << 2 * _DIGEST_BITS


class Loaded(NamedTuple):
    """The data that a serial job loads before it runs.

    Attributes:
        data: The encoded state; empty if there is none.
        result: The result of an earlier execution that saved the state, if any; empty if it returned nothing.
        position: The entry's position, which a save keeps; 0 if it has none yet.
        owners: The record of whose jobs have saved it, if any.
        labels: This job's, for that record.
    """

    key: str
    data: bytes
    version: int
    result: bytes | None
    position: int = 0
    owners: Owners | None = None
    labels: frozenset[bytes] = frozenset()


def origin_of(tenant: str, words: Iterable[str]) -> int:
    """Return the position that records whose key this is, and of which arguments it was made."""
    high, low = (
        int.from_bytes(sha256(ascii(one).encode()).digest()) % (1 << _DIGEST_BITS) for one in (tenant, list(words))
    )
    return _HAS_ORIGIN | high << _DIGEST_BITS | low


def has_origin(position: int, tenant: str) -> bool:
    """Return whether a state's position records this tenant, or one with the same short digest."""
    return position >> _DIGEST_BITS == origin_of(tenant, ()) >> _DIGEST_BITS


def collides(position: int, origin: int) -> bool:
    """Return whether another tenant made this key of other arguments. With the same ones, it is shared on purpose."""
    return position >= _HAS_ORIGIN and all(divmod(position ^ origin, 1 << _DIGEST_BITS))


def encode_state(key: str, state: Mapping[str, Any]) -> bytes:
    """Encode a state. Raises Unserialisable and PayloadTooLarge."""
    return encode_result(state, f"the state of {key!r}", STATE_MAX_BYTES) if state else b""


def decode_state(key: str, data: bytes) -> dict[str, Any]:
    """Decode a state. Raises CodecError."""
    state: object = decode_result(data) if data else {}
    if not isinstance(state, dict):
        raise CodecError(f"the state of {key!r} can't be read: another program has written it")
    return cast("dict[str, Any]", state)


def load(store: KvStore, job_id: str, key: str) -> Loaded:
    """Read a key's state, and whether this job has saved it already."""
    return load_many(store, [(job_id, key)])[0]


def load_many(store: KvStore, jobs: Sequence[tuple[str, str]]) -> list[Loaded]:
    """Do as `load` for each job id and key, in one read."""
    found = store.read_entries(
        [
            ByIds(STATE, [one for _, key in jobs for one in (key, key + SUFFIX)]),
            ByIds(STEP, [_result_id(job_id) for job_id, _ in jobs]),
        ]
    )
    states, results = ({entry.id: entry for entry in entries} for entries in found.entries)
    return [_loaded(key, states, results.get(_result_id(job_id))) for job_id, key in jobs]


def _loaded(key: str, states: Mapping[str, KvEntry], saved: KvEntry | None) -> Loaded:
    owners = owners_in(states[key + SUFFIX].data) if key + SUFFIX in states else None
    result = None if saved is None else steps_of(saved.data).get(_RESULT, b"")
    if (state := states.get(key)) is None:
        return Loaded(key, b"", ABSENT, result, 0, owners)
    return Loaded(key, state.data, state.version, result, state.position, owners)


def save_change(run: tuple[str, Token], loaded: Loaded, data: bytes, result: bytes, *, is_saga: bool) -> Change:
    """Return the change that stores the state with the job's result. From then on the job counts as completed."""
    job_id = run[0]
    undo = [put_saga(job_id, SAGA_CHECK_MS, RETURNED), put_mark(job_id, Mark.SAVED)] if is_saga else []
    return Change(
        [
            *(_puts(loaded, data) if data else drops(loaded.key)),
            *undo,
            Put(STEP, _result_id(job_id), pack_steps({_RESULT: result}, "its result"), job_id),
            Put(DATA, _saver_id(loaded.key), b"", job_id),
        ],
        [Expect(STATE, loaded.key, loaded.version)],
        run=run,
    )


def save(
    store: KvStore, run: tuple[str, Token], loaded: Loaded, data: bytes, result: bytes, *, is_saga: bool = False
) -> None:
    """Store the state with the job's result. It is safe to retry after StoreUnavailable.

    Raises:
        Conflict: The state has changed since it was loaded.
        StaleToken: The run is over.
    """
    while not store.apply_changes([save_change(run, loaded, data, result, is_saga=is_saga)], durable=True).done[0]:
        now = load(store, run[0], loaded.key)
        if now.result is not None:  # the answer to an earlier call was lost
            return
        if now.data != loaded.data:
            raise Conflict(f"the state of {loaded.key!r} was changed while job {run[0]} ran", run[0])
        if now.version == loaded.version:
            raise StaleToken(f"job {run[0]} has been reassigned: its state is not saved")
        loaded = loaded._replace(version=now.version)  # it was re-encrypted


def save_with_outcome(run: tuple[str, Token], loaded: Loaded, data: bytes, result: bytes) -> StateSave:
    """Return what `save` would write for a job that is no saga, as a part of its outcome."""
    writes = save_change(run, loaded, data, result, is_saga=False).writes
    owners = after_save(loaded.owners, loaded.labels, is_new=loaded.version == ABSENT)
    return StateSave(
        loaded.key,
        loaded.version,
        sha256(loaded.data).digest(),
        tuple(StateWrite(*cast("Any", write[:5])) for write in writes),
        b"" if owners is None else cast("bytes", put_owners(loaded.key, owners).data),
    )


def for_follower(save: StateSave | None, version: int, now_s: float) -> bytes:
    """Return `TakenJob.state` for a key's next job, once the store has confirmed this save. Empty if it must read."""
    if save is None or version == ABSENT:
        return b""
    for write in save.writes:
        if (write.kind, write.id) == (STATE, save.key) and write.data:
            return msgspec.msgpack.encode((now_s, write.data, version, write.position, save.owners))
    return b""


def from_predecessor(key: str, saved: bytes, now_s: float) -> Loaded | None:
    """Return what `load` would for a job's first run, given the result of `for_follower`. None if that is too old."""
    saved_s, data, version, position, owners = msgspec.msgpack.decode(saved)
    if now_s - saved_s > HANDOVER_MAX_AGE_S:
        return None
    return Loaded(key, data, version, None, position, owners_in(owners) if owners else None)


def after_conflict(store: KvStore, outcome: Outcome) -> Outcome | None:
    """Return the outcome to send in place of a stale one, or None if its state was not the reason."""
    if (state := outcome.state) is None or (now := load(store, outcome.held.id, state.key)).version == state.version:
        return None
    if sha256(now.data).digest() == state.digest:  # it was re-encrypted
        return outcome._replace(state=state._replace(version=now.version))
    if outcome.kind is not OutcomeKind.COMPLETED:
        return outcome._replace(state=None)
    # An operator has cleared it: run again from that.
    return outcome._replace(kind=OutcomeKind.SNOOZED, delay_s=PAUSE_MIN_S, result=None, state=None)


def save_unfinished(store: KvStore, run: tuple[str, Token], loaded: Loaded, data: bytes) -> None:
    """Store the state of a run that has not returned, unless the run is stale or an operator has cleared the state."""
    if data != loaded.data:
        store.apply_changes(
            [Change(_puts(loaded, data), [Expect(STATE, loaded.key, loaded.version)], run=run)], durable=True
        )


def saved_by(store: KvStore, key: str) -> str | None:
    """Return the job that last changed a key's state, while that is retained: the entry is in that job's list."""
    return next((entry.list_name for entry in store.read_entries([ByIds(DATA, [_saver_id(key)])]).entries[0]), None)


def _saver_id(key: str) -> str:
    return f"saved {sha256(key.encode(errors='replace')).hexdigest()[:32]}"


def _result_id(job_id: str) -> str:
    return f"{job_id} returned"


def _puts(loaded: Loaded, data: bytes) -> list[Put]:
    put = Put(STATE, loaded.key, data, position=loaded.position or crc32(loaded.key.encode(errors="replace")))
    owners = after_save(loaded.owners, loaded.labels, is_new=loaded.version == ABSENT)
    return [put] if owners is None or owners == loaded.owners else [put, put_owners(loaded.key, owners)]


def drops(key: str) -> list[Drop]:
    """Return the deletion of a state, with the record of its owners."""
    return [Drop(STATE, key), Drop(STATE, key + SUFFIX)]


def read(store: KvStore, key: str) -> dict[str, Any]:
    """Return the saved state of a key; empty if there is none. Raises CodecError."""
    (entries,) = store.read_entries([ByIds(STATE, [key])]).entries
    return decode_state(key, entries[0].data if entries else b"")


def all_states(store: KvStore, prefix: str = "") -> Iterator[KvEntry]:
    """Yield the entry of each state whose key has this prefix, in no useful order. Its id is the key."""
    seen: set[str] = set()
    for page in scan(store, STATE, _PAGE, prefix):
        for entry in page:
            if not entry.list_name and entry.id not in seen:
                seen.add(entry.id)
                yield entry


def forget(store: KvStore, key: str) -> bool:
    """Remove a key's state. Return False if it had none."""
    absent = Change(expects=[Expect(STATE, key, ABSENT)])
    return not store.apply_changes([absent, Change(drops(key))], durable=True).done[0]


def reseal(store: KvStore, entry: KvEntry) -> None:
    """Encrypt a state with the current payload key, unless a job has just written it. Raises CodecError."""
    decode_state(entry.id, entry.data)  # what this process can't decrypt must not be written over
    store.apply_changes(
        [
            Change([Put(STATE, one.id, one.data, one.list_name, one.position)], [Expect(STATE, one.id, one.version)])
            for one in (entry, *store.read_entries([ByIds(STATE, [entry.id + SUFFIX])]).entries[0])
        ],
        durable=True,
    )
