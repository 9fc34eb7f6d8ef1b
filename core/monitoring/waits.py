"""Reads of the jobs that wait in each queue and for each key.

Only the heads of wait lists are read, so a million jobs cost as many rows as 10,000. Up to `WAITING_MAX` jobs, the
lists of keys are counted on demand. Beyond that the leader's count is used, which is seconds old.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.checks import PAGE_MAX
from callboard.core.kv.values import NUMBER_MAX, ByIds, InList
from callboard.core.limits.stored_admission import LIMIT, SPENT, STOP, keys_in
from callboard.core.limits.stored_stops import STOPS_MAX
from callboard.core.limits.wait_reason import Keys
from callboard.core.limits.waiter_counts import (
    ASK_COUNTS,
    GROUPS_MAX,
    Names,
    groups_in,
    runnable_in,
    tenants_in,
    tenants_of,
    waiter_groups,
)
from callboard.core.monitoring.job_waits import is_unstarted, waiting_since_ms
from callboard.core.monitoring.runnable import Sample, read_sample
from callboard.core.monitoring.waiting import (
    TIMED_MAX,
    ListSnapshot,
    Wait,
    Waits,
    asked_ms,
    is_cut,
    short_of_slots,
    waits_of,
    with_runnable,
    with_unstarted,
    within_hours,
)
from callboard.core.ports.operators import WAITING_MAX
from callboard.core.records import JobState, ListHead, PageMark, SpanCount, Waiter
from callboard.core.scheduling.opening_hours import Opening, closed_of, openings
from callboard.core.storage.ids import flow_of
from callboard.core.storage.key_lists import KEY, RESTS, asked_ms_of
from callboard.core.storage.wait_lists import ADMIT_LATER, FLOW, FOR_ADMISSION, LATER, STEP, UNROUTABLE, span_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Ask
    from callboard.core.limits.waiter_counts import TenantWait, WaiterGroup
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, KeyRow, QueueCounts, WaitingCount

NAMED_MAX: Final = 1_000
"""The maximum number of keys and key prefixes with limits that are read without being named."""
COUNT_STALE_MS: Final = 150_000
"""The age at which a count is taken to be a former leader's. A leader counts at least once a minute."""
_ROWS: Final = 1_000
"""The number of jobs sampled from all lists together. Each list still gets a few."""
_SAMPLE_MIN: Final = 3
_FIRST: Final = 20
_ALL_KEYS: Final = InList(LIMIT, limit=NAMED_MAX), InList(STOP, limit=STOPS_MAX)
LISTS_MAX: Final = 100
"""The number of wait lists of keys and tenants whose heads are read, longest first."""
_LIMITED_MAX: Final = 1_000
"""The total number of jobs read from those heads."""
_HEAD: Final = 5
_PROBES_MAX: Final = 20
"""The maximum number of probes, each of which reads one list or one priority of a queue."""
_UNSEEN_MAX: Final = 3
"""The maximum number of queues that are searched because none of their jobs is at the head of a list."""
_ASSIGNED_MAX: Final = 100
"""The number of jobs read among those that their nodes have yet to fetch. Their arguments may be large."""


class KeyWaits(NamedTuple):
    """The jobs that wait for keys.

    Attributes:
        keys: The keys with limits or a stop.
        crowds: The waiting jobs, grouped by key or key prefix.
        heads: The first jobs of those groups' wait lists.
        since_ms: For each group, the start of the longest wait among those jobs.
        own: The argument of `key_waits`.
        counted_ms: The time of the leader's count, or None if they were counted now.
        at_least: The counts are lower bounds: there are too many jobs, and no leader of this version has counted them.
        tenants: The tenants whose jobs wait for a key or their turn.
    """

    keys: Keys
    crowds: tuple[WaiterGroup, ...]
    heads: Mapping[str, Sequence[Waiter]]
    since_ms: Mapping[str, int]
    own: str
    counted_ms: int | None
    at_least: bool
    tenants: tuple[TenantWait, ...] = ()


def key_waits(store: JobStore, own: str = "") -> KeyWaits:
    """Read the jobs that wait for keys, in two requests if there are none, else up to six. Raises StoreUnavailable.

    Args:
        store: The cluster's store.
        own: A key or key prefix to count separately, unless the leader's count is used.
    """
    total = sum(one.lines for one in store.waiting())
    many = total >= WAITING_MAX
    found = store.read_entries([*_ALL_KEYS, *([ASK_COUNTS] if many else [])])
    named = keys_in(found.entries[0], (), found.entries[1])
    counts = [
        (entry.position, groups)
        for entry in (found.entries[2] if many else ())
        if found.now_ms - entry.position < COUNT_STALE_MS and (groups := groups_in(entry)) is not None
    ]
    counted_ms, groups = counts[0] if counts else (None, ())
    tenants = tenants_in(found.entries[2][0]) if counts else ()
    if total and not counts:
        lengths = _some_lengths(store, named) if many else store.read_wait_lists([], lengths_of=FOR_ADMISSION).lengths
        names = Names(named, own)
        groups, tenants = waiter_groups(lengths, names), tenants_of(lengths, names)
    heads = _read_heads(store, groups)
    return KeyWaits(
        Keys(named, found.now_ms),
        groups,
        heads,
        _since_ms(store, groups, heads),
        own,
        counted_ms,
        at_least=many and not counts,
        tenants=tenants,
    )


def read_keys(store: KvStore, keys: Iterable[str], named: Sequence[KeyRow] | None = None) -> Keys:
    """Read these keys with their usage, and all keys with limits or a stop, unless `named` already has those."""
    own = sorted(set(keys))
    prefixes = sorted({f"{key[: at + 1]}*" for key in own for at, letter in enumerate(key) if letter == ":"})
    asks: list[Ask] = [ByIds(kind, [*own, *prefixes][:PAGE_MAX]) for kind in (LIMIT, SPENT, STOP)]
    found = store.read_entries([*asks, *(_ALL_KEYS if named is None else ())])
    named = keys_in(found.entries[3], (), found.entries[4]) if named is None else named
    return Keys((*named, *keys_in(*found.entries[:3])), found.now_ms)


def _some_lengths(store: JobStore, named: Sequence[KeyRow]) -> dict[str, int]:
    """Return lower bounds, from one read each, for the first lists and those of stopped or configured keys."""
    first = [
        job.list_name
        for job in store.in_order(JobState.WAITING, None, _FIRST).jobs
        if job.list_name.startswith(FOR_ADMISSION)
    ]
    own = [KEY + row.key for row in sorted(named, key=lambda row: row.stop is None) if not row.key.endswith("*")]
    return _lengths_at_least(store, list(dict.fromkeys([*first, *own[:GROUPS_MAX]])))


def _lengths_at_least(store: JobStore, wait_lists: Sequence[str]) -> dict[str, int]:
    most = min(PAGE_MAX, WAITING_MAX // max(1, len(wait_lists)))
    heads = store.read_wait_lists([ListHead(wait_list, most) for wait_list in wait_lists]).heads
    return {wait_list: len(head) for wait_list, head in zip(wait_lists, heads, strict=True) if head}


def _read_heads(store: JobStore, groups: Sequence[WaiterGroup]) -> dict[str, Sequence[Waiter]]:
    """Read the heads of the groups' lists. Short lists are read whole, and leave their share to the long ones."""
    wait_lists = sorted((length, wait_list) for group in groups for wait_list, length in group.wait_lists)
    asks: list[ListHead] = []
    left = _ROWS
    for at, (length, wait_list) in enumerate(wait_lists):
        asks.append(ListHead(wait_list, max(_SAMPLE_MIN, min(length, left // (len(wait_lists) - at)))))
        left -= asks[-1].limit
    return (
        {ask.list_name: head for ask, head in zip(asks, store.read_wait_lists(asks).heads, strict=True)} if asks else {}
    )


def _since_ms(store: JobStore, groups: Sequence[WaiterGroup], heads: Mapping[str, Sequence[Waiter]]) -> dict[str, int]:
    """Return the start of each group's longest wait.

    The position of a job that was admitted and then put back holds no time, so each group's first such job is read.
    """
    seen = {group.name: [one for wait_list, _ in group.wait_lists for one in heads[wait_list]] for group in groups}
    back = [
        job_id for some in seen.values() for job_id in [one.id for one in some if not asked_ms_of(one.position)][:1]
    ]
    began_ms = {job.id: max(job.pushed_ms, job.assigned_ms or 0) for job in (store.records(back) if back else ())}
    times = {
        name: [at_ms for one in some if (at_ms := asked_ms_of(one.position) or began_ms.get(one.id))]
        for name, some in seen.items()
    }
    return {name: min(instants) for name, instants in times.items() if instants}


def count_waiting(store: JobStore, counts: Sequence[QueueCounts]) -> Sequence[WaitingCount]:
    """Return `store.waiting()`, less the wrappers that `counts` leave out. A count at its limit must stay there."""
    counted = store.waiting() if any(one.delayed for one in counts) else ()
    if is_cut(one.others for one in counted):
        return counted
    wrappers = {one.queue: one.waiting_wrappers for one in counts}
    return [one._replace(others=max(0, one.others - wrappers.get(one.queue, 0))) for one in counted]


def read_waits(
    store: JobStore, counts: Sequence[QueueCounts], now_ms: int, counted: Sequence[WaitingCount] | None = None
) -> dict[str, Waits]:
    """Return the waits of each queue whose jobs wait for anything but their due time. Raises StoreUnavailable.

    Nothing is read while nothing waits. Jobs on nodes are left out, and ages count from when a job could have begun,
    whatever its queue's opening hours: see `all_waits`.

    Args:
        store: The store to read.
        counts: The counts of all queues.
        now_ms: The store's time.
        counted: The result of `count_waiting`, if the caller has it.
    """
    if counted is None:
        counted = count_waiting(store, counts)
    steps_cut, limits_cut = is_cut(one.others for one in counted), is_cut(one.lines for one in counted)
    stepped = (
        [one.queue for one in counts if one.delayed] if steps_cut else [one.queue for one in counted if one.others]
    )
    asks = [
        *(ListHead(one.queue, _HEAD) for one in counts if one.ready),
        *(ListHead(wait_list + queue, _HEAD) for queue in stepped for wait_list in (STEP, FLOW)),
        *([ListHead(LATER, TIMED_MAX)] if steps_cut or limits_cut else []),
    ]
    later = None
    if any(one.lines for one in counted):
        wait_lists, later = _probed(store, counts) if limits_cut else _longest(store)
        asks += [
            ListHead(ADMIT_LATER, TIMED_MAX),
            *(ListHead(wait_list, max(_HEAD, _LIMITED_MAX // len(wait_lists))) for wait_list in wait_lists),
        ]
    if not asks:
        return {}
    heads = {ask.list_name: [*head] for ask, head in zip(asks, store.read_wait_lists(asks).heads, strict=True)}
    for job in (*_passed_over(store, counts, heads, now_ms), *_unseen(store, counts, counted, heads)):
        wait_list = job.queue if job.state is JobState.READY else job.list_name
        heads.setdefault(wait_list, []).append(Waiter(job.id, job.queue, job.position, job.due_ms, None))
    _add_lost_times(store, heads, now_ms)
    unroutable = Counter[str]()
    for group in store.unroutable_jobs().groups if steps_cut or limits_cut else ():
        unroutable[group.queue] += group.jobs
    return waits_of(
        counts, ListSnapshot(now_ms, counted, heads, later, unroutable, _failed_flows(store, stepped, heads))
    )


def read_unstarted(
    store: JobStore,
    counts: Sequence[QueueCounts],
    running: Iterable[JobRecord] | None = None,
) -> list[JobRecord]:
    """Return the jobs that wait on nodes, among the newest that nodes hold. Raises StoreUnavailable.

    Args:
        store: The store to read.
        counts: The counts of all queues.
        running: The jobs that the store counts as running, if the caller has read them.
    """
    if running is None:
        running = store.jobs(JobState.RUNNING, None, PAGE_MAX) if any(one.running for one in counts) else ()
    assigned = store.jobs(JobState.ASSIGNED, None, _ASSIGNED_MAX) if any(one.assigned for one in counts) else ()
    return [job for job in (*running, *assigned) if is_unstarted(job)]


def all_waits(store: JobStore, counts: Sequence[QueueCounts], now_ms: int) -> dict[str, Waits]:
    """Return each queue's waits, in the store and on nodes, within its opening hours. Raises StoreUnavailable."""
    found = with_unstarted(read_waits(store, counts, now_ms), counts, read_unstarted(store, counts), now_ms)
    return adjust_waits(store, found, counts, openings(store)) if found else found


def adjust_waits(
    store: JobStore, found: Mapping[str, Waits], counts: Iterable[QueueCounts], hours: Mapping[str, Opening]
) -> dict[str, Waits]:
    """Count runnable jobs as waiting for a slot where slots are short, and ages within opening hours."""
    inactive = {*closed_of(hours), *(one.queue for one in counts if one.paused)}
    queues = {queue for queue, waits in found.items() if waits.limit.jobs} - inactive
    if queues and (queues := queues & short_of_slots(store.sessions())):
        runnable = _read_runnable(store)
        counted = runnable.by_queue() if isinstance(runnable, Sample) else runnable
        found = {**found, **{queue: with_runnable(found[queue], counted[queue]) for queue in queues & counted.keys()}}
    return within_hours(found, hours)


def count_runnable(store: JobStore, queues: Collection[str]) -> int:
    """Count the jobs of these queues that await admission and lack only a slot. Raises StoreUnavailable."""
    runnable = _read_runnable(store)
    if isinstance(runnable, Sample):
        return runnable.runnable(sorted(queues)).jobs
    return sum(wait.jobs for queue, wait in runnable.items() if queue in queues)


def is_runnable_within(store: JobStore, queues: Collection[str], ahead_s: float) -> bool:
    """Return whether a job of these queues lacks only a slot, or a rate that has room within `ahead_s`."""
    total = sum(one.lines for one in store.waiting())
    if total >= WAITING_MAX and count_runnable(store, queues):  # the leader's counts know more lists than a sample
        return True
    return bool(_sample(store, total, ahead_s).runnable(sorted(queues)).jobs)


def sample_runnable(store: JobStore) -> Sample:
    """Sample the jobs that await admission, with the room that their keys have now. Raises StoreUnavailable."""
    return _sample(store, sum(one.lines for one in store.waiting()))


def _read_runnable(store: JobStore) -> Sample | dict[str, Wait]:
    """Return a sample of the wait lists or, if too many jobs wait to count them, the leader's counts by queue."""
    total = sum(one.lines for one in store.waiting())
    if total >= WAITING_MAX:
        found = store.read_entries([ASK_COUNTS])
        for entry in found.entries[0]:
            if found.now_ms - entry.position < COUNT_STALE_MS and (counts := runnable_in(entry)) is not None:
                return {one.queue: Wait(one.jobs, one.since_ms, one.at_least) for one in counts}
    return _sample(store, total)


def _sample(store: JobStore, total: int, ahead_s: float = 0.0) -> Sample:
    """Sample the wait lists, which hold `total` jobs. If those are too many to count, only some lists are found."""
    if total < WAITING_MAX:
        return read_sample(store, store.read_wait_lists([], lengths_of=FOR_ADMISSION).lengths if total else {}, ahead_s)
    wait_lists, _ = _probed(store, ())
    return read_sample(store, _lengths_at_least(store, wait_lists), ahead_s)._replace(is_cut=True)


def _add_lost_times(store: JobStore, heads: Mapping[str, list[Waiter]], now_ms: int) -> None:
    """Look up since when a list's first job waits, if it was put back there and its position holds no time."""
    firsts = {
        head[0].id: head
        for wait_list, head in heads.items()
        if head and wait_list.startswith(FOR_ADMISSION) and asked_ms(wait_list, head[0]) is None
    }
    for job in store.records(list(firsts)[:_PROBES_MAX]) if firsts else ():
        head = firsts[job.id]
        head[0] = head[0]._replace(due_ms=waiting_since_ms(job, now_ms) or 0)


def count_timed(store: JobStore, limit: int = WAITING_MAX) -> list[tuple[SpanCount, ...]]:
    """Count the first jobs of the two lists of jobs that wait for a time. Those that have slept are still asleep."""
    return [store.count_span(name, f"{name} ", limit) for name in (LATER, ADMIT_LATER)]


def without_sleepers(store: JobStore, counts: Sequence[QueueCounts], threshold: int) -> list[QueueCounts]:
    """Return the counts without sleeping jobs, and without workflows and steps that wait for other jobs.

    If those are too many to count and subtract, the other jobs are counted instead: a lower bound, from the first
    `WAITING_MAX` plus `threshold` jobs of each kind of wait list.
    """
    limit, (first, till), waiting = WAITING_MAX + threshold, span_of(FOR_ADMISSION), count_waiting(store, counts)
    timed = count_timed(store, limit)
    excluded, awake = Counter({one.queue: one.others for one in waiting}), Counter[str]()
    for queue, jobs, slept in (one for span in timed for one in span):
        excluded[queue] += slept
        awake[queue] += jobs - slept
    if not is_cut(one.others for one in waiting) and all(sum(one.jobs for one in span) < limit for span in timed):
        return [one._replace(delayed=max(0, one.delayed - excluded[one.queue])) for one in counts]
    for span in (span_of(UNROUTABLE), (first, ADMIT_LATER), (f"{ADMIT_LATER} ", till)):
        awake.update({one.queue: one.jobs for one in store.count_span(*span, limit)})
    return [one._replace(delayed=min(one.delayed, awake[one.queue])) for one in counts]


def _longest(store: JobStore) -> tuple[list[str], int | None]:
    """Return the longest lists of keys and tenants, and the length of ADMIT_LATER. A SQL store counts each job."""
    lengths = dict(store.read_wait_lists([], lengths_of=FOR_ADMISSION).lengths)
    later = lengths.pop(ADMIT_LATER, 0)
    return sorted(lengths, key=lambda wait_list: -lengths[wait_list])[:LISTS_MAX], later


def _probed(store: JobStore, counts: Iterable[QueueCounts]) -> tuple[list[str], int | None]:
    """Find lists without counting, when too many jobs wait: probe the first ones, and add predictable names."""
    found: list[str] = []
    mark = None
    for _ in range(_PROBES_MAX):
        jobs = store.in_order(JobState.WAITING, None, 1, mark).jobs
        if not jobs or not jobs[0].list_name.startswith(FOR_ADMISSION):
            break
        found.append(jobs[0].list_name)
        mark = PageMark(NUMBER_MAX, 0, jobs[0].list_name)
    else:
        found += [KEY + one.id for one in store.read_entries(_ALL_KEYS[:1]).entries[0] if "*" not in one.id]
        found += [RESTS + one.queue for one in counts if one.delayed]
    return [wait_list for wait_list in dict.fromkeys(found) if wait_list != ADMIT_LATER][:LISTS_MAX], None


def _passed_over(
    store: JobStore, counts: Iterable[QueueCounts], list_heads: Mapping[str, Sequence[Waiter]], now_ms: int
) -> Iterator[JobRecord]:
    """Yield the first job of each lower priority in the longest queues. It may have waited longer than the head."""
    longest = sorted((one for one in counts if one.ready > _HEAD), key=lambda one: -one.ready)[:_PROBES_MAX]
    heads = [(one.queue, head[0].position - head[0].due_ms) for one in longest if (head := list_heads[one.queue])]
    for _ in range(2 * _PROBES_MAX):
        if not heads:
            return
        queue, ahead_ms = heads.pop(0)
        for job in store.in_order(JobState.READY, queue, 1, PageMark(now_ms + ahead_ms + 1, 0)).jobs:
            if job.position - job.due_ms > ahead_ms:
                heads.append((queue, job.position - job.due_ms))
                yield job


def _unseen(
    store: JobStore,
    counts: Iterable[QueueCounts],
    counted: Sequence[WaitingCount],
    heads: Mapping[str, Sequence[Waiter]],
) -> list[JobRecord]:
    """Return one job for each queue whose jobs are all far back in lists shared with other queues."""
    seen = {one.queue for wait_list, head in heads.items() if wait_list.startswith(FOR_ADMISSION) for one in head}
    wanted = [one.queue for one in counted if one.lines]
    if is_cut(one.lines for one in counted):
        met = Counter(one.queue for wait_list, head in heads.items() if wait_list.startswith("/") for one in head)
        wanted += [one.queue for one in counts if one.delayed > met[one.queue]]
    queues = [queue for queue in dict.fromkeys(wanted) if queue not in seen][:_UNSEEN_MAX]
    return [
        job
        for queue in queues
        for job in store.in_order(JobState.WAITING, queue, 1).jobs
        if job.list_name.startswith(FOR_ADMISSION)
    ]


def _failed_flows(store: JobStore, queues: Iterable[str], heads: Mapping[str, Sequence[Waiter]]) -> set[str]:
    flows = sorted({flow_of(one.id) for queue in queues for one in heads[STEP + queue]})[:PAGE_MAX]
    return {flow for flow, state in store.job_states(flows).items() if state is JobState.FAILED} if flows else set()
