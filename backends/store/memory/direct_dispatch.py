"""Direct dispatch in the memory store; see `core/leader/direct_dispatch.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.leader.direct_dispatch import beats, dispatch_topic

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
    table.dispatch_rules = epoch, {rule.queue: rule for rule in rules if not alone}


def dispatch_target(table: Table, queue: str, now_ms: int, listened: Collection[str]) -> DispatchTarget | None:
    """Return the pool for a single pushed job, if its queue has a dispatch rule that still applies.

    Args:
        table: The table before the push.
        queue: The job's queue.
        now_ms: The store's time.
        listened: The topics that have listeners.
    """
    epoch, rule = table.dispatch_rules[0], table.dispatch_rules[1].get(queue)
    if rule is None or epoch is None or not _in_force(table, epoch) or _overtakes(table, queue):
        return None
    session = table.open_to(rule.session, queue)
    if session is None or not beats(now_ms - session.heartbeat_ms, session.ttl_s * 1000):
        return None
    room = session.free(rule.pool, queue)
    held = session.pools[rule.pool].capacity - room if rule.pool in session.pools else 0
    if min(room, rule.most - held) < 1 or dispatch_topic(rule.session, rule.pool) not in listened:
        return None
    return DispatchTarget(session, rule.pool, epoch)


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
