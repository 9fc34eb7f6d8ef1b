"""The leader's wait for a notification, as the last part of a plan's transaction; see `LeaderStore.assign`.

The store keeps a flag that the leader waits, a flag for each queue that it saw empty (`idle`), and its dispatch rules.
Other transactions read those flags to decide whether to notify it (`Tx.wake`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.records import LeaderWait

from .tx import Part

if TYPE_CHECKING:
    from collections.abc import Collection, Container

    from callboard.core.records import DirectDispatch, Epoch, Plan

    from .tx import Call, Tx


class WaitResult(NamedTuple):
    """The fields of `AssignReceipt` that concern the wait."""

    idle: bool = False
    still_waits: bool = False


class WaitPart(Part):
    """The part of `LeaderStore.assign` that follows `Plan.wait`."""

    _stored_rules: tuple[Epoch, tuple[DirectDispatch, ...]] | None = None
    """The rules of the last wait that began, unless its commit is in doubt."""

    def _announce_missed(self, tx: Tx) -> None:
        """After the commit, announce the ready jobs of idle queues to this process. Requires `tx.announces`."""
        raise NotImplementedError

    def _wait_reads(self, epoch: Epoch, plan: Plan) -> list[Call]:
        """Return the reads of `_set_wait` that can be sent with the transaction's opening."""
        if self._may_wait_already(epoch, plan):
            return [("leader.backlogged",)]
        return [("leader.idle_queues",)] if plan.wait is LeaderWait.BEGIN and plan.empty and not plan.changes else []

    def _may_wait_already(self, epoch: Epoch, plan: Plan) -> bool:
        """Return whether the plan's wait may be the last one again. Only on PostgreSQL does that outlast a round."""
        return (
            plan.wait is LeaderWait.BEGIN
            and plan.backlogged is not None
            and bool(plan.jobs or plan.backlogged)  # an idle leader stores its rules anew
            and "leader.backlogged" in self._dialect.statements
            and self._stored_rules == (epoch, plan.dispatch_rules)
        )

    def _set_wait(self, tx: Tx, epoch: Epoch, plan: Plan, assigned: int, dry: Collection[str]) -> WaitResult:
        """Begin, keep or end the wait after `assigned` jobs. The `dry` queues had fewer jobs than the plan wanted."""
        if plan.wait is LeaderWait.END:
            tx.set_waiting(0)
        if plan.wait is not LeaderWait.BEGIN:
            return WaitResult()

        # After a plan that fell short, the leader is wrong about what is left.
        backlogged = plan.backlogged if assigned == plan.jobs else None
        if self._may_wait_already(epoch, plan):
            found = tx.run("leader.backlogged").fetchone()
            if found is not None and frozenset(found[0]) == backlogged:
                return WaitResult(idle=not backlogged, still_waits=True)

        if backlogged is not None and tx.announces:
            # In a steady stream there mostly is a job that came after the survey. If it counted as a backlog, one full
            # round would follow the other.
            self._announce_missed(tx)
            idle = _wait(tx, backlogged=backlogged)
        else:
            idle = _wait(tx, dry=dry if tx.concurrent else ())
            tx.recheck()
        self._stored_rules = None
        self._store_dispatches(tx, epoch, plan.dispatch_rules)
        return WaitResult(idle)

    def _wait_committed(self, epoch: Epoch, plan: Plan) -> None:
        if plan.wait is LeaderWait.BEGIN:
            self._stored_rules = epoch, plan.dispatch_rules


def _wait(tx: Tx, *, backlogged: Container[str] | None = None, dry: Collection[str] = ()) -> bool:
    """Mark the leader as waiting, and the queues without a backlog as idle, so that a push into one notifies it.

    A queue has a backlog if it has ready jobs and, where that is given, is among the `backlogged`. The leader is
    notified at once if one was idle so far: a slot that became free since the survey has notified nobody. The same
    applies to a `dry` queue, whose jobs other transactions had locked. Returns True if no queue has a backlog.
    """
    idle = True
    missed = False
    tx.set_waiting(1)
    changed: list[tuple[int, str]] = []
    for queue, was_idle, has_ready in tx.run("leader.idle_queues").fetchall():
        has_backlog = bool(has_ready) and (backlogged is None or queue in backlogged)
        idle = idle and not has_backlog
        missed = missed or (has_backlog and bool(was_idle or queue in dry))
        if bool(was_idle) is has_backlog:
            changed.append((int(not has_backlog), queue))
    tx.many("leader.set_idle", changed)
    if missed:
        tx.topics.add("leader")
    return idle
