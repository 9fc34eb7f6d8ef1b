"""Copying an old SQL store's jobs into the current tables. `jobs.py` converts each job."""

from __future__ import annotations

import struct
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from callboard.core.lifecycle import stops
from callboard.core.records import Backoff, JobState, ProgressView, Step, Token, UniqueUntil
from callboard.core.storage.batches import BatchOptions
from callboard.core.storage.change_feed import LIMITED

from .entries import JOBS
from .jobs import (
    HOLDER_STATES,
    PROGRESS_MAX,
    WHY_ENDED,
    LastRun,
    Life,
    OldJob,
    OldKeySpec,
    Scene,
    asked_ms,
    counts_of,
    mended,
    with_sound_texts,
)
from .sql_batches import COUNTED, add_counts, counts_table, insert, quoted, table, write_batches
from .sql_parts import Rows

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.kv.values import Put

    from .jobs import Carried
    from .ledger import Ledger
    from .links import Link

_REMEMBERED_SINCE: Final = 7
_LIMITED_SINCE: Final = 9
_LIMITED: Final = 4
"""A bit of the old `awaited`."""
_BACKOFF: Final = struct.Struct("<4d")
_READ: Final = (
    "id",
    "state",
    "queue",
    "name",
    "priority",
    "rank",
    "due_ms",
    "pushed_ms",
    "finished_ms",
    "expires_ms",
    "unique_key",
    "body",
    "session",
    "cancel",
    "result",
    "result_until_ms",
    "awaited",
    "max_attempts",
    "timeout_s",
    "backoff",
    "has_failed_hook",
    "once",
    "result_ttl_ms",
    "unique_until",
    "attempts",
    "losses",
    "doubts",
    "step",
    "error",
    "history",
    "epoch",
    "seq",
    "node",
    "assigned_ms",
    "taken_ms",
    "started_ms",
    "progress_fraction",
    "progress_message",
    "progress_ms",
)


class SqlJobs:
    """The migration's part for jobs. Each method runs in a batch's transaction."""

    def __init__(self, link: Link, write_entries: Callable[[Sequence[Put]], None]) -> None:
        self._link = link
        self._write_entries = write_entries

    def copy(self, ledger: Ledger) -> Ledger:
        """Copy the next jobs, and return the updated ledger."""
        link = self._link
        if not ledger.cursor:
            link.ask(f"SELECT count(*) FROM {counts_table(link)}{link.locking_suffix}")  # noqa: S608 - constants only
            zeros = ", ".join(f"{quoted(link, name)} = 0" for name in COUNTED)
            link.ask(f"UPDATE {counts_table(link)} SET {zeros}")  # noqa: S608 - as above
        scene = self._scene()
        jobs, ledger = ledger.carry(JOBS, _rows(ledger.source).read(link, ledger.cursor), scene)
        self._write(jobs)
        add_counts(link, counts_of(jobs))
        if JOBS in ledger.done:
            self._close(scene.now_ms)
        return ledger

    def _scene(self) -> Scene:
        ask = self._link.ask
        slots: dict[int, list[int]] = {}
        for session, count in ask("SELECT session, slots FROM callboard_pools"):
            slots.setdefault(session, []).append(count)
        agings = ask("SELECT queue, aging_ms FROM callboard_queues WHERE aging_ms IS NOT NULL")
        return Scene(
            self._link.now_ms(),
            {queue: aging_ms / 1000 for queue, aging_ms in agings},
            {session for session, counts in slots.items() if stops(counts)},
            self._asked_ms,
        )

    @cached_property
    def _asked_ms(self) -> Mapping[str, int]:
        """The admission requests in the change feed, which are fixed until the last job is copied."""
        return asked_ms(
            self._link.ask(
                "SELECT id, state, data FROM callboard_news WHERE state = ? AND id <> ? ORDER BY n",
                int(JobState.WAITING),
                LIMITED,
            )
        )

    def _write(self, jobs: Sequence[Carried]) -> None:
        write_batches(self._link, [job.stored(job.life.history or b"") for job in jobs])
        insert(
            self._link, table("news", "id", "state"), [(job.batch.id, int(job.state)) for job in jobs if job.in_feed]
        )
        if puts := [put for job in jobs for put in job.entries]:
            self._write_entries(puts)
        if freed := [(job.batch.unique, job.batch.id) for job in jobs if job.frees_key]:
            self._link.many("DELETE FROM callboard_keys WHERE unique_key = ? AND id = ?", freed)

    def _close(self, now_ms: int) -> None:
        """End the old sessions and dispatch rules, and drop obsolete change feed entries and unique keys."""
        ask = self._link.ask
        ask("UPDATE callboard_sessions SET ended_ms = ?, ended_reason = ? WHERE ended_ms IS NULL", now_ms, WHY_ENDED)
        ask("DELETE FROM callboard_pools")
        ask("DELETE FROM callboard_held")
        if self._link.dialect == "sqlite":
            ask("UPDATE callboard_store SET waiting = 0")
        else:
            ask("UPDATE callboard_bell SET waiting = 0")
            ask("UPDATE callboard_queues SET standing = NULL")
        ask(
            "DELETE FROM callboard_news WHERE substr(id, 1, 1) = ? AND (id = ? OR state NOT IN (?, ?))",
            LIMITED,
            LIMITED,
            *map(int, HOLDER_STATES),
        )
        # A job whose id or key was damaged could never free its key.
        ask(
            "DELETE FROM callboard_keys WHERE until_ms IS NULL AND NOT EXISTS ("
            "SELECT 1 FROM callboard_packs p JOIN callboard_waits w ON w.pack = p.pack "
            "WHERE p.id = callboard_keys.id AND p.unique_key = callboard_keys.unique_key)"
        )


def _rows(source: int) -> Rows[OldJob]:
    remembered = ["j.remembered"] if source >= _REMEMBERED_SINCE else []
    key_spec = ["g.line", "g.place", "g.about"] if source >= _LIMITED_SINCE else []
    return Rows(
        "jobs j LEFT JOIN callboard_gated g ON g.id = j.id" if key_spec else "jobs j",
        ("j.n",),
        (*(f"j.{column}" for column in _READ), *(remembered or ["NULL"]), *key_spec),
        ("j.body", "j.result", "j.error", "j.history", *remembered),
        _old_job,
    )


def job_tables(source: int) -> list[str]:
    """Return the old tables that this part reads."""
    return ["jobs", "gated"] if source >= _LIMITED_SINCE else ["jobs"]


def _old_job(*row: Any) -> OldJob:
    (
        ref,
        job_id,
        state,
        queue,
        name,
        priority,
        rank,
        due_ms,
        pushed_ms,
        finished_ms,
        expires_ms,
        unique,
        body,
        session,
        cancel,
        result,
        result_until_ms,
        awaited,
        max_attempts,
        timeout_s,
        backoff,
        hook,
        once,
        result_ttl_ms,
        until,
        attempts,
        losses,
        doubts,
        step,
        error,
        history,
        epoch,
        seq,
        node,
        assigned_ms,
        taken_ms,
        started_ms,
        fraction,
        message,
        progress_ms,
        remembered,
        *key_spec,
    ) = row
    sound = 0 <= until < len(UniqueUntil)
    options = BatchOptions(
        max_attempts,
        timeout_s,
        None if backoff is None else Backoff(*_BACKOFF.unpack(backoff)),
        bool(hook),
        bool(once),
        result_ttl_ms,
        UniqueUntil(until) if sound else UniqueUntil.DONE,
    )
    run = (
        None
        if epoch is None or seq is None
        else LastRun(Token(epoch, seq), mended(node or ""), assigned_ms, taken_ms, started_ms)
    )
    progress = (
        None if progress_ms is None else ProgressView(fraction, mended(message or "")[:PROGRESS_MAX], progress_ms)
    )
    return with_sound_texts(
        OldJob(
            ref,
            job_id,
            JobState(state),
            queue,
            name,
            priority,
            rank,
            due_ms,
            pushed_ms,
            finished_ms,
            expires_ms,
            unique,
            options,
            body,
            Life(attempts, losses, doubts, Step(step), error, history, run),
            session,
            bool(cancel),
            result,
            result_until_ms,
            progress,
            remembered,
            bool(awaited & _LIMITED),
            OldKeySpec(*key_spec) if key_spec and key_spec[0] is not None else None,
            "" if sound else "its options can't be read",
        )
    )
