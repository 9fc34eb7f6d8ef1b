"""Direct dispatch in the memory store; see `core/leader/direct_dispatch.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.leader.direct_dispatch import beats, dispatch_topic
from callboard.core.leader.dispatch_rules import PoolLoad, by_queue, spread

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from callboard.core.records import DirectDispatch, Epoch

    from .rows import JobRow, SessionRow
    from .table import Table


class DispatchTarget(NamedTuple):
    """The pool that receives a pushed job, and the epoch of the rule that chose it."""

    session: SessionRow
    pool: str
    epoch: Epoch


def set_dispatch_rules(table: Table, epoch: Epoch, rules: Sequence[DirectDispatch]) -> None:
    """Replace the dispatch rules. None are kept while an isolated job waits for an idle node."""
    alone = any(queue.isolated and not queue.paused for queue in table.queues.values())
    table.dispatch_rules = epoch, {} if alone else by_queue(rules)


def load_of(table: Table, rule: DirectDispatch) -> PoolLoad:
    """Return the load of a rule's pool. It has no room if it may get no job of the queue."""
    session = table.open_to(rule.session, rule.queue)
    if session is None or rule.pool not in session.pools:
        return PoolLoad(held=0, free=0)
    free = session.free(rule.pool, rule.queue)
    return PoolLoad(session.pools[rule.pool].capacity - free, free)


def dispatch_target(table: Table, queue: str, now_ms: int, listened: Collection[str]) -> DispatchTarget | None:
    """Return the pool for a single pushed job, if its queue has a dispatch rule that still applies.

    Args:
        table: The table before the push.
        queue: The job's queue.
        now_ms: The store's time.
        listened: The topics that have listeners.
    """
    epoch, rules_of = table.dispatch_rules
    rules = rules_of.get(queue)
    if rules is None or epoch is None or not _in_force(table, epoch) or _overtakes(table, queue):
        return None
    for target in spread(1, rules, [load_of(table, rule) for rule in rules]):
        session = table.sessions[target.session]
        is_alive = beats(now_ms - session.heartbeat_ms, session.ttl_s * 1000)
        if is_alive and dispatch_topic(target.session, target.pool) in listened:
            return DispatchTarget(session, target.pool, epoch)
    return None


def _in_force(table: Table, epoch: Epoch) -> bool:
    return table.waiting and table.epoch == epoch


def _overtakes(table: Table, queue: str) -> bool:
    return table.queue(queue).has_waiting()


def dispatch_job(table: Table, row: JobRow, target: DispatchTarget, now_ms: int) -> str:
    """Assign the new job to the pool as running, and return the topic to notify."""
    token = table.next_token(target.epoch)
    table.queue(row.job.queue).ready.pop()  # the only entry; if left, it would match when the job is ready again
    table.give(row, target.session, token, now_ms)
    table.take(row, now_ms)
    table.made_ready.discard(row.job.queue)
    target.session.given.setdefault(target.pool, []).append(row.taken(token))
    return dispatch_topic(target.session.session, target.pool)
