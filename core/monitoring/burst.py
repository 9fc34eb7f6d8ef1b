"""The decision when a node with `--burst` is done: none of its jobs runs, and none can start."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.monitoring.due_work import DueWork
    from callboard.core.records import SessionId, SessionView

QUIET_CHECKS: Final = 3
"""The checks in a row that must find nothing. A check takes several reads, between which a job can move."""
LEADER_S: Final = 15.0
"""The longest wait for a live leader's work. In a busy cluster it always has some."""
_RECHECKS_S: Final = 3.0
"""The time after a job's end in which the leader looks again at its waiters and compensations."""
_FAULT_MIN_S: Final = 60.0
_FAULT_TTLS: Final = 3


class BurstEnd(NamedTuple):
    """The end of a burst. An error makes the node's exit code 1."""

    warning: str = ""
    error: str = ""


class Burst:
    """What a node's checks have found since it last had a job."""

    def __init__(self, boot_id: str, ttl_s: float, now_s: float, *, may_lead: bool) -> None:
        """Start at the node's start. `ttl_s` is the longest time that a failover takes."""
        self._boot_id = boot_id
        self._ttl_s = ttl_s
        self._may_lead = may_lead
        self._active_s = now_s
        self._fault_s = now_s
        self._healthy_s = now_s
        self._checked_s = now_s
        self._quiet_checks = 0
        self._progress: tuple[int, ...] = ()
        self._counters: dict[SessionId, int] = {}
        self._alive_s: dict[SessionId, float] = {}

    def ahead_s(self, now_s: float) -> float:
        """Return the time within which the leader's next checks still count as due."""
        return max(max(self._active_s, self._fault_s) + _RECHECKS_S - now_s, 0.0)

    def busy(self, now_s: float) -> None:
        """Record that the node has a job, or is starting a worker process for one."""
        self._active_s = now_s
        self._healthy_s = now_s
        self._quiet_checks = 0

    def fault(self, problem: str, now_s: float) -> BurstEnd | None:
        """Record that the node can't work. Return an error if that has lasted too long."""
        self._fault_s = now_s
        self._quiet_checks = 0
        waited_s = now_s - self._healthy_s
        is_over = waited_s > max(_FAULT_MIN_S, _FAULT_TTLS * self._ttl_s)
        return BurstEnd(error=f"--burst gave up after {waited_s:.0f} s: {problem}") if is_over else None

    def idle(self, work: DueWork, sessions: Sequence[SessionView], leader: str, now_s: float) -> BurstEnd | None:
        """Record a check at which the node has no job, and return the end if it is done. `leader` is a boot id."""
        if work.progress != self._progress:
            self._progress = work.progress
            self.busy(now_s)
        is_due = bool(work.queues) or work.needs_leader
        silent = self._silent(sessions, now_s)
        has_leader = any(view.info.boot_id == leader and view not in silent for view in sessions)
        # Also with nothing due: only a leader expires and prunes jobs.
        if not has_leader and (is_due or self._may_lead):
            return self.fault("no node leads; `callboard status` says why", now_s)
        if holders := [view.info.node for view in silent if view.held]:
            return self.fault(f"node {holders[0]} is silent, and no leader has released its jobs", now_s)
        self._healthy_s = now_s
        self._quiet_checks = 0 if is_due else self._quiet_checks + 1
        if self._quiet_checks >= QUIET_CHECKS:
            return BurstEnd()
        if not is_due or now_s - max(self._active_s, self._fault_s) < LEADER_S:
            return None
        what = f"jobs of queue {min(work.queues)} are due" if work.queues else "the leader has work left"
        return BurstEnd(warning=f"{what}, but no job has started here for {LEADER_S:g} s; see `callboard status`")

    def _silent(self, sessions: Sequence[SessionView], now_s: float) -> list[SessionView]:
        """Return the other sessions that have shown no recent heartbeat. Their nodes may be dead."""
        self._alive_s = {
            view.session: self._alive_s.get(view.session, -math.inf)
            if self._counters.get(view.session, view.counter) == view.counter
            else self._checked_s
            for view in sessions
        }
        self._counters = {view.session: view.counter for view in sessions}
        self._checked_s = now_s
        self._ttl_s = max([self._ttl_s, *(view.ttl_s for view in sessions)])
        return [
            view
            for view in sessions
            if view.info.boot_id != self._boot_id
            and self._alive_s[view.session] < min(self._active_s, now_s - view.ttl_s / 2)
        ]
