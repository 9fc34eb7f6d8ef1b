"""Each queue's backlog, and the time to clear it at the rate of the last minutes."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.limits.wait_reason import HoldReason
from callboard.core.monitoring.forecast import RECENT_MINUTES, growth, minutes_left, pace
from callboard.core.monitoring.minutes import MINUTE_MS, History, read_minutes
from callboard.core.monitoring.waiting import Stopped, Waits, with_unstarted
from callboard.core.monitoring.waits import adjust_waits, read_keys, read_waits

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.monitoring.forecast import Pace
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, QueueCounts, WaitingCount
    from callboard.core.scheduling.opening_hours import Opening


class Backlog(NamedTuple):
    """A queue's backlog and forecast. The attributes are those of `callboard.reads.status.QueueView`."""

    waits: Waits
    stopped: tuple[Stopped, ...] = ()
    grows: int = 0
    empty_in_s: float | None = None


def read_backlogs(
    store: JobStore,
    counts: Sequence[QueueCounts],
    counted: Sequence[WaitingCount],
    hours: Mapping[str, Opening],
    history: History | None = None,
    unstarted: Iterable[JobRecord] = (),
) -> dict[str, Backlog]:
    """Return the backlog of each queue that has waiting jobs. Raises StoreUnavailable.

    Args:
        store: The store.
        counts: The counts of all queues.
        counted: The result of `store.waiting()`.
        hours: The opening hours of the queues that have them.
        history: The last minutes' statistics, if the caller has read them.
        unstarted: The result of `read_unstarted`.
    """
    now_ms = store.store_now_ms()
    found = with_unstarted(read_waits(store, counts, now_ms, counted), counts, unstarted, now_ms)
    found = adjust_waits(store, found, counts, hours)
    paces = _paces(store, {queue: waits.in_store for queue, waits in found.items() if waits.due}, now_ms, history)
    stopped = _stopped(store, {key for waits in found.values() for key in waits.keys})
    backlogs: dict[str, Backlog] = {}
    for one in counts:
        if (waits := found.get(one.queue)) is not None:
            keys, rates = tuple(stopped[key] for key in waits.keys if key in stopped), paces.get(one.queue)
            closed = one.queue in hours and hours[one.queue].closed
            minutes = None if one.paused or closed or keys else minutes_left(waits.due, rates)
            backlogs[one.queue] = Backlog(waits, keys, growth(rates), None if minutes is None else minutes * 60)
    return backlogs


def _stopped(store: JobStore, keys: Collection[str]) -> dict[str, Stopped]:
    if not keys:
        return {}
    known = read_keys(store, keys)
    found = {key: Stopped(key, by_limit=True) for key in keys if known.why(key) is HoldReason.SHUT}
    return found | {key: Stopped(key, stop.until_ms) for key in keys if (stop := known.stops.last(key))}


def backlogs_s(
    store: JobStore,
    counts: Iterable[QueueCounts],
    now_ms: int,
    history: History | None = None,
) -> dict[str, float]:
    """Estimate the seconds to clear each queue's ready jobs, where possible. Nothing is read if none are ready.

    Args:
        store: The store to read statistics from.
        counts: The queues' counts.
        now_ms: The store's clock.
        history: The last minutes' statistics, if the caller has read them.
    """
    waiting = {one.queue: one.ready for one in counts if one.ready and not one.paused}
    return {
        queue: minutes * 60
        for queue, rates in _paces(store, dict.fromkeys(waiting), now_ms, history).items()
        if (minutes := minutes_left(waiting[queue], rates)) is not None
    }


def _paces(
    store: JobStore, queues: Mapping[str, int | None], now_ms: int, history: History | None
) -> dict[str, Pace | None]:
    """Return the rates of the queues, which are given with their present backlogs where those are known."""
    if not queues:
        return {}
    history = history or recent_history(store, now_ms)
    lines = {queue: history.queue(queue) for queue in queues}
    return {queue: pace(line.ended, line.waiting, queues[queue]) for queue, line in lines.items()}


def recent_history(store: JobStore, now_ms: int) -> History:
    """Read the statistics of the last complete minutes."""
    last = now_ms // MINUTE_MS - 1
    first = last - RECENT_MINUTES
    return History(read_minutes(store, first, last), first, last)
