"""The leader's reads of admitted jobs: their entries in the store, and their states. Store errors propagate."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.lifecycle import LIVE
from callboard.core.limits.stored_admission import holders_now, read_holders
from callboard.core.records import JobState, LimitedRow
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.job_states import in_parts, states_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from callboard.core.limits.admission import Admission
    from callboard.core.ports import JobStore
    from callboard.core.records import JobChange


def read_changed_holders(
    store: JobStore, admission: Admission | None, feed: Sequence[JobChange], read_ms: int | None
) -> tuple[dict[str, LimitedRow], int]:
    """Return the rows of changed admitted jobs and of all prefetched jobs, and the time. Most ends need no read."""
    known = dict[str, LimitedRow]()
    ids = list[str]()
    for one in feed:
        if (
            admission is not None
            and one.state not in LIVE
            and (row := admission.admitted.plain.get(one.job_id.removeprefix(LIMITED)))
        ):
            known[row.id] = row
        elif one.job_id != LIMITED:
            ids.append(one.job_id)
    # Read after the changes: a node reports a handover before the end that freed the key.
    if admission is not None:
        ids += admission.prefetch.ids
    rows, now_ms = _rows(store, ids) if ids or read_ms is None else ({}, read_ms)
    return known | rows, now_ms


def record_handovers(store: JobStore, admission: Admission, rows: dict[str, LimitedRow]) -> None:
    """Record which prefetched jobs have taken over their keys. `rows` gains those that only a reloaded state has."""
    if unread := [job_id for job_id in admission.prefetch.ids if job_id not in rows]:
        rows |= _rows(store, unread)[0]
    admission.prefetch.taken_over(rows.values())


def without_reused_ids(
    store: JobStore, feed: Sequence[JobChange], rows: Mapping[str, LimitedRow]
) -> Sequence[JobChange]:
    """Filter out the changes of purged jobs whose ids now belong to admitted jobs."""
    purged = [
        job_id
        for one in feed
        if one.state is JobState.FORGOTTEN and (job_id := one.job_id.removeprefix(LIMITED)) in rows
    ]
    if not purged:
        return feed
    reused = {
        LIMITED + job_id
        for job_id, state in states_of(store, purged).items()
        if state in LIVE and state is not JobState.WAITING
    }
    return [one for one in feed if one.state is not JobState.FORGOTTEN or one.job_id not in reused]


def holders_with_states(store: JobStore, job_ids: Iterable[str]) -> Iterator[tuple[LimitedRow, JobState]]:
    """Yield the key holders among these jobs, each with its state."""
    for part in in_parts(sorted(job_ids)):
        states = store.job_states(part)
        yield from ((row, states.get(row.id, JobState.FORGOTTEN)) for row in read_holders(store, part))


def _rows(store: JobStore, ids: Iterable[str]) -> tuple[dict[str, LimitedRow], int]:
    """Return the key holders among these change feed ids, and the store's time."""
    names = list(dict.fromkeys(job_id.removeprefix(LIMITED) for job_id in ids if job_id != LIMITED))
    if not names:
        return {}, store.store_now_ms()
    parts = [holders_now(store, part) for part in in_parts(names)]
    return {row.id: row for rows, _ in parts for row in rows}, parts[-1][1]
