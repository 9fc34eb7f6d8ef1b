"""`Unique(replace=True)`: the newest job of a key cancels the others. `replacements.py` has the entries.

One transaction can't both push and cancel. So a push writes its job with a request, and then settles the key: one
transaction cancels all but the job that the store has numbered last. The leader settles what a pusher has left.
"""

from __future__ import annotations

from contextlib import nullcontext, suppress
from itertools import groupby
from typing import TYPE_CHECKING, Final

from callboard.core import tags
from callboard.core.durable.children import ancestors_of
from callboard.core.errors import Conflict, WriteOutcomeUnknown
from callboard.core.execution.run_entries import TOPIC, put_saga
from callboard.core.job import job_here
from callboard.core.kv.compare_and_set import TRIES_MAX, touch_guard
from callboard.core.kv.kinds import DATA, REPLACING, SCHEDULE_GUARD
from callboard.core.kv.store import scan
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, Move, Put
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import JobState, PushReceipt
from callboard.core.scheduling import replacements
from callboard.core.scheduling.replacements import NO_PUSHER, Pusher, Replacement, Request, put_replacement
from callboard.core.storage.ids import flow_of
from callboard.core.storage.push_errors import after_push, may_be_pushed
from callboard.core.storage.unique_keys import former_keys, is_same_job
from callboard.core.workflows.reused_ids import remove_earlier_jobs

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, JobRecord, NewJob

_PART: Final = 100
"""Jobs per store call. Each may have a megabyte."""
_LATEST: Final = "latest "


def push(store: JobStore, jobs: Sequence[NewJob]) -> PushReceipt:
    """Push jobs and workflows as `tags.push` does. If any of them replaces, they are written one by one."""
    if not any(job.replaces for job in jobs):
        return tags.push(store, jobs)
    receipts: list[PushReceipt] = []
    for _, group in groupby(jobs, lambda job: flow_of(job.id)):
        together = list(group)
        with after_push(job.id for job in jobs) if receipts else nullcontext():
            receipts.append(_push_one(store, together) if together[0].replaces else tags.push(store, together))
    return PushReceipt(
        tuple(job_id for one in receipts for job_id in one.ids), sum(one.new for one in receipts), notified=False
    )


def _push_one(store: JobStore, jobs: Sequence[NewJob]) -> PushReceipt:
    tags.index(store, jobs)
    ids = tuple(job.id for job in jobs)
    try:
        new = _write(store, jobs)
    except WriteOutcomeUnknown as error:
        raise may_be_pushed(error, ids) from error
    with after_push(ids):
        _settle(store, replacements.digest_of_key(jobs[0].unique or ""), None, ids[0])
    return PushReceipt(ids, new, notified=False)


def _write(store: JobStore, jobs: Sequence[NewJob]) -> int:
    """Write a job or workflow with its request, unless its id is known. Return the number of new jobs."""
    pusher = (
        NO_PUSHER
        if (caller := job_here()) is None
        else Pusher(flow_of([caller.job_id, *ancestors_of(store, caller.job_id)][-1]), caller.job_id, caller.token)
    )
    change = replacements.with_requests(Change([touch_guard(SCHEDULE_GUARD)], jobs=jobs, fresh=True), pusher)
    for may_be_reused in (len(jobs) > 1, False):
        with suppress(Conflict):
            store.apply_changes([change], durable=True)
            return len(jobs)
        if not may_be_reused or store.job(jobs[0].id) is not None:
            break
        remove_earlier_jobs(store, [job.id for job in jobs[1:]])
    return 0


def settle_all(store: JobStore, epoch: Epoch) -> bool:
    """Settle the keys of a page of requests. Return True if there were any, so that another call is due."""
    page = next(filter(None, scan(store, REPLACING, 10 * _PART)), ())
    for digest in dict.fromkeys(entry.list_name for entry in page):
        _settle(store, digest, epoch)
    return bool(page)


def _settle(store: JobStore, digest: str, epoch: Epoch | None, own_id: str = "") -> None:
    """Settle a key's requests, unless another caller has settled that of `own_id`. The leader does what is left."""
    for _ in range(TRIES_MAX):
        latest, requests = store.read_entries(
            [ByIds(DATA, [_LATEST + digest]), InList(REPLACING, digest, _PART)]
        ).entries
        ids, is_all = [entry.id for entry in requests], len(requests) < _PART
        if not ids or (is_all and own_id and own_id not in ids):
            return
        claims = map(replacements.request_in, requests)
        former = _latest_of(store, {key for one in claims for key in former_keys(one.key, one.aliases)})
        ids += [
            *(entry.list_name for entry in (*latest, *former)),
            *(replacements.request_in(one).pusher.job_id for one in requests),
        ]
        changes = decide(latest, requests, {job.id: job for job in store.records(sorted(set(ids) - {""}))}, former)
        if not changes or (store.apply_changes(changes, epoch, durable=True).done[0] and is_all):
            return


def _latest_of(store: JobStore, keys: Iterable[str]) -> Sequence[KvEntry]:
    ids = [_LATEST + replacements.digest_of_key(key) for key in sorted(keys)]
    return store.read_entries([ByIds(DATA, ids)]).entries[0] if ids else ()


def decide(
    latest: Sequence[KvEntry], entries: Sequence[KvEntry], jobs: Mapping[str, JobRecord], former: Sequence[KvEntry] = ()
) -> list[Change]:
    """Return the changes that leave a key to its newest job; none while it only waits for a run to end.

    Args:
        latest: The key's `latest` entry, if it has one.
        entries: Some of its requests, at least one.
        jobs: The jobs that those name, as far as they exist.
        former: The `latest` entries of the key's former forms. If one names the same kind of job, that is replaced too.
    """
    latest_id, requests = _LATEST + entries[0].list_name, list(map(replacements.request_in, entries))
    unchanged = [Expect(DATA, latest_id, latest[0].version if latest else ABSENT)]
    # A job that is younger than its request has only reused the id.
    ids = {entry.id for entry in entries if entry.id in jobs and jobs[entry.id].pushed_ms <= entry.position}
    ids |= jobs.keys() & {entry.list_name for entry in latest}
    drops = [Drop(REPLACING, entry.id) for entry in entries]
    aliases = [alias for one in requests for alias in one.aliases]
    for entry in former:
        if (old := jobs.get(entry.list_name)) and any(is_same_job(jobs[one].name, old.name, aliases) for one in ids):
            ids.add(old.id)
            drops.append(Drop(DATA, entry.id))
            unchanged.append(Expect(DATA, entry.id, entry.version))
    changes = [Change(drops, unchanged)]
    if not ids:
        return changes
    key, (*older, newest) = requests[0].key, sorted(ids, key=lambda job_id: jobs[job_id].ref)
    spared = {
        one.root: one
        for _, one, _ in requests
        if one.root in older
        and (run := jobs.get(one.job_id))
        and (run.state, run.token) == (JobState.RUNNING, one.token)
    }
    if all(entry.id in spared for entry in entries):
        return []
    changes.append(
        Change([Put(DATA, latest_id, b"", newest), put_replacement(newest, Replacement(key))], unchanged, owner=newest)
    )
    for job_id in older:
        was_cancelled = jobs[job_id].state is JobState.CANCELLED
        record = put_replacement(job_id, Replacement(key, "" if was_cancelled else newest))
        if job_id in spared:
            changes.append(
                Change(
                    [record, replacements.put_request(job_id, Request(key, spared[job_id]))], unchanged, owner=job_id
                )
            )
        else:
            changes.append(
                Change(
                    [record, put_saga(job_id, 0)],
                    unchanged,
                    owner=job_id,
                    notify=[TOPIC],
                    moves=[Move(job_id, Event.CANCEL, stops=True)],
                )
            )
    return changes


def live_holders(store: JobStore, job: NewJob) -> list[str]:
    """Return the ids of the jobs that the push of this replacing one would cancel."""
    own = {entry.list_name for entry in _latest_of(store, [job.unique or ""])}
    former = {entry.list_name for entry in _latest_of(store, former_keys(job.unique, job.aliases))}
    return [
        old.id
        for old in store.records(sorted((own | former) - {""}))
        if old.state in LIVE and (old.id in own or is_same_job(job.name, old.name, job.aliases))
    ]
