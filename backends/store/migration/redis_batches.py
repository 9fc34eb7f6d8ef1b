"""Reading and writing batches in the current Redis layout. docs/internals/stores.md lists the keys."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store.redis.part import pack_arguments
from callboard.backends.store.redis.rows import read_history
from callboard.backends.store.redis.values import INLINE_MAX_BYTES, slice_jobs
from callboard.core.kv.values import Put
from callboard.core.records import JobState
from callboard.core.storage.assignments import ASSIGNMENT_SPAN, parts_of
from callboard.core.storage.batches import join_pieces, split_pieces, unpack_options
from callboard.core.storage.history import encode_history, runs_in
from callboard.core.storage.ids import BATCH_SPAN, split_id
from callboard.core.storage.placement import Spot
from callboard.core.storage.wait_lists import FOR_ADMISSION, LATER

from .records import Holder, JobFlags, JobLife, RangeEnd, RangeRun, StoredBatch, StoredRange
from .redis_keys import of_lua, raw

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import RunRecord

    from .redis_keys import Commands

NEW_KEYS: Final = (
    "packs",
    "bodies",
    "waits",
    "waits:/later",
    "moved",
    "ends",
    "ends:results",
    "ends:until",
    "over:completed",
    "over:cancelled",
    "over:failed",
    "over:forgotten",
    "lives",
    "lives:error",
    "lives:history",
    "keys",
    "keys:until",
    "told",
    "runs",
    "more",
    "counting",
)
NEW_KEYS_OF_A_QUEUE: Final = ("waits:", "later:", "asks:")
"""Keys that no earlier release wrote."""
_HAS_RESULTS, _FREE = 1, 2
_HAS_ERROR, _HAS_HISTORY = 1, 2
_FLAG_BITS: Final = 8, 16, 4, 32
_TTL_IN_BATCH: Final = -1
_NO_RUN: Final = RangeRun()


def write_batch(out: Commands, batch: StoredBatch) -> None:
    """Add the commands that store a batch, and that count its held and failed jobs."""
    where = batch.ranges[0].where
    wait_list = where.list_name if isinstance(where, Spot) and where.list_name != batch.queue else ""
    out.add(
        "HSET",
        "packs",
        batch.id,
        pack_arguments(
            batch.number,
            0,
            batch.jobs,
            batch.queue,
            batch.name,
            batch.priority,
            batch.due_ms,
            batch.pushed_ms,
            batch.expires_ms,
            batch.unique,
            False if batch.key_spec is None else batch.key_spec,
            batch.options,
            wait_list,
            _write_bodies(out, batch),
        ),
    )
    if split_id(batch.id):
        out.add("ZADD", "counting", 0, batch.id)
    for one in batch.ranges:
        _RangeWriter(out, batch, one).write()


def _field(batch: int, index: int) -> str:
    return f"{batch:014}{index:04x}"


def _write_bodies(out: Commands, batch: StoredBatch) -> bytes | int:
    """Return the batch's last field: its one body, that body's length, or the number of jobs in a slice."""
    if batch.jobs == 1:
        if len(batch.bodies) <= INLINE_MAX_BYTES:
            return batch.bodies
        out.add("HSET", "bodies", _field(batch.number, 0), batch.bodies)
        return len(batch.bodies)
    bodies = split_pieces(batch.bodies, batch.jobs) or ()
    per_slice = slice_jobs(bodies)
    for first in range(0, batch.jobs, per_slice):
        if any(pieces := bodies[first : first + per_slice]):
            out.add("HSET", "bodies", _field(batch.number, first), join_pieces(pieces))
    return per_slice


class _RangeWriter:
    """The commands that store one range, like `enter` in placement.lua."""

    def __init__(self, out: Commands, batch: StoredBatch, one: StoredRange) -> None:
        self._out, self._batch, self._range = out, batch, one
        self._field = _field(batch.number, one.first)
        self._name = f"{self._field}{one.till:04x}{batch.id}"

    def write(self) -> None:
        one = self._range
        if self._batch.jobs > 1:
            self._out.add("ZADD", "runs", 0, self._name.removesuffix(self._batch.id))
            self._out.count("store", "packed", one.jobs)
        if isinstance(one.where, Spot):
            self._wait(one.where)
        elif isinstance(one.where, Holder):
            self._hold(one.where)
        else:
            self._end(one.where)
        if one.life:
            self._life(one.life)

    def _join(self, key: str, score: int) -> None:
        self._out.add("ZADD", key, score, self._name)
        self._out.count("more", key, self._range.jobs - 1)

    def _wait(self, spot: Spot) -> None:
        out, batch = self._out, self._batch
        self._join(f"waits:{spot.list_name}", spot.position)
        if spot.list_name.startswith("/"):
            out.add("ZADD", "waits", 0, spot.list_name)
        if spot.list_name == LATER:
            self._join(f"later:{batch.queue}", spot.position)
        elif spot.list_name.startswith(FOR_ADMISSION):
            self._join(f"asks:{batch.queue}", 0)
        if batch.jobs > 1:
            out.add("HSET", "moved", self._field, pack_arguments(spot.list_name))
        if batch.expires_ms and self._range.can_expire:
            out.put(Put("expires", self._field, self._name.encode(), position=batch.expires_ms))

    def _hold(self, holder: Holder) -> None:
        out, one, run, queue = self._out, self._range, self._range.run, self._batch.queue
        key, session = f"hands:{holder.session}{'' if run.taken_ms else ':new'}", f"s:{holder.session}"
        out.add(
            "HSET",
            key,
            f"{run.assignment}:{one.first}" if one.first else run.assignment,
            pack_arguments(
                run.epoch, queue, holder.pool, run.assigned_ms, run.taken_ms, run.started_ms, self._name, _TTL_IN_BATCH
            ),
        )
        out.add("HSET", "moved", self._field, pack_arguments(holder.session, run.assignment))
        out.count("more", key, one.jobs - 1)
        out.count(f"q:{queue}", one.state.name.lower(), one.jobs)
        out.count(f"{session}:q", queue, one.jobs)
        out.count(session, "alone", one.is_isolated)
        if one.life and one.life.flags.stop_requested:
            out.add("SADD", f"{session}:stop", self._name)

    def _end(self, end: RangeEnd) -> None:
        out, one, until_ms = self._out, self._range, end.results_until_ms
        if end.results:
            out.add("HSET", "ends:results", self._field, end.results)
            out.add("ZADD", "ends:until", until_ms, self._field)
        elif end.state is JobState.COMPLETED and (options := unpack_options(self._batch.options)):
            until_ms = options.result_ttl_ms and end.finished_ms + options.result_ttl_ms  # its result is None
        flags = _FREE * end.free | _HAS_RESULTS * bool(end.results)
        out.add(
            "HSET",
            "ends",
            self._field,
            pack_arguments(one.jobs, int(end.state), end.finished_ms, flags, until_ms, *_run_fields(one.run)),
        )
        self._join(f"over:{end.state.name.lower()}", end.finished_ms)
        if end.state is JobState.FAILED:
            out.count(f"q:{self._batch.queue}", "failed", one.jobs)

    def _life(self, life: JobLife) -> None:
        flags = life.flags.packed(_FLAG_BITS)
        history = life.history and pack_arguments(*map(_history_fields, runs_in(life.history)))
        for flag, key, value in ((_HAS_ERROR, "lives:error", life.error), (_HAS_HISTORY, "lives:history", history)):
            if value:
                flags |= flag
                self._out.add("HSET", key, self._field, value)
        self._out.add(
            "HSET",
            "lives",
            self._field,
            pack_arguments(
                life.attempts,
                life.losses,
                life.doubts,
                life.step,
                flags,
                life.due_ms,
                *_run_fields(self._range.run if isinstance(self._range.where, Spot) else _NO_RUN),
            ),
        )


def _run_fields(run: RangeRun) -> RangeRun:
    return run._replace(outcome=0 if run.outcome is None else run.outcome + 1)


def _history_fields(run: RunRecord) -> list[object]:
    epoch, assignment, offset = parts_of(run.token)
    return [
        epoch,
        assignment * ASSIGNMENT_SPAN,
        run.node,
        run.assigned_ms,
        run.taken_ms,
        run.started_ms or 0,
        run.ended_ms,
        run.end,
        run.error or b"",
        offset,
        run.due_ms,
        *([] if run.first_due_ms is None else [run.first_due_ms]),
    ]


def portable_history(data: bytes | None) -> bytes:
    """Convert a history from the scripts' encoding to that of `core/storage/history.py`."""
    return encode_history(read_history(data or b""))


def batch_query(batch_id: str, data: bytes) -> tuple[object, ...]:
    """Return the arguments of `read_batch` in copy.lua, for a field of `packs`."""
    number, _, jobs, queue, _, _, _, _, _, _, _, _, wait_list, bodies, *_ = of_lua(data)
    if not 0 < jobs <= BATCH_SPAN:
        raise ValueError("its size is invalid")
    fields = [] if isinstance(bodies, bytes) else [_field(number, first) for first in range(0, jobs, bodies)]
    return raw(batch_id), f"{number:014}", jobs, wait_list or queue, fields


def batch_record(batch_id: str, data: bytes, reply: Sequence[Any]) -> StoredBatch:
    """Decode a field of `packs` with the reply to its query. Damaged bodies are empty, so their jobs fail."""
    (
        number,
        _,
        jobs,
        queue,
        name,
        priority,
        due_ms,
        pushed_ms,
        expires_ms,
        unique,
        key_spec,
        options,
        _,
        bodies,
        *_,
    ) = of_lua(data)
    ranges, slices = reply
    if not isinstance(bodies, bytes):
        pieces: list[bytes] = []
        for joined in slices:
            size = min(bodies, jobs - len(pieces))
            pieces += split_pieces(joined or b"", size) or [b""] * size
        bodies = join_pieces(pieces) if any(pieces) else b""
    return StoredBatch(
        number,
        batch_id,
        jobs,
        queue.decode(),
        name.decode(),
        priority,
        due_ms,
        pushed_ms,
        expires_ms,
        unique.decode(),
        None if key_spec is False else key_spec,
        options,
        bodies,
        [*map(_range, ranges)],
    )


def _range(reply: Sequence[Any]) -> StoredRange:
    span, location, results, life_row, error, history = reply
    first, till, life, run = int(span[:4], 16), int(span[4:], 16), None, _NO_RUN
    if life_row:
        attempts, losses, doubts, step, flags, due_ms, *run_fields = of_lua(life_row)
        life, run = (
            JobLife(
                attempts,
                losses,
                doubts,
                step,
                JobFlags.unpacked(flags, _FLAG_BITS),
                due_ms,
                error or b"",
                portable_history(history),
            ),
            _run(run_fields),
        )
    match location:
        case [bytes(wait_list), bytes(position)]:
            return StoredRange(first, till, Spot(wait_list.decode(), int(float(position))), run, life)
        case [int(session), int(assignment), bytes(row)]:
            epoch, _, pool, assigned_ms, taken_ms, started_ms, *_ = of_lua(row)
            run = RangeRun(epoch, assignment, first, None, "", assigned_ms, taken_ms, started_ms)
            return StoredRange(first, till, Holder(session, pool.decode()), run, life)
        case _:
            _, state, finished_ms, flags, until_ms, *run_fields = of_lua(location)
            kept = (results, until_ms) if results and flags & _HAS_RESULTS else (b"", 0)
            end = RangeEnd(JobState(state), finished_ms, bool(flags & _FREE), *kept)
            return StoredRange(first, till, end, _run(run_fields), life)


def _run(fields: Sequence[Any]) -> RangeRun:
    epoch, assignment, offset, outcome, node, assigned_ms, taken_ms, started_ms, *_ = fields
    if not epoch:
        return _NO_RUN
    return RangeRun(
        epoch, assignment, offset, outcome - 1 if outcome else None, node.decode(), assigned_ms, taken_ms, started_ms
    )
