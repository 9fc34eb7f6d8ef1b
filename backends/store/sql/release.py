"""Job expiry, and ending a session. Its jobs are released in the same transaction, so none is stranded."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.lifecycle import Event, Holding, release_event, stops
from callboard.core.records import JobState, Released, Step
from callboard.core.storage.end_errors import node_lost, node_stopped, release_error

from .changes import Changes
from .expiries import EXPIRES
from .job_locks import held_by, if_free
from .job_row import STOP
from .range_cuts import Table

if TYPE_CHECKING:
    from callboard.core.records import SessionId

    from .tx import Call, Tx

_REF_DIGITS: Final = 18


def has_expired(tx: Tx) -> bool:
    """Return True if some waiting job has expired, according to `leader.next_expiry`."""
    (first_ms,) = tx.run("leader.next_expiry").fetchone()
    return first_ms is not None and first_ms <= tx.now_ms


def expire(tx: Tx, limit: int, *, only_ready: bool = False) -> int:
    """End up to `limit` expired waiting jobs and return their number."""
    entries = tx.run("kv.in_wait_list", EXPIRES, "", -(1 << 63), tx.now_ms, limit).fetchall()
    refs = {
        entry_id: int(entry_id) for entry_id, *_ in entries if entry_id.isdecimal() and len(entry_id) <= _REF_DIGITS
    }
    rows, busy = if_free(tx.array(list(set(refs.values()))), Table.WAITS).attempt(tx, set()) if refs else ([], [])
    due = {
        row.ref: row for row in rows if row.list_name is not None and row.till == row.at + 1 and row.expired(tx.now_ms)
    }
    left_out = {row.ref for row in busy}
    changes, expired = Changes(tx), 0
    for entry_id, version, *_ in sorted(entries, key=lambda entry: (entry[3], refs.get(entry[0], -1))):
        row = due.pop(refs.get(entry_id, -1), None)
        if row is None:  # the job has just moved, or the entry is invalid and would keep the leader awake
            tx.do("damaged.drop_expiry", entry_id, version)
        elif row.ref not in left_out and (row.state is JobState.READY or not only_ready):
            for one in row.each(limit - expired):
                changes.apply(one, Event.EXPIRE)
                expired += 1
    changes.flush()
    return expired


def release_reads(session: SessionId) -> tuple[Call, ...]:
    """Return the opening statements for `release`."""
    return ("node.lock_session", session), ("node.slots_of", session), *held_by(session).calls


def release(tx: Tx, session: SessionId, reason: str, why: str, counter: int | None = None) -> Released:
    """End a session and release its jobs. Started jobs count as losses, unless the node was shutting down.

    Does nothing if the session has already ended, or if `counter` is given and a heartbeat has changed it since.
    """
    found = tx.run("node.lock_session", session).fetchone()
    if found is None:
        return Released(0, 0)
    if counter is not None and found[0] != counter:
        return Released(0, 0, ended=False)
    tx.do("node.end_session", tx.now_ms, reason[:255], session)
    changes = Changes(tx)
    lost = doubted = 0
    quarantined: list[str] = []
    planned = stops([slots for (slots,) in tx.run("node.slots_of", session)])
    error = node_stopped(found[1]) if planned else node_lost(found[1], why)
    rows = [one for row in held_by(session).rows(tx) for one in row.each()]
    for row in rows:
        state, once = row.state, row.options.at_most_once
        job = Holding(
            state,
            Step(row.step),
            row.losses,
            started=row.started_ms is not None,
            careful=row.doubts > 0 or once,
            once=once,
            has_hook=row.options.has_failed_hook,
            cancel_asked=bool(row.flags & STOP),
            planned=planned,
        )
        event = release_event(job)
        lost += state is JobState.RUNNING and row.started_ms is not None and event is not Event.RELEASE
        doubted += event is Event.DOUBT
        if event is Event.QUARANTINE:
            quarantined.append(row.id)
        changes.apply(row, event, error=release_error(job, event, error))
    changes.flush()
    tx.topics.add(f"session-{session}")
    tx.do("node.drop_pools", session)
    tx.drop_held(session)
    return Released(len(rows) - lost - doubted, lost, tuple(quarantined), doubted=doubted)
