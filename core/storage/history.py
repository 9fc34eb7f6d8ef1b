"""The stored, size-limited history of a job's executions.

It omits the last execution of a completed job, which the job's own row describes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.lifecycle import Event
from callboard.core.records.jobs import Token
from callboard.core.records.operators import RunRecord

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import JobRecord

HISTORY_MAX: Final = 20
"""The number of executions retained for a job. The oldest are dropped first."""
HISTORY_MAX_BYTES: Final = 64 << 10
"""The maximum size of a history. The oldest executions are dropped first; a long traceback takes 16 KiB or more."""
RUN_MAX_BYTES: Final = 40 << 10
"""The maximum size of one execution's record. An error that would exceed it is omitted."""
INTERRUPTIONS: Final = (Event.RELEASE.value, Event.SET_ASIDE.value, Event.LOSE.value, Event.DOUBT.value)
"""The ends of an execution that are not the job's fault."""

_TEXT_MAX: Final = 255
_SLEEP: Final = Event.SLEEP.value.encode()


def encode_run(run: RunRecord) -> bytes:
    """Encode one execution. No element is nil, so that Lua's msgpack can read it."""
    error = run.error or b""
    fields = [
        *run.token,
        run.node[:_TEXT_MAX],
        run.assigned_ms,
        run.taken_ms,
        run.started_ms or 0,
        run.ended_ms,
        run.end[:_TEXT_MAX],
    ]
    dues_ms = [run.due_ms] if run.first_due_ms is None else [run.due_ms, run.first_due_ms]
    whole = encode([*fields, error, *dues_ms], max_bytes=HISTORY_MAX_BYTES * 4, what="history")
    return whole if len(whole) <= RUN_MAX_BYTES else encode([*fields, b"", *dues_ms], what="history")


def decode_run(data: bytes) -> RunRecord:
    """Decode one execution, ignoring fields that a newer version appended.

    Raises:
        CodecError: The data is malformed or too large.
    """
    match decode(data, max_bytes=RUN_MAX_BYTES):
        case [
            int(epoch),
            int(seq),
            str(node),
            int(assigned),
            int(taken),
            int(started),
            int(ended),
            str(end),
            bytes(error),
            *more,
        ]:
            due_ms = more[0] if more and type(more[0]) is int else 0
            return RunRecord(
                Token(epoch, seq),
                node[:_TEXT_MAX],
                assigned,
                taken,
                started or None,
                ended,
                end[:_TEXT_MAX],
                error or None,
                due_ms,
                more[1] if len(more) > 1 and type(more[1]) is int else None,
            )
        case _:
            raise CodecError("not a run of a job: it is an array of nine")


def add_run(history: bytes | None, run: RunRecord) -> bytes:
    """Append an execution to a history that is stored as one value. An unreadable history is discarded.

    If its node has returned the job unstarted, it is stored as a release without a start mark, which may have been
    written in advance. Such executions never displace the only one that may have run.
    """
    if run.end == Event.PUT_OFF.value or (run.end == Event.RELEASE.value and not run.error):
        run = run._replace(end=Event.RELEASE.value, started_ms=None, error=None)
    try:
        runs = _split(history)
    except CodecError:
        runs = []
    is_half_full = len(runs) * 2 >= HISTORY_MAX or (len(history or b"") + len(run.error or b"")) * 2 > HISTORY_MAX_BYTES
    if is_half_full and (earlier := runs_in(history)):
        run = run._replace(first_due_ms=_first_due_ms(earlier))
        if len(runs) == HISTORY_MAX and may_have_run(earlier[:1]) and not may_have_run([*earlier[1:], run]):
            del runs[1]
    return _join([*runs, encode_run(run)])


def encode_history(runs: Sequence[RunRecord]) -> bytes:
    """Encode a whole history, oldest execution first."""
    return _join([encode_run(run) for run in runs]) if runs else b""


def _join(runs: list[bytes]) -> bytes:
    runs = runs[-HISTORY_MAX:]
    while len(data := encode(runs, max_bytes=HISTORY_MAX_BYTES * 8, what="history")) > HISTORY_MAX_BYTES:
        del runs[0]
    return data


def decode_history(history: bytes | None) -> tuple[RunRecord, ...]:
    """Decode the executions, oldest first.

    Raises:
        CodecError: The data is malformed or too large.
    """
    return tuple(decode_run(data) for data in _split(history))


def runs_in(history: bytes | None) -> tuple[RunRecord, ...]:
    """Return the runs, oldest first; none if they can't be read, since the job goes on without them."""
    try:
        return decode_history(history)
    except CodecError:
        return ()


def first_due_ms(job: JobRecord) -> int:
    """Return the time at which a job's first run was due, or that of its push if its history does not tell."""
    return (_first_due_ms(job.history, job.attempts) if job.history or job.attempts else job.due_ms) or job.pushed_ms


def _first_due_ms(runs: Sequence[RunRecord], attempts: int = 0) -> int:
    """Return 0 if the first run may have been dropped before a later one took over its due time."""
    whole_ms = runs[0].due_ms if attempts <= len(runs) < HISTORY_MAX else 0
    return next((run.first_due_ms for run in runs if run.first_due_ms is not None), whole_ms)


def is_woken(history: bytes | None) -> bool:
    """Return whether the job's next run continues after a sleep. An interrupted run in between does not count."""
    if not history or _SLEEP not in history:  # spares plain jobs the decoding
        return False
    return [run.end for run in runs_in(history) if run.end not in INTERRUPTIONS][-1:] == [Event.SLEEP.value]


def has_slept(runs: Sequence[RunRecord]) -> bool:
    """Return whether the job has slept since its push, or since an operator last retried it."""
    ends = [run.end for run in runs if run.end in {Event.SLEEP.value, Event.OPERATOR_RETRY.value}]
    return ends[-1:] == [Event.SLEEP.value]


def may_have_run(runs: Sequence[RunRecord]) -> bool:
    """Return whether the job's code may have started. A short run has no start mark, so its end decides."""
    return any(
        run.end != Event.SET_ASIDE.value and (run.end != Event.RELEASE.value or run.started_ms or run.error)
        for run in runs
    )


def _split(history: bytes | None) -> list[bytes]:
    if not history:
        return []
    match decode(history, max_bytes=HISTORY_MAX_BYTES, array_max=HISTORY_MAX):
        case [*runs] if all(isinstance(run, bytes) for run in runs):
            return runs
        case _:
            raise CodecError("not the history of a job: it is an array of runs")


def changed_ms(job: JobRecord) -> int:
    """Return the time at which a job was pushed, ended, or was retried by an operator, whichever is the latest."""
    retries_ms = (run.ended_ms for run in job.history if run.end == Event.OPERATOR_RETRY.value)
    return max(job.pushed_ms, job.finished_ms or 0, *retries_ms)
