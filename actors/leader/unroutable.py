"""The leader's rerouting of unroutable jobs; see `core/leader/unroutable.py`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import DISPATCHER
from callboard.actors.leader.held_jobs import release_some
from callboard.core.definitions.retry import next_pause_s
from callboard.core.definitions.signature_compat import A_FUNCTION, in_words
from callboard.core.leader import unroutable
from callboard.core.leader.pools import with_extra_capacity
from callboard.core.leader.unroutable import awaited
from callboard.core.records import JobState, PageMark

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.actors.framework.base import Parts
    from callboard.actors.leader.assigner import Assigner
    from callboard.core.ports import JobStore
    from callboard.core.records import AssignReceipt, Epoch, Plan, SessionId, SessionView, Survey, UnroutableJobs

AGAIN_S: Final = 0.05
"""Check interval while jobs wait for capacity on a node that can run them. It grows if they come back."""
OFFER_S: Final = 60.0
"""Interval for trying a job whose arguments match no registered signature: `**kwargs` may still accept them."""
_GIVEN_MAX: Final = 1_000
_MISSING: Final = {
    "unknown_job": "dispatcher.unknown_job",
    "unfit": "dispatcher.unknown_job",
    "no_key": "dispatcher.no_key",
    "not_sealed": "dispatcher.not_sealed",
}
_SHARE: Final = 10
"""Minimum ratio of interval to duration, so that slow checks take at most a tenth of the leader's time."""


class Rerouter:
    """One term's assigner of unroutable jobs. Used only by its Dispatcher's thread."""

    def __init__(self, parts: Parts, pause_s: float, assigner: Assigner) -> None:
        """Start with a check due. `pause_s` is the interval while nothing can be assigned."""
        self._parts = parts
        self._assigner = assigner
        self._pause_s = max(pause_s, AGAIN_S)
        self._check_at_s = -math.inf
        self._logged: frozenset[str] = frozenset()
        self._wait_s = AGAIN_S
        self._given: dict[str, int] = {}
        self._needs: dict[str, str] = {}
        self._offered_s: dict[str, float] = {}

    def due(self, now_s: float) -> bool:
        """Return whether a check is due."""
        return now_s >= self._check_at_s

    def assign(
        self,
        epoch: Epoch,
        survey: Survey,
        trusted: Survey,
        emptying: frozenset[SessionId],
        now_s: float,
        closed: frozenset[str] = frozenset(),
    ) -> tuple[AssignReceipt | None, float | None]:
        """Assign or release the jobs that can run. Return the receipt, and the seconds to the next check if it is soon.

        Costs one read if no jobs wait. Raises like `LeaderStore.assign`.

        Args:
            epoch: The leader's epoch.
            survey: The live sessions.
            trusted: Those that may receive jobs, without the jobs that use none of their capacity.
            emptying: Sessions kept free for an isolated job.
            now_s: The time by CLOCK_BOOTTIME.
            closed: Queues outside their opening hours.
        """
        found, has_released = release_some(self._parts.store, epoch, self._parts.store.unroutable_jobs())
        found = with_needs(self._parts.store, found, survey.sessions, self._needs)
        self._log_missing(found, survey)
        found = found._replace(groups=tuple(group for group in found.groups if group.queue not in closed))
        plan, more = unroutable.reroute(
            found, trusted.sessions, emptying, max_batch=self._assigner.most, offered=self._offers(found, now_s)
        )
        again_s = self._again_s(found, plan) if more or not plan.empty else None
        again_s = AGAIN_S if has_released else again_s
        took_s = self._parts.clock.boot_s() - now_s
        self._check_at_s = now_s + max(self._pause_s if again_s is None else again_s, _SHARE * took_s)
        if has_released:  # nothing else calls for the next page
            again_s = self._check_at_s - now_s
        if plan.empty:
            return None, again_s
        receipt = self._assigner.assign(epoch, with_extra_capacity(plan, survey))
        self._parts.emit(DISPATCHER, "dispatcher.unshelved", jobs=sum(receipt.assigned.values()))
        return receipt, again_s

    def _again_s(self, found: UnroutableJobs, plan: Plan) -> float:
        """Return the next interval, doubled whenever a group has not shrunk since jobs were assigned from it."""
        jobs = {group.list_name: group.jobs for group in found.groups}
        given = {reroute.list_name: jobs[reroute.list_name] for reroute in plan.reroutes}
        back = any(
            self._given.get(wait_list, unroutable.GROUP_COUNT_MAX) <= count < unroutable.GROUP_COUNT_MAX
            for wait_list, count in given.items()
        )
        self._wait_s = next_pause_s(self._wait_s, AGAIN_S, self._pause_s) if back else AGAIN_S
        if len(self._given) > _GIVEN_MAX:
            self._given = {}
        self._given |= given  # keep earlier counts: a job may cycle through several groups
        return self._wait_s

    def _offers(self, found: UnroutableJobs, now_s: float) -> frozenset[str]:
        """Return the wait lists with unmatched arguments that are due for a try on any node that defines the job."""
        unfit = {group.list_name for group in found.groups if group.need}
        self._offered_s = {wait_list: self._offered_s.get(wait_list, now_s) for wait_list in unfit}
        offers = frozenset(
            wait_list for wait_list, offered_s in self._offered_s.items() if now_s - offered_s >= OFFER_S
        )
        self._offered_s |= dict.fromkeys(offers, now_s)
        return offers

    def _log_missing(self, found: UnroutableJobs, survey: Survey) -> None:
        """Log each group that no node can run, once until that changes."""
        unknown = unroutable.unknown(found, survey.sessions)
        for group in unknown:
            if group.list_name not in self._logged:
                what = unroutable.missing(found, survey.sessions, group)
                more = {"needs": f"{A_FUNCTION}{in_words(group.need)}"} if what == "unfit" else {}
                self._parts.emit(
                    DISPATCHER, _MISSING[what], name=group.name, queue=group.queue, jobs=group.jobs, **more
                )
        self._logged = frozenset(group.list_name for group in unknown)


def with_needs(
    store: JobStore, found: UnroutableJobs, sessions: Iterable[SessionView], seen: dict[str, str] | None = None
) -> UnroutableJobs:
    """Add the signature requirement to each group whose arguments no session accepts, by reading one of its jobs.

    Args:
        store: The job store.
        found: Its unroutable groups.
        sessions: The live sessions.
        seen: A cache of requirements by wait list, updated in place. An empty value means that there is none.
    """
    seen = {} if seen is None else seen
    needs: dict[str, str] = {}
    for group in unroutable.unexplained(found, sessions):
        wait_list = group.list_name
        if wait_list not in seen:
            page = store.in_order(JobState.DELAYED, group.queue, 1, PageMark(0, 0, wait_list)).jobs
            if not page or page[0].list_name != wait_list:  # they have just gone
                continue
            seen[wait_list] = awaited(page[0])
        needs[wait_list] = seen[wait_list]
    if not any(needs.values()):
        return found
    return found._replace(groups=tuple(group._replace(need=needs.get(group.list_name, "")) for group in found.groups))
