"""A past for tests: the entries that pools and a leader would have written of minutes that are over."""

from __future__ import annotations

from callboard.core.kv.values import Change
from callboard.core.monitoring.minutes import leaders_report, minute_put
from callboard.core.monitoring.rollups import KEYS_PART, keys_report
from callboard.core.monitoring.stored_periods import LATE_MINUTES, fold, read_folded
from callboard.core.monitoring.work_tally import WorkTally
from callboard.core.records import MinuteEntry, OutcomeKind, QueueCounts


def pools_minute(minute, jobs, node="app-1", slots=10, waits_s=()):
    """Jobs: rows of queue, name, completed, seconds each; and, if any failed permanently, how many and the kind.

    Each row also gets one run for each of `waits_s`, which started after that time.
    """
    tally = WorkTally()
    tally.see(slots, 0.0)
    for queue, name, completed, took_s, *failed in jobs:
        tally.count(queue, name, OutcomeKind.COMPLETED, completed)
        if failed:
            tally.count(queue, name, OutcomeKind.FAILED, *failed)
        tally.took(queue, name, took_s, completed + (failed[0] if failed else 0))
        for wait_s in waits_s:
            tally.waited(queue, name, wait_s)
    return MinuteEntry(minute, f"{node}:default", tally.report(node, "default", slots, 60.0))


def leaders_minute(minute, waiting=None):
    """Waiting: jobs by queue."""
    counts = [QueueCounts(queue, 0, jobs, 0, 0, 0, 0, 0, paused=False) for queue, jobs in (waiting or {}).items()]
    return MinuteEntry(minute, "", leaders_report(counts, {}, 0))


def keys_minute(minute, keys):
    """Keys: a KeyUse for each."""
    return MinuteEntry(minute, KEYS_PART, keys_report(keys))


def write(store, entries):
    """As they are: nothing is swept, and nothing folded."""
    puts = [minute_put(entry) for entry in entries]
    for start in range(0, len(puts), 500):
        store.apply_changes([Change(puts[start : start + 500])])


def fold_all(store):
    """As a leader does, minute by minute. Returns how many folds it took."""
    folds = 0
    while (folded := read_folded(store)).until < folded.now_minute - LATE_MINUTES:
        assert store.apply_changes([fold(store, folded)]).done == (True,)
        folds += 1
    return folds
