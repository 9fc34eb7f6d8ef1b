"""Migration of an old Redis store's jobs, forgotten ids, unique keys and change feed.

One script writes a batch and deletes its source. So the server needs no memory for two copies, and a scan that returns
a field again does not count it twice.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from functools import cached_property, lru_cache, partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.store.redis.part import pack_arguments
from callboard.core.codec import decode
from callboard.core.errors import CodecError
from callboard.core.lifecycle import stops
from callboard.core.records import Backoff, JobState, ProgressView, Step, Token, UniqueUntil
from callboard.core.storage.assignments import ASSIGNMENT_SPAN
from callboard.core.storage.batches import BatchOptions

from .entries import FEED, FORGOTTEN, JOBS, KEYS
from .jobs import (
    DIGITS_MAX,
    PROGRESS_MAX,
    LastRun,
    Life,
    OldJob,
    OldKeySpec,
    Scene,
    asked_ms,
    counts_of,
    mended,
    stays_in_feed,
    with_sound_texts,
)
from .ledger import Entry, Page
from .redis_batches import portable_history, write_batch
from .redis_keys import number, of_lua, pairs, raw, text

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from .jobs import Carried
    from .ledger import Ledger
    from .redis_keys import Commands, Keys

BATCH_MAX_JOBS: Final = 1_000
BATCH_MAX_BYTES: Final = 8 << 20
BATCH_MAX_FEED: Final = 100
"""Small, because a change feed entry can be a megabyte."""
_AGAIN: Final = (b"0",)
"""A cursor that restarts from the beginning, for sources that are deleted as they are read."""
BESIDE: Final = ("jobs", "error", "result", "progress", "history", "remembered")
"""The hashes with the rest of a job's data, by ref."""
_ROW: Final = struct.Struct("<BBxHQQIIQQQQBHBBQQQqQbB")
_LENGTH: Final = struct.Struct("<H")
_HOOK, _CANCEL, _ONCE, _LIMITED = 1, 2, 4, 4096
_HEADER_MAX_BYTES: Final = 8192
_REF_DIGITS: Final = 14
_NOT_OURS: Final = (CodecError, AttributeError, TypeError, ValueError, struct.error)


class RedisJobs:
    """The parts that are moved, in order. Each adds a batch to the commands and returns the updated ledger."""

    def __init__(self, keys: Keys) -> None:
        self._keys = keys
        self.parts: Mapping[str, Callable[[Ledger, Commands], Ledger]] = {
            JOBS: self._jobs,
            FORGOTTEN: self._forgotten,
            KEYS: self._unique,
            FEED: self._feed,
        }

    def old_keys(self, ledger: Ledger) -> Iterator[str]:
        """Yield the keys to delete after the migration."""
        for queue in self._keys.members("queues"):
            yield from (f"{kind}:{queue}" for kind in ("ready", "alone", "delayed"))
        yield from (
            "rows",
            *BESIDE,
            "ids",
            "gone",
            "results",
            "failed",
            "finished",
            "expiring",
            "unique",
            "periods",
            "nodes",
        )
        if FEED not in ledger.absent:
            yield from (f"line:{wait_list}" for wait_list in self._keys.members("lines"))
            yield from ("lines", "let_in", "gated", "news")

    def _jobs(self, ledger: Ledger, out: Commands) -> Ledger:
        keys = self._keys
        found, cursor = keys.scan("rows", ledger.cursor, BATCH_MAX_JOBS)
        beside = keys.marks("read", BESIDE, [*map(raw, found)][:BATCH_MAX_JOBS], BATCH_MAX_BYTES)[-1]
        if len(beside) < len(found):  # the rest are scanned again
            cursor = ledger.cursor or _AGAIN
        rows = {ref: row_of(data) for (ref, data), _ in zip(found.items(), beside, strict=False)}
        nodes = keys.beside("nodes", {str(row.session) for row in rows.values() if row})
        key_specs = keys.beside("gated", (row.id for row in rows.values() if row and row.limited))
        page = Page(
            [
                Entry(f"row {ref}", partial(old_job, ref, row, more, nodes, key_specs))
                for (ref, row), more in zip(rows.items(), beside, strict=True)
            ],
            cursor,
        )
        if not ledger.cursor:
            self._open(out)
        jobs, ledger = ledger.carry(JOBS, page, self._scene(ledger))
        for key in ("rows", *BESIDE):
            out.add("HDEL", key, *rows)
        out.add("HDEL", "ids", *(row.id for row in rows.values() if row))
        self._write(out, jobs)
        if not cursor:
            self._close(out)
        return ledger

    def _scene(self, ledger: Ledger) -> Scene:
        stopping, agings = self._settings
        return Scene(self._keys.now_ms(), agings, stopping, {} if FEED in ledger.absent else self._asked_ms)

    @cached_property
    def _settings(self) -> tuple[set[int], dict[str, float]]:
        """The stopping sessions and the queues' aging. Like `_asked_ms`, they are fixed until the last job is moved."""
        keys = self._keys
        stopping = {
            number(session)
            for _, session in keys.fields("sessions")
            if stops(_slots(keys.ask("HGET", f"s:{text(session)}", "pools")))
        }
        agings = {queue: keys.ask("HGET", f"q:{queue}", "aging") for queue in keys.members("queues")}
        return stopping, {queue: number(aging_ms) / 1000 for queue, aging_ms in agings.items() if aging_ms}

    @cached_property
    def _asked_ms(self) -> Mapping[str, int]:
        found: dict[str, int] = {}
        for start in range(0, self._keys.ask("ZCARD", "news"), BATCH_MAX_FEED):
            some = self._keys.ask("ZRANGE", "news", start, start + BATCH_MAX_FEED - 1)
            found |= asked_ms([change[1:] for data in some if (change := _change_of(data))])
        return found

    def _open(self, out: Commands) -> None:
        """Reset the counts of failed and held jobs, and continue tokens above the old ones."""
        for queue in self._keys.members("queues"):
            out.add("HDEL", f"q:{queue}", "assigned", "running", "failed", "order")
        last_token = number(self._keys.ask("HGET", "store", "seq"))
        out.add("HSET", "store", "hand", last_token // ASSIGNMENT_SPAN, "waiting", 0)
        out.add("HDEL", "store", "seq", "spared")

    def _close(self, out: Commands) -> None:
        """End the old sessions."""
        for _, session in self._keys.fields("sessions"):
            for part in ("", ":a", ":r", ":q", ":c"):
                out.then("UNLINK", f"s:{text(session)}{part}")
        out.then("UNLINK", "sessions")
        out.then("UNLINK", "changed")

    def _write(self, out: Commands, jobs: Sequence[Carried]) -> None:
        for job in jobs:
            write_batch(out, job.stored(portable_history(job.life.history)))
            for put in job.entries:
                out.put(put)
        for queue, counts in counts_of(jobs).items():
            out.add("SADD", "queues", queue)
            out.count(f"q:{queue}", "cancelled", counts["cancelled"])
        if ended := [job for job in jobs if job.in_feed]:
            first = number(self._keys.ask("HGET", "store", "news")) + 1
            for n, job in enumerate(ended, first):
                out.add("ZADD", "told", n, pack_arguments(n, job.batch.id, int(job.state), b""))
            out.add("HSET", "store", "news", first + len(ended) - 1)
        freed = {(job.batch.unique, job.batch.number) for job in jobs if job.frees_key and job.batch.unique}
        for key, value in self._keys.beside("unique", {key for key, _ in freed}).items():
            if (holder := _holder(value)) and (key, holder[1]) in freed:
                out.add("HDEL", "unique", key)

    def _forgotten(self, ledger: Ledger, out: Commands) -> Ledger:
        """Move forgotten ids. Half a millisecond in the timestamp marked an id as free."""

        def job(job_id: str, since_ms: float) -> OldJob:
            return with_sound_texts(
                OldJob(
                    ref_of(text(refs[job_id] or b"")),
                    job_id,
                    JobState.FORGOTTEN,
                    finished_ms=int(since_ms),
                    cancel=since_ms % 1 > 0,
                )
            )

        found = pairs(self._keys.ask("ZRANGE", "gone", 0, BATCH_MAX_JOBS - 1, "WITHSCORES"))
        refs = self._keys.beside("ids", found)
        page = Page(
            [Entry(job_id, partial(job, job_id, float(since_ms))) for job_id, since_ms in found.items()],
            _AGAIN if found else (),
        )
        jobs, ledger = ledger.carry(FORGOTTEN, page, Scene(0, {}, (), {}))
        out.add("ZREM", "gone", *found)
        out.add("HDEL", "ids", *found)
        self._write(out, jobs)
        return ledger

    def _unique(self, ledger: Ledger, out: Commands) -> Ledger:
        """Move unique keys. Drop those of unreadable jobs, which would never be freed, unless held for a period."""
        found, cursor = self._keys.scan("unique", ledger.cursor, BATCH_MAX_JOBS)
        holders = {key: holder for key, value in found.items() if (holder := _holder(value))}
        batches = self._keys.beside("packs", {job_id for _, _, job_id in holders.values()})
        out.add("HDEL", "unique", *found)
        for key, (until_ms, batch, job_id) in holders.items():
            if until_ms or batches[job_id]:
                out.add("HSET", "keys", key, pack_arguments(until_ms, batch, raw(job_id)))
            if until_ms:
                out.add("ZADD", "keys:until", until_ms, key)
        return ledger.moved(KEYS, cursor, [key for key in found if key not in holders])

    def _feed(self, ledger: Ledger, out: Commands) -> Ledger:
        found: list[bytes] = self._keys.ask("ZRANGE", "news", 0, BATCH_MAX_FEED - 1)
        read = {data: change for data in found if (change := _change_of(data))}
        out.add("ZREM", "news", *found)
        for data, (n, job_id, state, _) in read.items():
            if stays_in_feed(job_id, state):
                out.add("ZADD", "told", n, data)
        # The count in the cursor makes this ledger differ from the previous one.
        return ledger.moved(
            FEED,
            (len(found) + sum(ledger.cursor),) if found else (),
            [text(data[:40]) for data in found if data not in read],
        )


def _holder(value: bytes | None) -> tuple[int, int, str] | None:
    """Parse a unique key's expiry and its holder's ref and id. Return None if malformed."""
    match (value or b"").split(b" ", 2):
        case [until_ms, ref, job_id] if all(one.isdigit() and len(one) < DIGITS_MAX for one in (until_ms, ref)):
            return int(until_ms), int(ref), text(job_id)
        case _:
            return None


def _change_of(data: bytes) -> tuple[int, str, int, bytes] | None:
    """Parse a change feed entry into number, id, state and data. Return None if malformed."""
    found: Any = None
    with suppress(ValueError, TypeError):
        found = of_lua(data)
    match found:
        case [int(n), bytes(job_id), int(state), bytes(encoded)] if 0 <= state < len(JobState):
            return n, text(job_id), state, encoded
        case _:
            return None


def _slots(pools: bytes | None) -> list[int]:
    """Return the slots of each of a session's pools, or an empty list if malformed."""
    with suppress(ValueError, TypeError, LookupError):
        return [int(pool[2]) for pool in of_lua(pools or b"")]
    return []


# A job in the old Redis layout: a binary row, and its fields in six other hashes.


class JobFields(NamedTuple):
    """A job's fixed-width fields and three strings. A timestamp that is not set is 0."""

    version: int
    state: int
    attempts: int
    finished_ms: int
    result_until_ms: int
    session: int
    epoch: int
    seq: int
    assigned_ms: int
    taken_ms: int
    started_ms: int
    step: int
    flags: int
    losses: int
    doubts: int
    due_ms: int
    expires_ms: int
    pushed_ms: int
    rank: int
    result_ttl_ms: int
    priority: int
    unique_until: int
    queue: str
    id: str
    unique: str

    @property
    def limited(self) -> bool:
        """True if the job needs admission."""
        return bool(self.flags & _LIMITED)


def row_of(data: bytes) -> JobFields | None:
    """Parse a row, or return None if it is malformed."""
    names: list[str] = []
    position = _ROW.size
    try:
        for _ in range(3):
            (length,) = _LENGTH.unpack_from(data, position)
            names.append(text(data[position + 2 : position + 2 + length]))
            position += 2 + length
    except struct.error:
        return None
    row = JobFields._make((*_ROW.unpack_from(data), *names))
    sound = row.version == 1 and row.state <= JobState.CANCELLED and row.step < len(Step) and len(data) == position
    return row if sound else None


def ref_of(field: str) -> int:
    """Parse a ref, or raise ValueError."""
    if not (len(field) == _REF_DIGITS and field.isascii() and field.isdigit()):
        raise ValueError("its ref is malformed")
    return int(field)


def old_job(
    ref: str,
    row: JobFields | None,
    beside: Sequence[bytes | None],
    nodes: Mapping[str, bytes | None],
    key_specs: Mapping[str, bytes | None],
) -> OldJob:
    """Assemble an old job.

    Args:
        ref: Its field in the hashes.
        row: Its row. None, for an unreadable one, raises ValueError.
        beside: Its values in the hashes of BESIDE.
        nodes: Node names by session.
        key_specs: Limits rows by job id.
    """
    if row is None:
        raise ValueError("its row is malformed")
    job, error, result, progress, history, remembered = (one or None for one in beside)
    try:
        body_at = _LENGTH.size + _LENGTH.unpack_from(job or b"")[0]
        name, options = _header((job or b"")[_LENGTH.size : body_at])
        options, damage = options._replace(unique_until=UniqueUntil(row.unique_until)), ""
    except _NOT_OURS:
        body_at, name, options, damage = 0, "", BatchOptions(), "its name and options can't be read"
    options = options._replace(
        has_failed_hook=bool(row.flags & _HOOK), at_most_once=bool(row.flags & _ONCE), result_ttl_ms=row.result_ttl_ms
    )
    run = (
        LastRun(
            Token(row.epoch, row.seq),
            mended(text(nodes.get(str(row.session)) or b"")),
            row.assigned_ms or None,
            row.taken_ms or None,
            row.started_ms or None,
        )
        if row.seq
        else None
    )
    return with_sound_texts(
        OldJob(
            ref_of(ref),
            row.id,
            JobState(row.state),
            row.queue,
            name,
            row.priority,
            row.rank,
            row.due_ms,
            row.pushed_ms,
            row.finished_ms or None,
            row.expires_ms or None,
            row.unique or None,
            options,
            (job or b"")[body_at:],
            Life(row.attempts, row.losses, row.doubts, Step(row.step), error, history, run),
            row.session,
            bool(row.flags & _CANCEL),
            result,
            row.result_until_ms or None,
            _progress(progress),
            remembered,
            row.limited,
            _key_spec(key_specs.get(row.id)),
            damage,
        )
    )


@lru_cache(maxsize=1024)
def _header(data: bytes) -> tuple[str, BatchOptions]:
    match decode(data, max_bytes=_HEADER_MAX_BYTES):
        case [str(name), int() | None as attempts, float() | int() | None as timeout_s, backoff, *_]:
            return name, BatchOptions(attempts, timeout_s, None if backoff is None else Backoff(*map(float, backoff)))
        case _:
            raise CodecError("not the options of a job")


def _progress(data: bytes | None) -> ProgressView | None:
    """Parse progress. Malformed data counts as none, as it did in the old versions."""
    with suppress(*_NOT_OURS):
        at_ms, progress = of_lua(data) if data else (0, None)
        match progress and decode(progress), at_ms:
            case [float() | int() | None as fraction, str(message)], int():
                return ProgressView(fraction, message[:PROGRESS_MAX], at_ms)
            case _:
                pass
    return None


def _key_spec(data: bytes | None) -> OldKeySpec | None:
    """Parse a limits row. Return None if it is missing or malformed, which marks the job as damaged."""
    with suppress(*_NOT_OURS):
        match data and of_lua(data):
            case [_, bytes(wait_list), int(position), bytes(key_spec)]:
                return OldKeySpec(text(wait_list), position, key_spec)
            case _:
                pass
    return None
