"""Validation and decoding of the jobs in script replies."""

from __future__ import annotations

import logging
from functools import lru_cache
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

import msgpack

from callboard.core.caches import transient_cache
from callboard.core.codec import unpackb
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
_BATCH_PARTS: Final = 14
_HAS_RUN: Final = 2 | 4
"""The flags in `lives` for a history and for key-value entries."""
_NO_EXPIRY: Final = 32
"""The flag in `lives` for a job that an operator has retried."""
_NO_BATCH: Final[Any] = (None,) * _BATCH_PARTS
_BODIES: Final = (bytes, int)
_HANDLE: Final = Step.HANDLE
_make: Final = tuple.__new__
"""A NamedTuple constructor that takes a third of the usual time."""
_LOG: Final = logging.getLogger(__name__)


def taken_job(
    run: bytes, epoch: int, assignment: int, batch: bytes, more: Any, position: int | None = None
) -> TakenJob:
    """Decode a job from delivery.lua (the hot path). Given its `position` in a multi-job batch, it gets no body.

    Raises:
        CodecError: The data is malformed.
    """
    found = _unpack(batch)
    found = found[:_BATCH_PARTS] if type(found) is list and len(found) >= _BATCH_PARTS else _NO_BATCH
    number, _, _, queue, name, _, due_ms, pushed_ms, expires_ms, _, key_spec, packed, _, body = found
    if not (
        type(number) is type(due_ms) is type(pushed_ms) is type(expires_ms) is int
        and type(body) in _BODIES
        and type(name) is type(queue) is type(packed) is bytes
    ):  # a `match` takes three times as long
        raise CodecError("its job batch can't be read")
    try:
        named, queue_name, options = _shared(name, queue, packed)
        job_id = (run[ID_AT:] if position is None else run[ID_AT:-1] + run[14:18]).decode()
    except UnicodeDecodeError as problem:
        raise CodecError("its id, name or queue is not UTF-8", cause=problem) from problem
    life, error, apart = more or (False, b"", b"")
    if position is not None:
        body = b""
    elif isinstance(body, int):
        if not isinstance(apart, bytes) or len(apart) != body:
            raise CodecError("its arguments are missing, or cut")
        body = apart
    attempt, losses, doubts, step, first_run, position = 1, 0, 0, _HANDLE, True, position or 0
    if isinstance(life, bytes):
        attempt, losses, doubts, step, due_ms, first_run, can_expire = _life(life)
        expires_ms = expires_ms if can_expire else 0
    attempts_max, timeout_s, backoff, has_hook, once, result_ttl_ms, _, sealed_name = options
    return _make(
        TakenJob,
        (
            number * ASSIGNMENT_SPAN + position,
            job_id,
            _make(Token, (epoch, assignment * ASSIGNMENT_SPAN + position)),
            named,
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
            once,
            result_ttl_ms > 0,
            due_ms,
            sealed_name or named,
            type(key_spec) is bytes,
            first_run,
            b"",
            expires_ms,
            None,
        ),
    )


def taken_parts(run: bytes, first: int, slices: Any) -> list[tuple[bytes, tuple[bytes, ...] | None]]:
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
    return [(part_of(run, start, stop), bodies) for start, stop, bodies in parts]


def taken_range(
    run: bytes, epoch: int, assignment: int, batch: bytes, more: Any, bodies: tuple[bytes, ...] | None
) -> AssignedRange:
    """Decode one part from `taken_parts`.

    Raises:
        CodecError: The data is malformed.
    """
    job = taken_job(run, epoch, assignment, batch, more, int(run[14:18], 16))
    if bodies is None:
        raise CodecError("its arguments are missing, or cut")
    if split_id(job.id) is None:
        raise CodecError("its job batch has an invalid id")
    return AssignedRange(job._replace(body=bodies[0]), bodies)


@lru_cache(maxsize=64)  # jobs that became ready together have equal rows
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
                bytes() as run,
                int() as epoch,
                int() as assignment,
                bytes() as batch,
                False | [False, b"", bytes()] as more,
            ]:
                return taken_job(run, epoch, assignment, batch, more)
            case _:
                return None
    except CodecError:
        return None


@transient_cache
def _shared(name: bytes, queue: bytes, packed: bytes) -> tuple[str, str, BatchOptions]:
    """Decode the fields that many batches share. Few distinct values occur."""
    options = unpack_options(packed)
    if options is None:
        raise CodecError("its job batch or its options can't be read")
    return name.decode(), queue.decode(), options


def id_in(run: bytes) -> str:
    """Return the displayed id of a range's first job."""
    return shown_text(run[ID_AT:-1] + run[14:18] if span_of(run) else run[ID_AT:])


def job_record(found: Sequence[Any]) -> JobRecord:
    """Decode a record from records.lua, keeping the readable parts if another program overwrote some.

    Raises:
        StoreError: The job's batch is malformed.
    """
    job_id = shown_text(found[0])
    try:
        _, batch, apart, numbers, wait_list, node, error, result, history, progress = found
        number, _, _, queue, name, priority, _, pushed_ms, _, unique, key_spec, packed, _, body, *_ = _unpack(batch)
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
        options, named = unpack_options(packed) or BatchOptions(), shown_text(name)
        token = token_of(epoch, assignment, offset) if epoch else None
        runs = read_history(history)
        return JobRecord(
            id=job_id,
            name=named,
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
            body=body if isinstance(body, bytes) else apart,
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
            stored_name=options.sealed_name or named,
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
    """Decode a history. A malformed one is empty, so that the rest of the job stays visible."""
    if not data or len(data) > HISTORY_MAX_BYTES:
        return ()
    try:
        return tuple(map(_run, _unpack(data)[-HISTORY_MAX:]))
    except (ValueError, TypeError, AttributeError, LookupError, OverflowError, CodecError):
        return ()


def _run(found: Any) -> RunRecord:
    epoch, seq, node, assigned_ms, taken_ms, started_ms, ended_ms, end, error, *more = found
    offset, due_ms = [*more, 0, 0][:2]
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
    )


def _unpack(data: bytes) -> Any:
    """Decode msgpack from a script. Its strings are bytes."""
    try:
        return unpackb(data, raw=True, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException, msgpack.StackError) as problem:
        raise CodecError(f"it was not encoded by a callboard script: {problem}", cause=problem) from problem


class FetchPart(Part):
    """The decoder for the replies of `take` and `assign`."""

    def _read_taken(self, session: SessionId, found: Sequence[Any], beside: Sequence[object]) -> TakenJobs:
        ranges: list[AssignedRange] = []
        damaged: list[tuple[bytes, int, int, str]] = []
        parts = iter(found)
        for run, epoch, assignment, batch, more in zip(parts, parts, parts, parts, parts, strict=True):
            span = span_of(run) if more and isinstance(more[2], list) else None
            if span is None:
                if beside and more and type(more[2]) is int and 0 < more[2] <= len(beside):
                    more[2] = beside[more[2] - 1]
                try:
                    job = taken_job(run, epoch, assignment, batch, more)
                    ranges.append(tuple.__new__(AssignedRange, (job, (job.body,))))
                except CodecError as error:
                    damaged.append((run, epoch, assignment, error.message))
                continue
            for part, bodies in taken_parts(run, span[0], more[2]):
                try:
                    ranges.append(taken_range(part, epoch, assignment, batch, more, bodies))
                except CodecError as error:
                    damaged += [(one, epoch, assignment, error.message) for one in singles_of(part)]
        if damaged:
            self._fail(session, damaged)
        ranges.sort(key=attrgetter("job.token"))
        return TakenJobs(ranges)

    def _fail(self, session: SessionId, damaged: Sequence[tuple[bytes, int, int, str]]) -> None:
        """Fail damaged jobs, each given as a range of one, its epoch, its assignment and the reason."""
        runs, epochs, assignments, reasons = zip(*damaged, strict=True)
        _LOG.warning(
            "%d jobs of session %d in job store %s can't be read, and have failed permanently: %r",
            len(runs),
            session,
            self._client.address.shown,
            [id_in(run)[:100] for run in runs[:10]],
        )
        more = {
            position: [0, encode_error(ErrorRecord("DamagedRow", f"it is damaged in the store: {why}")), "", "", ""]
            for position, why in enumerate(reasons, 1)
        }
        kinds = [int(OutcomeKind.FAILED)] * len(runs)
        self._call("finish", session, runs, epochs, list(map(str, assignments)), kinds, more, ())
