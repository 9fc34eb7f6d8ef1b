"""A node's operations on the entries of admitted jobs, before and after they start. See `core/limits/permits.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.kv.values import ABSENT, Change, Expect
from callboard.core.limits.handover import chains_of
from callboard.core.limits.permits import ASKS, FREE, GAVE, PENDING, PREFETCHED, USED, Start, start_of, without_permit
from callboard.core.limits.prefetch import key_to_hand_over
from callboard.core.limits.stored_admission import HOLDS, STARTED, holds_of, put_flags
from callboard.core.limits.wait_lists import spec_of
from callboard.core.storage.change_feed import LIMITED

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.limits.handover import Handover
    from callboard.core.records import Held, TakenJob, Token


class StartPermit(NamedTuple):
    """The decision on which jobs may start, with the fields of `core.messages.StartsAnswered`."""

    free: list[Token]
    counted: list[tuple[Token, int]]
    refused: list[Token]
    holders: list[tuple[Token, str]]
    prefetched: list[tuple[Token, str]]
    serial: list[tuple[Token, str, str]]


def take_permits(store: KvStore, jobs: Sequence[TakenJob], overdue: Container[Token] = ()) -> StartPermit:
    """Acquire start permits for up to 1,000 jobs. Only one of two executions gets a job's permit.

    It takes one read, and one write if any job is rate-limited. Jobs in `overdue` are refused if they are still
    prefetched without their key.
    """
    entries = holds_of(store, [job.id for job in jobs])
    permits = StartPermit([], [], [], [], [], [])
    asked: list[tuple[Token, Start, Change]] = []
    for job in jobs:
        entry = entries.get(job.id)
        start = Start.NOW if entry is None else start_of(entry.position, once=job.at_most_once)
        key = None if entry is None else key_to_hand_over(entry.data)
        spec = spec_of(b"" if entry is None else entry.data)
        if start is Start.FOLLOW and spec.follows and job.token not in overdue:
            permits.serial.append((job.token, spec.serial, spec.follows))
        elif start is Start.FOLLOW and key is not None and job.token not in overdue:
            permits.prefetched.append((job.token, key))
        elif entry is not None and start is not Start.NOW:
            flags = put_flags(job.id, entry.position | (USED if start is Start.TAKE else ASKS))
            change = Change([flags], [Expect(HOLDS, job.id, entry.version)], run=(job.id, job.token))
            asked.append((job.token, start, change))
        elif entry is not None and entry.position & PENDING:
            permits.counted.append((job.token, ABSENT))
        else:
            permits.free.append(job.token)
            permits.holders.extend([] if key is None else [(job.token, key)])
            permits.serial.extend([(job.token, spec.serial, "")] if spec.serial else [])
    if asked:
        written = store.apply_changes([change for _, _, change in asked])
        for (token, start, _), done in zip(asked, written.done, strict=True):
            if done and start is Start.TAKE:
                permits.counted.append((token, written.version))
            else:
                permits.refused.append(token)
    return permits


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
        left, refused = [chain for chain, _ in failed], [change for _, change in failed]


def _handover(chain: Sequence[Held], entries: Mapping[str, KvEntry]) -> Change:
    """Return the change for one chain. A job whose key was stopped meanwhile still runs, but can't start again."""
    flags = {run.id: without_permit(entries[run.id].position) | GAVE for run in chain[:-1] if run.id in entries}
    if (taker := entries.get(chain[-1].id)) is not None:
        flags[taker.id] = FREE if taker.position == PREFETCHED else taker.position & ~ASKS
    return Change(
        [put_flags(*one) for one in flags.items()],
        [Expect(HOLDS, job_id, entries[job_id].version) for job_id in flags],
        run=(chain[0].id, chain[0].token),
    )


def return_permit(store: KvStore, job_id: str, version: int) -> None:
    """Release the permit of an execution that never started, unless the entry has been written since."""
    store.apply_changes([Change([put_flags(job_id, PENDING)], [Expect(HOLDS, job_id, version)])])


def report_started(store: KvStore, runs: Sequence[Held], ago_s: float = 0.0) -> None:
    """Report through the change feed that runs started at least `ago_s` before this call.

    Ended executions are skipped, as their jobs may have new permits.
    """
    started_by = str(store.read_entries([]).now_ms - int(ago_s * 1000)).encode()
    store.apply_changes(
        [Change(feed_items=[(LIMITED + run.id, STARTED, started_by)], run=(run.id, run.token)) for run in runs]
    )
