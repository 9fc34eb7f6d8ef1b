"""Warnings about a job whose code has lost a guarantee. With `strict=True` most of them fail the job instead."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from callboard.core.durable.history_format import CLEANUP, WARNING
from callboard.core.errors import CodecError
from callboard.core.execution.run_entries import load_history
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds, Put
from callboard.core.records import JobState
from callboard.core.storage.job_states import in_parts
from callboard.core.text.printable import storable

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.records import JobRecord, Token

WarningCode = Literal[
    "arguments_changed", "chat_turn_dropped", "child_not_resumed", "child_not_retried", "child_not_undone",
    "compensation_not_copied", "context_not_restored", "error_after_commit", "error_incomplete", "event_reused",
    "left_running", "messages_reordered", "provider_refused", "push_dropped", "result_lost", "state_changed_in_step",
    "step_abandoned", "step_not_retried", "step_options_ignored", "step_overran", "step_skipped", "step_still_running",
    "step_timeout_too_long", "stream_not_replayed", "stream_reordered", "timeout_ignored", "too_many_warnings",
    "turn_not_kept", "unreadable", "usage_refused", "write_outside_transaction",
]
"""Every warning that a job can get. `docs/warnings.md` explains each."""
WARNINGS_MAX: Final = 20
MESSAGE_MAX: Final = 1_000
_PREFIX: Final = "warned "


class JobWarning(NamedTuple):
    """A warning about a job.

    Attributes:
        code: Its kind, such as "arguments_changed".
        name: The step, event or function that it is about.
        message: The cause and the remedy.
    """

    code: str
    name: str
    message: str

    @property
    def key(self) -> str:
        """The name under which it is stored. A job has one warning for each."""
        return f"{WARNING}{self.code} {self.name}"


TOO_MANY: Final = JobWarning("too_many_warnings", "", f"the job has more than {WARNINGS_MAX} warnings, and further "
                                                      "ones are left out")


def pack_cleanup(token: Token, step: str) -> bytes:
    """Encode the step in a `finally` block that the sleep of this run has skipped."""
    return f"{token[0]}.{token[1]} {storable(step)}".encode()


def _skipped_cleanup(history: Mapping[str, bytes], job: JobRecord) -> list[JobWarning]:
    """Return the warning of a job that was cancelled or has expired in such a sleep."""
    if job.state is not JobState.CANCELLED or not job.history or not (data := history.get(CLEANUP)):
        return []
    step = data.decode(errors="replace").partition(" ")[2]
    if data != pack_cleanup(job.history[-1].token, step):
        return []
    return [JobWarning("step_skipped", step, (
        f"{step!r} has not run: the job was cancelled in a sleep, a wait or a step's backoff, and did not wake up for "
        "its `finally`; use job.compensate for cleanup that must happen"))]


def warnings_in(history: Mapping[str, bytes], job: JobRecord) -> tuple[JobWarning, ...]:
    """Return the warnings in a job's history, oldest first."""
    found = [(key.removeprefix(WARNING).partition(" "), data) for key, data in history.items()
             if key.startswith(WARNING)]
    stored = [JobWarning(code, name, data.decode(errors="replace")) for (code, _, name), data in found]
    return (*stored, *_skipped_cleanup(history, job))


# The flag on a job that has warnings. With it, a list of jobs reads only the histories that hold any.

def put_warned(job_id: str) -> Put:
    """Return the flag. It is pruned with its job."""
    return Put(DATA, _PREFIX + job_id, b"", job_id)


def read_warnings(store: KvStore, jobs: Sequence[JobRecord]) -> dict[str, tuple[JobWarning, ...]]:
    """Return the warnings of those of these jobs that have any."""
    by_id = {job.id: job for job in jobs}
    flags = [flag for part in in_parts(list(by_id))
             for flag in store.read_entries([ByIds(DATA, [_PREFIX + job_id for job_id in part])]).entries[0]]
    return {flag.list_name: _read(store, by_id[flag.list_name]) for flag in flags if flag.list_name in by_id}


def _read(store: KvStore, job: JobRecord) -> tuple[JobWarning, ...]:
    try:
        return warnings_in(load_history(store, job.id), job)
    except CodecError as error:
        return (JobWarning("unreadable", "", f"the job has warnings that can't be read: {error.message}"),)
