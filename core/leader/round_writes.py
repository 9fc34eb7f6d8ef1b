"""The write of a leader's round, to which wake-ups, workflows and admission each add a part."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import Change, WriteResult
    from callboard.core.leader.placement import Admitted
    from callboard.core.records import AssignReceipt

MOVES_MAX: Final = 2_000
"""Parts that together move more jobs get a write each, which must finish well within the leader's lease."""


class RoundWrite(NamedTuple):
    """Changes, to be stored with the assignment of the jobs that they make ready.

    Attributes:
        admitted: The jobs with keys or tenants that become ready.
        readies_others: Woken jobs or those of workflows become ready. The leader does not know their queues.
        needs_survey: The pools' current capacities matter, even if the leader is idle.
        permits: The ids and key specs of admitted jobs that may start at once.
    """

    changes: tuple[Change, ...] = ()
    admitted: Sequence[Admitted] = ()
    readies_others: bool = False
    needs_survey: bool = False
    permits: tuple[tuple[str, bytes], ...] = ()

    @property
    def moved(self) -> set[str]:
        """The jobs that it may move."""
        return {move.job_id for change in self.changes for move in change.moves}

    def leaves_jobs(self, receipt: AssignReceipt, *, is_surveyed: bool) -> bool:
        """Return whether it may have made jobs ready that its plan has neither assigned nor knowingly left."""
        if not all(receipt.written.done) and (self.admitted or self.readies_others):
            return True  # an earlier copy, which got no answer, may have
        foreseen = len(self.admitted) if is_surveyed else sum(receipt.assigned.values())
        return receipt.written.ready != foreseen

    def result_in(self, written: WriteResult) -> WriteResult:
        """Return this part's result, given that of a write which ended with it."""
        return written._replace(done=written.done[len(written.done) - len(self.changes) :])


def combined(first: RoundWrite, second: RoundWrite) -> RoundWrite | None:
    """Return both parts as one write, or None if they can't share one. Only the second may admit jobs.

    Conditions refer to the state before a write. So of two moves of one job, both would count as applied.
    """
    if not first.changes:
        return second
    earlier = first.moved
    later = second.moved
    if earlier and later and (len(earlier) + len(later) > MOVES_MAX or not earlier.isdisjoint(later)):
        return None
    return second._replace(
        changes=first.changes + second.changes, readies_others=first.readies_others or second.readies_others
    )
