"""Recall of jobs that nodes have prefetched, for a purge, a pause or the stop of a key.

To the store such a job is running, and its start mark comes some milliseconds after its start. So only its node knows
that it has not started. A `recall` entry names the tokens for that node, which drops or returns those that have not.
Nodes send no reply: the caller watches the jobs themselves.
"""

from __future__ import annotations

from hashlib import sha256
from itertools import compress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.checks import PAGE_MAX
from callboard.core.codec import decode, encode
from callboard.core.durable.primitives import PRIMITIVES
from callboard.core.errors import CodecError
from callboard.core.kv.values import Change, Drop, InList, Move, Put, Sweep
from callboard.core.lifecycle import LIVE, Event
from callboard.core.limits.stored_stops import admitted_pages
from callboard.core.records import JobState, KeyStop, Token
from callboard.core.scheduling import debounce
from callboard.core.storage.ids import CHILD, flow_of, is_compensation
from callboard.core.storage.job_states import IDS_MAX, in_parts

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.ports.operators import ProgressCallback
    from callboard.core.records import JobRecord
    from callboard.core.storage.key_spec import KeySpec

    Sleep = Callable[[float], object]

RECALL: Final = "recall"
"""The entry kind. Its list is a node's name, its position the write time, and its data a purge flag and the tokens."""
RECALL_TOPIC: Final = "recalls"
PAUSES_S: Final = (0.005, 0.01, 0.02, 0.04, 0.08, 0.15, *[0.25] * 19)
"""Between polls while nodes have not reacted: five seconds in all."""
_KEEP_MS: Final = 3_600_000
"""An unconfirmed recall stays for a slow node. A later recall removes it after this time."""
_UNCONFIRMED: Final = (
    "prefetched job(s) may still start: their nodes have not confirmed, as they are slow or down; "
    "check `callboard status`, and repeat the command"
)
_UNREADABLE: Final = (
    "debounced job(s) were kept because their tenant can't be read: repeat the command with their "
    "payload key in CALLBOARD_PAYLOAD_KEY"
)


class Recalled(NamedTuple):
    """The result of a purge or a recall.

    Attributes:
        purged: Jobs that were deleted.
        unconfirmed: Jobs that were still on a node, unstarted, when the wait ended.
        unreadable: debounced jobs that stay because their tenant can't be read.
    """

    purged: int = 0
    unconfirmed: int = 0
    unreadable: int = 0

    @property
    def warning(self) -> str:
        """A sentence on what the command did not reach, with the remedy; empty if it reached everything."""
        parts = (self.unconfirmed, _UNCONFIRMED), (self.unreadable, _UNREADABLE)
        return ". ".join(f"{jobs:,} {text}" for jobs, text in parts if jobs)


def purge(
    store: JobStore,
    queue: str,
    tenant: str | None,
    on_progress: ProgressCallback | None,
    sleep: Sleep | None,
    until_ms: int | None = None,
) -> Recalled:
    """Delete the jobs of a queue that are not running, wherever they are; with a tenant, only that tenant's.

    Args:
        store: The job store.
        queue: The queue's name.
        tenant: A tenant's name, or None for all jobs.
        on_progress: A progress callback.
        sleep: Pauses for a number of seconds. With None, nodes are notified but not waited for.
        until_ms: Jobs that were pushed after this time stay. Defaults to now.
    """
    began_ms = store.store_now_ms() if until_ms is None else until_ms
    # Read before too: a job that a node or the leader sends back meanwhile may land behind the scan.
    ids = _on_their_way(store, queue, tenant)
    debounced, unreadable = debounce.purge(store, queue, tenant, until_ms)
    for primitive in PRIMITIVES.values():
        primitive.purge(store, queue, tenant, until_ms)
    children = [job.id for job in _running(store, None) if job.id.startswith(CHILD)] if tenant is None else []
    rows = store.purge(queue, on_progress, tenant=tenant, spared=set(map(flow_of, children)), until_ms=until_ms)
    jobs = [
        job
        for job in _records(store, ids | _on_their_way(store, queue, tenant))
        if job.queue == queue and job.pushed_ms <= began_ms and not is_compensation(job.id, job.name)
    ]
    done = _Recall(store, purges=True).run(jobs, sleep)
    rows += _purge_emptied(store, queue, children)
    return Recalled(debounced + rows + done.purged, done.unconfirmed, unreadable)


def recall_stopped(store: JobStore, key: str, sleep: Sleep | None) -> Recalled:
    """Have nodes return the unstarted jobs of a key or key prefix that was just stopped. For `sleep`, see `purge`."""
    covers = KeyStop(key).covers
    jobs = _records(store, _admitted(store, lambda spec: any(map(covers, spec.keys))))
    return _Recall(store, purges=False).run(jobs, sleep)


def recall_paused(store: JobStore, queue: str, sleep: Sleep | None) -> Recalled:
    """Have nodes return the unstarted jobs of a queue that was just paused. For `sleep`, see `purge`."""
    return _Recall(store, purges=False).run(list(filter(_is_prefetched, _running(store, queue))), sleep)


def recall_held(store: JobStore, is_held: Callable[[JobRecord], bool], sleep: Sleep | None) -> Recalled:
    """Have nodes return the unstarted jobs of a name that was just paused. For `sleep`, see `purge`."""
    jobs = [job for job in _running(store, None) if _is_prefetched(job) and is_held(job)]
    return _Recall(store, purges=False).run(jobs, sleep)


def recalls_for(store: KvStore, node: str) -> dict[Token, bool]:
    """Return the tokens that are recalled from a node, each with whether its job is to be purged.

    Raises:
        CodecError: An entry can't be read.
    """
    found: dict[Token, bool] = {}
    # a purge wins
    for purges, tokens in sorted(map(_recall_in, store.read_entries([InList(RECALL, node)]).entries[0])):
        found |= dict.fromkeys(tokens, purges)
    return found


def _recall_in(entry: KvEntry) -> tuple[bool, list[Token]]:
    found: Any = decode(entry.data)
    try:
        return found[0] is True, [Token(int(epoch), int(seq)) for epoch, seq in found[1]]
    except (TypeError, ValueError, LookupError) as error:
        raise CodecError(
            f"the recall {entry.id[:60]!r} can't be read: another program has written it", cause=error
        ) from error


def _admitted(store: KvStore, wanted: Callable[[KeySpec], bool]) -> set[str]:
    """Return the ids of the jobs with keys or a tenant that the leader has admitted."""
    return {entry.id for page in admitted_pages(store, wanted) for entry in page}


def _on_their_way(store: JobStore, queue: str, tenant: str | None) -> set[str]:
    """Return the ids of the jobs that were admitted, or are prefetched. A tenant's job is always admitted first."""
    ids = _admitted(store, lambda spec: spec.queue == queue and tenant in {None, spec.tenant and spec.tenant.name})
    if tenant is None:
        ids.update(job.id for job in _running(store, queue) if _is_prefetched(job))
    return ids


def _running(store: JobStore, queue: str | None) -> Iterator[JobRecord]:
    page = store.jobs(JobState.RUNNING, queue, PAGE_MAX)
    while page:
        yield from page
        page = store.jobs(JobState.RUNNING, queue, PAGE_MAX, page[-1].id) if len(page) == PAGE_MAX else ()


def _purge_emptied(store: JobStore, queue: str, children: Sequence[str]) -> int:
    """Delete the workflows that were spared for these running jobs, if the purge has reached those after all."""
    kept = {flow_of(job.id) for job in _records(store, children) if job.state is not JobState.FORGOTTEN}
    flows = [
        job.id
        for job in _records(store, set(map(flow_of, children)) - kept)
        if job.queue == queue and not is_compensation(job.id, job.name)
    ]
    purged = 0
    for part in in_parts(flows):
        purged += sum(store.apply_changes([Change(moves=[Move(flow, Event.PURGE, needed=True)]) for flow in part]).done)
        purged += store.forget_failed(part)  # the leader may have failed them first
    return purged


def _is_prefetched(job: JobRecord) -> bool:
    return job.state is JobState.RUNNING and job.started_ms is None


def _records(store: JobStore, ids: Iterable[str]) -> list[JobRecord]:
    return [job for part in in_parts(sorted(ids)) for job in store.records(part)]


class _Recall:
    """One recall, which lasts until each of its jobs has started, ended or left its node."""

    def __init__(self, store: JobStore, *, purges: bool) -> None:
        self._store = store
        self._purges = purges
        self._purged = 0
        self._named: set[Token] = set()
        self._entry_ids: list[str] = []

    def run(self, jobs: Sequence[JobRecord], sleep: Sleep | None) -> Recalled:
        left = self._purge_or_recall(jobs)
        for pause_s in PAUSES_S:
            if not left or sleep is None:
                break
            sleep(pause_s)
            left = self._purge_or_recall(self._reread(left))
        if self._entry_ids and not left:
            self._store.apply_changes([Change([Drop(RECALL, entry_id) for entry_id in self._entry_ids])])
        return Recalled(self._purged, len(left))

    def _reread(self, jobs: Sequence[JobRecord]) -> list[JobRecord]:
        """Return the jobs as they are now. An id that was freed may be another job's already."""
        before = {job.id: job for job in jobs}
        found = [job for job in _records(self._store, before) if job.ref == before[job.id].ref]
        if self._purges:
            self._purged += len(before) - len(found)
            return found
        return [job for job in found if job.token == before[job.id].token]  # the next node sees the stop itself

    def _purge_or_recall(self, jobs: Sequence[JobRecord]) -> list[JobRecord]:
        """Purge what is on no node, and recall the rest; return the jobs that are still to be watched."""
        held = [job for job in jobs if _is_prefetched(job)]
        self._write([job for job in held if job.token not in self._named])
        if held:
            self._store.notify(RECALL_TOPIC)  # each time: a notification may be lost
        waiting = [job for job in jobs if self._purges and job.state in LIVE and job.state is not JobState.RUNNING]
        for first in range(0, len(waiting), IDS_MAX):
            part = waiting[first : first + IDS_MAX]
            done = self._store.apply_changes(
                [Change(moves=[Move(job.id, Event.PURGE, needed=True)]) for job in part]
            ).done
            self._purged += sum(done)
            held += compress(part, (not one for one in done))  # a node has taken it just now
        return held

    def _write(self, jobs: Sequence[JobRecord]) -> None:
        by_node: dict[str, list[Token]] = {}
        for job in jobs:
            if job.node is not None and job.token is not None:
                by_node.setdefault(job.node, []).append(job.token)
                self._named.add(job.token)
        if not by_node:
            return
        now_ms, puts = self._store.store_now_ms(), list[Put]()
        for node, tokens in by_node.items():
            for first in range(0, len(tokens), IDS_MAX):
                part = tokens[first : first + IDS_MAX]
                data = encode([self._purges, [list(token) for token in part]], what="a recall")
                # The data's digest: two recalls of the same jobs share an entry, and any others never do.
                puts.append(Put(RECALL, sha256(data).hexdigest()[:32], data, node, now_ms))
        self._entry_ids += [put.id for put in puts]
        self._store.apply_changes([Change([Sweep(RECALL, last=now_ms - _KEEP_MS, prefix=True), *puts])])
