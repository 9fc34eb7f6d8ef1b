"""A node's operations on the entries of admitted jobs, before and after they start. See `core/storage/permits.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.kv.values import ABSENT, ByIds, Change, Expect
from callboard.core.limits.handover import PATIENCE_S, chains_of
from callboard.core.limits.stored_admission import HOLDS, STARTED, holds_of, put_flags, put_holds
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.key_lists import spec_of
from callboard.core.storage.key_spec import pack_key_spec
from callboard.core.storage.permits import (
    ASKS,
    FREE,
    GAVE,
    PENDING,
    UNTOUCHED,
    USED,
    Start,
    start_of,
    taken_over,
    without_permit,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry, Put
    from callboard.core.limits.handover import Handover
    from callboard.core.records import Held, TakenJob, Token


class StartPermit(NamedTuple):
    """The decision on which jobs may start, with the fields of `core.messages.StartsAnswered`."""

    free: list[Token]
    counted: list[tuple[Token, int]]
    refused: list[Token]
    holders: list[tuple[Token, bytes]]
    prefetched: list[tuple[Token, bytes, bool]]
    serial: list[tuple[Token, str, str]]
    not_before_s: list[tuple[Token, float]]


def take_permits(
    store: KvStore, jobs: Sequence[TakenJob], overdue: Container[Token] = (), clock: Callable[[], float] = lambda: 0.0
) -> StartPermit:
    """Acquire start permits for up to 1,000 jobs. Only one of two executions gets a job's permit.

    It takes one read, and one write if any job is rate-limited. Jobs in `overdue` are refused if they are still
    prefetched without their key. Times are those of `clock`.
    """
    permits = StartPermit([], [], [], [], [], [], [])
    if conflicts := _try_permits(store, jobs, overdue, clock, permits):  # the leader may just have given one its key
        permits.refused.extend(job.token for job in _try_permits(store, conflicts, overdue, clock, permits))
    return permits


def _try_permits(
    store: KvStore,
    jobs: Sequence[TakenJob],
    overdue: Container[Token],
    clock: Callable[[], float],
    permits: StartPermit,
) -> list[TakenJob]:
    """Add the decisions to `permits`, and return the jobs whose writes the store has refused."""
    if not jobs:
        return []
    found = store.read_entries([ByIds(HOLDS, [job.id for job in jobs])])
    entries = {entry.id: entry for entry in found.entries[0]}
    read_s = clock()
    asked: list[tuple[TakenJob, Start, Change]] = []
    for job in jobs:
        if (entry := entries.get(job.id)) is None:
            permits.free.append(job.token)
            continue
        if entry.position == FREE:  # the usual case
            _record_free(permits, job.token, entry)
            continue
        if (wait_s := (spec_of(entry.data).not_before_ms - found.now_ms) / 1000) > 0:
            permits.not_before_s.append((job.token, read_s + wait_s))
        start, put = _decide(job, entry, wait_s, is_overdue=job.token in overdue)
        if put is None:
            _record(permits, job.token, start, entry, ABSENT)
        else:
            asked.append((job, start, Change([put], [Expect(HOLDS, job.id, entry.version)], run=(job.id, job.token))))
    conflicts: list[TakenJob] = []
    if asked:
        written = store.apply_changes([change for _, _, change in asked])
        for (job, start, _), done in zip(asked, written.done, strict=True):
            if done:
                _record(permits, job.token, start, entries[job.id], written.version)
            else:
                conflicts.append(job)
    return conflicts


def _decide(job: TakenJob, entry: KvEntry, wait_s: float, *, is_overdue: bool) -> tuple[Start, Put | None]:
    """Return the action for a job, and the write that must succeed first."""
    spec = spec_of(entry.data)
    flags = entry.position
    start = start_of(flags, once=job.at_most_once)
    is_stranded = start is Start.FOLLOW and (is_overdue or not (spec.keys or spec.follows))
    has_other_owner = spec.permit_owner and spec.permit_owner != _owner(job.token)
    has_clock_gone_back = wait_s > PATIENCE_S
    if start is Start.ASK or is_stranded or has_other_owner or has_clock_gone_back:
        return Start.ASK, put_flags(job.id, flags | ASKS)
    if start is Start.TAKE:
        return start, put_flags(job.id, flags | USED)
    if flags & PENDING and not job.at_most_once and not spec.permit_owner:
        # A prefetched job takes its permit on arrival. That is no flag, because the leader overwrites those.
        owned = pack_key_spec(spec._replace(permit_owner=_owner(job.token)))
        return start, put_holds(job.id, owned, flags & ~UNTOUCHED)
    return start, None


def _owner(token: Token) -> str:
    return f"{token.epoch}.{token.seq}"


def _record(permits: StartPermit, token: Token, start: Start, entry: KvEntry, version: int) -> None:
    spec = spec_of(entry.data)
    is_counted = bool(entry.position & PENDING)
    if start is Start.ASK:
        permits.refused.append(token)
    elif start is Start.FOLLOW and spec.follows:
        permits.serial.append((token, spec.serial, spec.follows))
    elif start is Start.FOLLOW:
        permits.prefetched.append((token, entry.data, is_counted))
    elif is_counted:
        permits.counted.append((token, version if start is Start.TAKE else ABSENT))
        permits.holders.append((token, entry.data))
    else:
        _record_free(permits, token, entry)


def _record_free(permits: StartPermit, token: Token, entry: KvEntry) -> None:
    spec = spec_of(entry.data)
    permits.free.append(token)
    if spec.keys:
        permits.holders.append((token, entry.data))
    if spec.serial:
        permits.serial.append((token, spec.serial, ""))


def hand_over(store: KvStore, handovers: Iterable[Handover]) -> None:
    """Record that prefetched jobs now hold their keys, and that their predecessors may not start again.

    It retries after concurrent writes. Nothing is recorded once the predecessors' session has ended.
    """
    left = chains_of(handovers)
    refused: list[Change] = []
    while left:
        entries = holds_of(store, [run.id for chain in left for run in chain])
        tries = [(chain, change) for chain in left if (change := _handover(chain, entries)) not in refused]
        done = store.apply_changes([change for _, change in tries]).done if tries else ()
        failed = [tried for tried, fine in zip(tries, done, strict=True) if not fine]
        left = [chain for chain, _ in failed]
        refused = [change for _, change in failed]


def _handover(chain: Sequence[Held], entries: Mapping[str, KvEntry]) -> Change:
    """Return the change for one chain."""
    flags = {run.id: without_permit(entries[run.id].position) | GAVE for run in chain[:-1] if run.id in entries}
    if (taker := entries.get(chain[-1].id)) is not None:
        flags[taker.id] = taken_over(taker.position)
    return Change(
        [put_flags(*one) for one in flags.items()],
        [Expect(HOLDS, job_id, entries[job_id].version) for job_id in flags],
        run=(chain[0].id, chain[0].token),
    )


def return_permit(store: KvStore, job_id: str, version: int) -> None:
    """Release the permit of an execution that never started, unless the entry has been written since."""
    store.apply_changes([Change([put_flags(job_id, PENDING)], [Expect(HOLDS, job_id, version)])])


def return_prefetched_permits(store: KvStore, runs: Sequence[Held]) -> None:
    """Release the permits of prefetched executions that will never start, so that they use none of their rates."""
    if not _try_return(store, runs):  # the leader may just have given one its key
        _try_return(store, runs)


def _try_return(store: KvStore, runs: Sequence[Held]) -> bool:
    entries = holds_of(store, [run.id for run in runs])
    changes: list[Change] = []
    for run in runs:
        entry = entries.get(run.id)
        if entry is not None and (spec := spec_of(entry.data)).permit_owner == _owner(run.token):
            put = put_holds(run.id, pack_key_spec(spec._replace(permit_owner="")), entry.position | UNTOUCHED)
            changes.append(Change([put], [Expect(HOLDS, run.id, entry.version)]))
    return not changes or all(store.apply_changes(changes).done)


def report_started(store: KvStore, ages_s: Mapping[Held, float]) -> None:
    """Report through the change feed that each run started at least so long before this call.

    Ended executions are skipped, as their jobs may have new permits.
    """
    now_ms = store.read_entries([]).now_ms
    changes: list[Change] = []
    for run, age_s in ages_s.items():
        started_by = str(now_ms - int(age_s * 1000)).encode()
        changes.append(Change(feed_items=[(LIMITED + run.id, STARTED, started_by)], run=(run.id, run.token)))
    store.apply_changes(changes)
