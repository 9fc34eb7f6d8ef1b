"""Reads what waits in each queue, by the fronts of the lines: as many rows behind a million jobs as behind 10,000."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.checks import PAGE_MAX
from callboard.core.kv.values import NUMBER_MAX
from callboard.core.limits.wait_lists import KEY, RESTS
from callboard.core.monitoring.waiting import TIMED_MAX, Seen, Waits, is_cut, waits_of
from callboard.core.records import Front, JobState, PageMark, Waiter
from callboard.core.storage.ids import flow_of
from callboard.core.storage.wait_lists import FLOW, FOR_GATE, GATE_LATER, LATER, STEP

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, QueueCounts, WaitingCount

LINES_MAX: Final = 100
"""Lines of keys and tenants whose fronts are read: the longest."""
_GATED_MAX: Final = 1_000
"""Jobs of all these fronts together."""
_FRONT: Final = 5
_PROBES_MAX: Final = 20
"""Reads for one line, or for one priority of a queue, each."""
_UNSEEN_MAX: Final = 3
"""Queues that are searched for, as none of their jobs stands in a front."""


def read_waits(store: JobStore, counts: Sequence[QueueCounts], now_ms: int,
               counted: Sequence[WaitingCount] | None = None) -> dict[str, Waits]:
    """Of each queue in which something waits for something else than its time. Raises StoreUnavailable.

    Nothing is read while nothing waits. Ages count from when a job could have begun, whatever its queue's opening
    hours: see `within_hours`.

    Args:
        store: to read.
        counts: of all queues.
        now_ms: the store's clock.
        counted: what `store.waiting()` said, if somebody has asked.
    """
    if counted is None:
        counted = store.waiting() if any(one.delayed for one in counts) else ()
    steps_cut, limits_cut = is_cut(one.others for one in counted), is_cut(one.lines for one in counted)
    stepped = [one.queue for one in counts if one.delayed] if steps_cut else [
        one.queue for one in counted if one.others]
    asks = [*(Front(one.queue, _FRONT) for one in counts if one.ready),
            *(Front(line + queue, _FRONT) for queue in stepped for line in (STEP, FLOW)),
            *([Front(LATER, TIMED_MAX)] if steps_cut or limits_cut else [])]
    later = None
    if any(one.lines for one in counted):
        lines, later = _probed(store, counts) if limits_cut else _longest(store)
        asks += [Front(GATE_LATER, TIMED_MAX), *(Front(line, max(_FRONT, _GATED_MAX // len(lines))) for line in lines)]
    if not asks:
        return {}
    fronts = {ask.line: [*front] for ask, front in zip(asks, store.lines(asks).fronts, strict=True)}
    for job in (*_passed_over(store, counts, fronts, now_ms), *_unseen(store, counts, counted, fronts)):
        line = job.queue if job.state is JobState.READY else job.line
        fronts.setdefault(line, []).append(Waiter(job.id, job.queue, job.place, job.due_ms, None))
    shelved: dict[str, int] = {}
    for shelf in store.shelves().shelves if steps_cut or limits_cut else ():
        shelved[shelf.queue] = shelved.get(shelf.queue, 0) + shelf.jobs
    return waits_of(counts, Seen(now_ms, counted, fronts, later, shelved, _failed_flows(store, stepped, fronts)))


def _longest(store: JobStore) -> tuple[list[str], int | None]:
    """Lines of keys and tenants, and the length of GATE_LATER. A SQL store counts each job for that."""
    lengths = dict(store.lines([], lengths_of=FOR_GATE).lengths)
    later = lengths.pop(GATE_LATER, 0)
    return sorted(lengths, key=lambda line: -lengths[line])[:LINES_MAX], later


def _probed(store: JobStore, counts: Iterable[QueueCounts]) -> tuple[list[str], int | None]:
    """The same where too many wait for that: the first lines one by one, and those whose names can be told."""
    found: list[str] = []
    mark = None
    for _ in range(_PROBES_MAX):
        jobs = store.in_order(JobState.WAITING, None, 1, mark).jobs
        if not jobs or not jobs[0].line.startswith(FOR_GATE):
            break
        found.append(jobs[0].line)
        mark = PageMark(NUMBER_MAX, 0, jobs[0].line)
    else:
        found += [KEY + row.key for row in store.key_limits() if row.limit is not None and "*" not in row.key]
        found += [RESTS + one.queue for one in counts if one.delayed]
    return [line for line in dict.fromkeys(found) if line != GATE_LATER][:LINES_MAX], None


def _passed_over(store: JobStore, counts: Iterable[QueueCounts], fronts: Mapping[str, Sequence[Waiter]], now_ms: int,
                 ) -> Iterator[JobRecord]:
    """The first job of each lower priority, in the longest queues: it may have waited longer than the next in line."""
    longest = sorted((one for one in counts if one.ready > _FRONT), key=lambda one: -one.ready)[:_PROBES_MAX]
    heads = [(one.queue, front[0].place - front[0].due_ms) for one in longest if (front := fronts[one.queue])]
    for _ in range(2 * _PROBES_MAX):
        if not heads:
            return
        queue, ahead_ms = heads.pop(0)
        for job in store.in_order(JobState.READY, queue, 1, PageMark(now_ms + ahead_ms + 1, 0)).jobs:
            if job.place - job.due_ms > ahead_ms:
                heads.append((queue, job.place - job.due_ms))
                yield job


def _unseen(store: JobStore, counts: Iterable[QueueCounts], counted: Sequence[WaitingCount],
            fronts: Mapping[str, Sequence[Waiter]]) -> list[JobRecord]:
    """A job of queues whose jobs all stand far back, in lines that they share with other queues."""
    seen = {one.queue for line, front in fronts.items() if line.startswith(FOR_GATE) for one in front}
    wanted = [one.queue for one in counted if one.lines]
    if is_cut(one.lines for one in counted):
        met = Counter(one.queue for line, front in fronts.items() if line.startswith("/") for one in front)
        wanted += [one.queue for one in counts if one.delayed > met[one.queue]]
    queues = [queue for queue in dict.fromkeys(wanted) if queue not in seen][:_UNSEEN_MAX]
    return [job for queue in queues for job in store.in_order(JobState.WAITING, queue, 1).jobs
            if job.line.startswith(FOR_GATE)]


def _failed_flows(store: JobStore, queues: Iterable[str], fronts: Mapping[str, Sequence[Waiter]]) -> set[str]:
    flows = sorted({flow_of(one.id) for queue in queues for one in fronts[STEP + queue]})[:PAGE_MAX]
    return {flow for flow, state in store.job_states(flows).items() if state is JobState.FAILED} if flows else set()
