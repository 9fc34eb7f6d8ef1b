"""A whole store at a standstill, and going again: for a copy that is to be looked at before anything of it runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from callboard.client import Client


class Stopped(NamedTuple):
    """What was paused or resumed.

    Attributes:
        queues: their names.
        entries: names of cron entries.
    """

    queues: tuple[str, ...]
    entries: tuple[str, ...]


def pause_all(client: Client) -> Stopped:
    """Pause every queue that the store knows, then every cron entry. Raises StoreUnavailable."""
    found = _all(client)
    for queue in found.queues:  # first: what an entry pushes until its turn waits there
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
    """Also queues in which there was no job yet, but that nodes serve or cron entries push to."""
    store = client.store
    rows = [row for row in store.schedules() if not row.unreadable]
    queues = {row.queue for row in store.counts()} | {row.job.queue for row in rows}
    queues |= {share.queue for view in store.sessions() for pool in view.pools for share in pool.report.queues}
    return Stopped(tuple(sorted(queues)), tuple(sorted(row.name for row in rows)))
