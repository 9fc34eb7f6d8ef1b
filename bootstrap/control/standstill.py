"""Pausing and resuming a whole store, for example to inspect a copy before any of its jobs run."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from callboard.client import Client


class Stopped(NamedTuple):
    """The names of the queues and cron entries that were paused or resumed."""

    queues: tuple[str, ...]
    entries: tuple[str, ...]


def pause_all(client: Client) -> Stopped:
    """Pause every queue that the store knows, then every cron entry. Raises StoreUnavailable."""
    found = _all(client)
    for queue in found.queues:  # queues first, so that an entry that still fires starts nothing
        client.pause(queue)
    for name in found.entries:
        client.pause_entry(name)
    return found


def resume_all(client: Client) -> Stopped:
    """Resume every paused queue and cron entry, whoever paused it. Raises StoreUnavailable."""
    paused = {row.queue for row in client.store.counts() if row.paused}
    resting = {row.name for row in client.store.schedules() if row.paused}
    found = _all(client)
    found = Stopped(tuple(queue for queue in found.queues if queue in paused),
                    tuple(name for name in found.entries if name in resting))
    for name in found.entries:
        client.resume_entry(name)
    for queue in found.queues:
        client.resume(queue)
    return found


def _all(client: Client) -> Stopped:
    """Return all entries and queues, including unused queues that nodes serve or entries push to."""
    store = client.store
    rows = [row for row in store.schedules() if not row.unreadable]
    queues = {row.queue for row in store.counts()} | {row.job.queue for row in rows}
    queues |= {share.queue for view in store.sessions() for pool in view.pools for share in pool.report.queues}
    return Stopped(tuple(sorted(queues)), tuple(sorted(row.name for row in rows)))
