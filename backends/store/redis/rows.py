"""Validation and decoding of the jobs in script replies.

Scripts reply with plain lists, which cost the server least. These are their parts:

- A *batch* is the msgpack row of one job, or of many that were pushed together. `Batch` in the scripts names its
  fields. A small body is in the row; of any other, the row has the size.
- A *range* is one or more consecutive jobs of a batch. Its name consists of the batch's number (14 digits), the
  first position and the one after the last (4 hex digits each), and the id. A multi-job batch's id ends with `*`,
  and a job's id has its position in place of that.
- A *life* is a job's row in `lives`, with what has changed since the push, such as its attempts. A new job has none.
- The *extras* of a delivered range are False, or its life, its last error, and the bodies that are not in the batch.

Another program may have overwritten any of it. A job that can't be decoded fails alone, and the others run.
"""

from __future__ import annotations

import logging
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

import msgpack

from callboard.core.caches import transient_cache
from callboard.core.error_record import encode_error
from callboard.core.errors import CodecError, StoreError
from callboard.core.execution.run_entries import progress_in
from callboard.core.lifecycle import attempt_number
from callboard.core.records import (
    AssignedRange,
    ErrorRecord,
    JobRecord,
    JobState,
    OutcomeKind,
    RunRecord,
    Step,
    TakenJob,
    TakenJobs,
    Token,
)
from callboard.core.storage.assignments import ASSIGNMENT_SPAN, token_of
from callboard.core.storage.batches import BatchOptions, pack_options, ref_of, split_pieces, unpack_options
from callboard.core.storage.history import HISTORY_MAX, HISTORY_MAX_BYTES
from callboard.core.storage.ids import split_id
from callboard.core.storage.placement import known_expiry_ms

from .part import Part
from .values import ID_AT, part_of, shown_text, singles_of, span_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import SessionId

_TEXT_MAX: Final = 255
_BATCH_FIELDS: Final = 14
_FIRST_POSITION: Final = slice(14, 18)
"""The part of a range's name with the position of its first job."""
_BODY: Final = 2
"""The index in the extras of a body, of a large body's number, or of a multi-job batch's slices."""
_HAS_RUN: Final = 2 | 4
"""The flags in `lives` for a history and for key-value entries."""
_NO_EXPIRY: Final = 32
"""The flag in `lives` for a job that an operator has retried."""
_NO_BATCH: Final[Any] = (None,) * _BATCH_FIELDS
_BODY_TYPES: Final = (bytes, int)
_HANDLE: Final = Step.HANDLE
_make: Final = tuple.__new__
"""A NamedTuple constructor that takes a third of the usual time."""
_LOG: Final = logging.getLogger(__name__)


def taken_job(
    range_name: bytes, epoch: int, assignment: int, batch: bytes, extras: Any, position: int | None = None
) -> TakenJob:
    """Decode a job from delivery.lua (the hot path). Given its `position` in a multi-job batch, it gets no body.

    Raises:
        CodecError: The data is malformed.
    """
    # Rows are read and built by position, since this runs for every job. A later version may append fields.
    fields = _unpack(batch)
    fields = fields[:_BATCH_FIELDS] if type(fields) is list and len(fields) >= _BATCH_FIELDS else _NO_BATCH
    number, _, _, queue, name, priority, due_ms, pushed_ms, expires_ms, _, key_spec, packed_options, _, body = fields
    if not (
        type(number) is type(due_ms) is type(pushed_ms) is type(expires_ms) is int
        and type(body) in _BODY_TYPES
        and type(name) is type(queue) is type(packed_options) is bytes
    ):  # a `match` takes three times as long
        raise CodecError("its job batch can't be read")
    try:
        job_name, queue_name, options = _shared(name, queue, packed_options)
        if position is None:
            job_id = range_name[ID_AT:].decode()
        else:
            job_id = (range_name[ID_AT:-1] + range_name[_FIRST_POSITION]).decode()
    except UnicodeDecodeError as problem:
        raise CodecError("its id, name or queue is not UTF-8", cause=problem) from problem

    life, error, separate_body = extras or (False, b"", b"")
    if position is not None:
        body = b""
    elif isinstance(body, int):  # the batch has only its size
        if not isinstance(separate_body, bytes) or len(separate_body) != body:
            raise CodecError("its arguments are missing, or cut")
        body = separate_body

    if isinstance(life, bytes):
        attempt, losses, doubts, step, due_ms, first_run, can_expire = _life(life)
        expires_ms = expires_ms if can_expire else 0
    else:
        attempt = 1
        losses = doubts = 0
        step = _HANDLE
        first_run = True

    position = position or 0
    attempts_max, timeout_s, backoff, has_hook, at_most_once, result_ttl_ms, _, sealed_name, _ = options
    return _make(
        TakenJob,
        (
            number * ASSIGNMENT_SPAN + position,  # ref
            job_id,
            _make(Token, (epoch, assignment * ASSIGNMENT_SPAN + position)),
            job_name,
            queue_name,
            body,
            attempt,
            losses,
            step,
            attempts_max,
            timeout_s,
            backoff,
            error or None,
            has_hook,
            pushed_ms,
            doubts,
            at_most_once,
            result_ttl_ms > 0,  # keeps_result
            due_ms,
            sealed_name or job_name,  # stored_name
            type(key_spec) is bytes,  # limited
            first_run,
            b"",  # state
            expires_ms,
            None,  # start_by_s
            priority if type(priority) is int else None,
        ),
    )


def taken_parts(range_name: bytes, first: int, slices: Any) -> list[tuple[bytes, tuple[bytes, ...] | None]]:
    """Split a multi-job batch's range at unreadable bodies. Return each part's name, and its bodies or None."""
    parts: list[tuple[int, int, tuple[bytes, ...] | None]] = []
    for data, pieces, start, stop in slices:
        bodies = split_pieces(data, pieces, start, stop) if data or (data == b"" and pieces == 1) else None
        till = first + stop - start
        if bodies is not None and parts and (before := parts[-1][2]) is not None:
            parts[-1] = parts[-1][0], till, before + bodies
        else:
            parts.append((first, till, bodies))
        first = till
    return [(part_of(range_name, start, stop), bodies) for start, stop, bodies in parts]


def taken_range(
    range_name: bytes, epoch: int, assignment: int, batch: bytes, extras: Any, bodies: tuple[bytes, ...] | None
) -> AssignedRange:
    """Decode single part from `taken_parts`.

    Raises:
        CodecError: The data is malformed.
    """
    job = taken_job(range_name, epoch, assignment, batch, extras, int(range_name[_FIRST_POSITION], 16))
    if bodies is None:
        raise CodecError("its arguments are missing, or cut")
    if split_id(job.id) is None:
        raise CodecError("its job batch has an invalid id")
    return AssignedRange(job._replace(body=bodies[0]), bodies)


@transient_cache  # jobs that became ready together have equal rows
def _life(data: bytes) -> tuple[int, int, int, Step, int, bool, bool]:
    """Decode the attempt, losses, unconfirmed starts, step, due time, `TakenJob.first_run`, and if it can expire."""
    match _unpack(data):
        case [int() as attempts, int() as losses, int() as doubts, 0 | 1 as step, int() as flags, int() as due_ms, *_]:
            return (
                attempt_number(attempts, Step(step)),
                losses,
                doubts,
                Step(step),
                due_ms,
                not flags & _HAS_RUN,
                step == _HANDLE and not flags & _NO_EXPIRY,
            )
        case _:
            raise CodecError("what became of its earlier runs can't be read")


def dispatched_job(payload: bytes) -> TakenJob | None:
    """Decode a job dispatched by direct_dispatch.lua. Return None if there is none, or if `take` must handle it."""
    try:
        match _unpack(payload) if payload else None:
            case [
                bytes() as range_name,
                int() as epoch,
                int() as assignment,
                bytes() as batch,
                False | [False, b"", bytes()] as extras,
            ]:
                return taken_job(range_name, epoch, assignment, batch, extras)
            case _:
                return None
    except CodecError:
        return None


@transient_cache
def _shared(name: bytes, queue: bytes, packed_options: bytes) -> tuple[str, str, BatchOptions]:
    """Decode the fields that many batches share. Few distinct values occur."""
    options = unpack_options(packed_options)
    if options is None:
        raise CodecError("its job batch or its options can't be read")
    return name.decode(), queue.decode(), options


def id_in(range_name: bytes) -> str:
    """Return the displayed id of a range's first job."""
    return shown_text(range_name[ID_AT:-1] + range_name[_FIRST_POSITION] if span_of(range_name) else range_name[ID_AT:])


def job_record(record: Sequence[Any]) -> JobRecord:
    """Decode a record from records.lua, keeping the readable parts if another program overwrote some.

    Raises:
        StoreError: The job's batch is malformed.
    """
    job_id = shown_text(record[0])
    try:
        _, batch, separate_body, numbers, wait_list, node, error, result, history, progress = record
        number, _, _, queue, name, priority, _, pushed_ms, _, unique, key_spec, packed_options, _, body, *_ = _unpack(
            batch
        )
        (
            state,
            attempts,
            losses,
            doubts,
            due_ms,
            expires_ms,
            finished_ms,
            kept_ms,
            epoch,
            assignment,
            offset,
            assigned_ms,
            taken_ms,
            started_ms,
            position,
            position_in_batch,
        ) = map(int, numbers)
        options = unpack_options(packed_options) or BatchOptions()
        job_name = shown_text(name)
        token = token_of(epoch, assignment, offset) if epoch else None
        runs = read_history(history)
        return JobRecord(
            id=job_id,
            name=job_name,
            queue=shown_text(queue),
            state=JobState(state),
            priority=int(priority),
            attempts=attempts,
            losses=losses,
            max_attempts=options.max_attempts,
            pushed_ms=int(pushed_ms),
            due_ms=due_ms,
            finished_ms=finished_ms or None,
            token=token,
            node=shown_text(node) or None,
            body=body if isinstance(body, bytes) else separate_body,
            error=error or None,
            unique=shown_text(unique) or None,
            doubts=doubts,
            at_most_once=options.at_most_once,
            expires_ms=known_expiry_ms(expires_ms or None),
            assigned_ms=assigned_ms or None,
            taken_ms=taken_ms or None,
            started_ms=started_ms or None,
            result=result or None,
            result_until_ms=kept_ms or None,
            progress=progress_in(progress[0], int(progress[1]), token, runs) if progress else None,
            history=runs,
            ref=ref_of(int(number), position_in_batch),
            stored_name=options.sealed_name or job_name,
            list_name=shown_text(wait_list),
            position=position,
            key_spec=key_spec if isinstance(key_spec, bytes) else None,
            options=pack_options(options),
        )
    except (ValueError, TypeError, AttributeError, OverflowError, CodecError) as problem:
        raise StoreError(
            f"the batch of job {job_id[:_TEXT_MAX]!r} in the job store can't be read: another program has written it",
            job=job_id,
            cause=problem,
        ) from problem


def read_history(data: bytes) -> tuple[RunRecord, ...]:
    """Decode a history. A malformed single is empty, so that the rest of the job stays visible."""
    if not data or len(data) > HISTORY_MAX_BYTES:
        return ()
    try:
        return tuple(map(_run, _unpack(data)[-HISTORY_MAX:]))
    except ValueError, TypeError, AttributeError, LookupError, OverflowError, CodecError:
        return ()


def _run(fields: Any) -> RunRecord:
    epoch, seq, node, assigned_ms, taken_ms, started_ms, ended_ms, end, error, *added = fields
    offset, due_ms = [*added, 0, 0][:2]  # a stored run may lack these
    return RunRecord(
        Token(int(epoch), int(seq) + int(offset)),
        node.decode()[:_TEXT_MAX],
        int(assigned_ms),
        int(taken_ms),
        int(started_ms) or None,
        int(ended_ms),
        end.decode()[:_TEXT_MAX],
        error or None,
        int(due_ms),
        *map(int, added[2:3]),
    )


def _unpack(data: bytes) -> Any:
    """Decode msgpack from a script. Its strings are bytes."""
    try:
        return msgpack.unpackb(data, raw=True, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException, msgpack.StackError) as problem:
        raise CodecError(f"it was not encoded by a callboard script: {problem}", cause=problem) from problem


class FetchPart(Part):
    """The decoder for the replies of `take` and `assign`."""

    def _read_taken(self, session: SessionId, reply: Sequence[Any], large_bodies: Sequence[object]) -> TakenJobs:
        """Decode a flat list with five items for each range, and fail the jobs that are damaged.

        Large bodies follow the reply's msgpack, which has their numbers, counted from 1.
        """
        ranges: list[AssignedRange] = []
        damaged: list[tuple[bytes, int, int, str]] = []
        parts = iter(reply)
        for range_name, epoch, assignment, batch, extras in zip(parts, parts, parts, parts, parts, strict=True):
            span = span_of(range_name) if extras and isinstance(extras[_BODY], list) else None
            if span is None:  # a batch of one job
                if large_bodies and extras and type(extras[_BODY]) is int and 0 < extras[_BODY] <= len(large_bodies):
                    extras[_BODY] = large_bodies[extras[_BODY] - 1]
                try:
                    job = taken_job(range_name, epoch, assignment, batch, extras)
                    ranges.append(tuple.__new__(AssignedRange, (job, (job.body,))))
                except CodecError as error:
                    damaged.append((range_name, epoch, assignment, error.message))
                continue
            for part, bodies in taken_parts(range_name, span[0], extras[_BODY]):
                try:
                    ranges.append(taken_range(part, epoch, assignment, batch, extras, bodies))
                except CodecError as error:
                    damaged += [(single, epoch, assignment, error.message) for single in singles_of(part)]
        if damaged:
            self._fail(session, damaged)
        ranges.sort(key=attrgetter("job.token"))
        return TakenJobs(ranges)

    def _fail(self, session: SessionId, damaged: Sequence[tuple[bytes, int, int, str]]) -> None:
        """Fail damaged jobs, each given as a range of single, its epoch, its assignment and the reason."""
        range_names, epochs, assignments, reasons = zip(*damaged, strict=True)
        _LOG.warning(
            "%d jobs of session %d in job store %s can't be read, and have failed permanently: %r",
            len(range_names),
            session,
            self._client.address.shown,
            [id_in(range_name)[:100] for range_name in range_names[:10]],
        )
        errors = {
            position: [0, encode_error(ErrorRecord("DamagedRow", f"it is damaged in the store: {why}")), "", "", ""]
            for position, why in enumerate(reasons, 1)
        }
        kinds = [int(OutcomeKind.FAILED)] * len(range_names)
        self._call("finish", session, range_names, epochs, list(map(str, assignments)), kinds, errors, (), ())
