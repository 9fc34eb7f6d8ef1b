"""What is believed of the jobs that scripts answer with."""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

import msgpack

from callboard.core.errors import CodecError, StoreError
from callboard.core.lifecycle import attempt_number
from callboard.core.notes.runs import progress_in
from callboard.core.records import JobRecord, JobState, RunRecord, Step, TakenJob, Token
from callboard.core.storing.hands import HAND_PLACES, token_of
from callboard.core.storing.history import HISTORY_MAX, HISTORY_MAX_BYTES
from callboard.core.storing.options import PackOptions, unpack_options

from .values import shown_text

if TYPE_CHECKING:
    from collections.abc import Sequence

_ID_AT: Final = 22
"""Where the id begins in a run's name."""
_TEXT_MAX: Final = 255


def taken_job(run: bytes, epoch: int, hand: int, pack: bytes, more: Any) -> TakenJob:
    """What a node gets of what handing.lua shows: the hot path.

    Raises:
        CodecError: Raised when the bytes are none of ours.
    """
    match _unpack(pack):
        case [int() as ref, _, _, bytes() as queue, bytes() as name, _, int() as due_ms, int() as pushed_ms, _, _, _,
              bytes() as packed, _, bytes() | int() as body, *_]:
            options = unpack_options(packed)
        case _:
            raise CodecError("its pack can't be read")
    if options is None:
        raise CodecError("its pack or its options can't be read")
    life, error, apart = more or (False, b"", b"")
    if isinstance(body, int):
        if len(apart) != body:
            raise CodecError("its arguments are missing, or cut")
        body = apart
    attempt, losses, doubts, step = 1, 0, 0, Step.HANDLE
    if isinstance(life, bytes):
        attempt, losses, doubts, step, due_ms = _life(life)
    try:
        job_id, named, queue_name = run[_ID_AT:].decode(), _name(name), _name(queue)
    except UnicodeDecodeError as problem:
        raise CodecError("its id, name or queue is not UTF-8", cause=problem) from problem
    return TakenJob(
        ref, job_id, Token(epoch, hand * HAND_PLACES), named, queue_name, body, attempt, losses, step,
        options.max_attempts, options.timeout_s, options.backoff, error or None, options.has_failed_hook, pushed_ms,
        doubts, options.at_most_once, options.result_ttl_ms > 0, due_ms, options.sealed_name or named)


def _life(data: bytes) -> tuple[int, int, int, Step, int]:
    """Which attempt it is, losses, doubts, the step, and when it was due."""
    match _unpack(data):
        case [int() as attempts, int() as losses, int() as doubts, 0 | 1 as step, int(), int() as due_ms, *_]:
            return attempt_number(attempts, Step(step)), losses, doubts, Step(step), due_ms
        case _:
            raise CodecError("what became of its earlier runs can't be read")


def given_job(said: bytes) -> TakenJob | None:
    """The job that a push gave, as standing.lua tells it; None: there is none, or `take` will see to it."""
    try:
        match _unpack(said) if said else None:
            case [bytes() as run, int() as epoch, int() as hand, bytes() as pack,
                  False | [False, b"", bytes()] as more]:
                return taken_job(run, epoch, hand, pack, more)
            case _:
                return None
    except CodecError:
        return None


@lru_cache(maxsize=4096)
def _name(data: bytes) -> str:
    """Of a queue or a job; few occur."""
    return data.decode()


def id_in(run: bytes) -> str:
    """The id in a run's name, as it is shown."""
    return shown_text(run[_ID_AT:])


def job_record(found: Sequence[Any]) -> JobRecord:
    """What an operator sees, as records.lua tells it; of a job that another program wrote over, what can be read.

    Raises:
        StoreError: Raised when the bytes of its pack are none of ours.
    """
    job_id = shown_text(found[0])
    try:
        _, pack, apart, numbers, line, node, error, result, history, progress = found
        ref, _, _, queue, name, priority, _, pushed_ms, _, unique, _, packed, _, body, *_ = _unpack(pack)
        (state, attempts, losses, doubts, due_ms, expires_ms, finished_ms, kept_ms, epoch, hand, place_in_hand,
         assigned_ms, taken_ms, started_ms, place) = map(int, numbers)
        options, named = unpack_options(packed) or PackOptions(), shown_text(name)
        token = token_of(epoch, hand, place_in_hand) if epoch else None
        return JobRecord(
            id=job_id, name=named, queue=shown_text(queue), state=JobState(state), priority=int(priority),
            attempts=attempts, losses=losses, max_attempts=options.max_attempts, pushed_ms=int(pushed_ms),
            due_ms=due_ms, finished_ms=finished_ms or None, token=token, node=shown_text(node) or None,
            body=body if isinstance(body, bytes) else apart, error=error or None, unique=shown_text(unique) or None,
            doubts=doubts, at_most_once=options.at_most_once, expires_ms=expires_ms or None,
            assigned_ms=assigned_ms or None, taken_ms=taken_ms or None, started_ms=started_ms or None,
            result=result or None, result_until_ms=kept_ms or None,
            progress=progress_in(progress[0], int(progress[1]), token) if progress else None,
            history=_history(history), ref=int(ref), stored_name=options.sealed_name or named, line=shown_text(line),
            place=place)
    except (ValueError, TypeError, AttributeError, OverflowError, CodecError) as problem:
        raise StoreError(f"the pack of job {job_id[:_TEXT_MAX]!r} in the job store can't be read: another program has "
                         "written it", job=job_id, cause=problem) from problem


def _history(data: bytes) -> tuple[RunRecord, ...]:
    """Empty where it is none of ours: that hides nothing else."""
    if not data or len(data) > HISTORY_MAX_BYTES:
        return ()
    try:
        return tuple(map(_run, _unpack(data)[-HISTORY_MAX:]))
    except (ValueError, TypeError, AttributeError, LookupError, OverflowError, CodecError):
        return ()


def _run(found: Any) -> RunRecord:
    epoch, seq, node, assigned_ms, taken_ms, started_ms, ended_ms, end, error, *more = found
    return RunRecord(Token(int(epoch), int(seq) + sum(map(int, more[:1]))), node.decode()[:_TEXT_MAX], int(assigned_ms),
                     int(taken_ms), int(started_ms) or None, int(ended_ms), end.decode()[:_TEXT_MAX], error or None)


def _unpack(data: bytes) -> Any:
    """What a script has packed: its strings are bytes."""
    try:
        return msgpack.unpackb(data, raw=True, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException, msgpack.StackError) as problem:
        raise CodecError(f"it was not packed by a script of ours: {problem}", cause=problem) from problem
