"""Leader election as a pure state machine: events in, actions out.

Leadership is a deadline, never a boolean. A term is trusted until `attempt start + granted ttl - margin` on the
machine's boot clock. The attempt starts when this module requests it, so a late answer can't extend the trust. Before
each operation, the leader compares the clock with the deadline of the last `Lead` or `Trust`. An error, a timeout or a
late answer adds no trust, and when the trust runs out the node steps down.

One attempt (a campaign, a renewal, a resignation) is outstanding at a time, and its reply names it. A win that comes
too late, or for an attempt that was given up, is resigned. The Elector actor carries the actions out in their order.
"""

from __future__ import annotations

import math
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.errors import InvalidArgument
from callboard.core.messages import (
    Campaign,
    CampaignAnswer,
    ClusterChanged,
    ElectionTick,
    Lead,
    Progress,
    Renew,
    RenewAnswer,
    Resign,
    ResignAnswer,
    Resigned,
    StepDown,
    TermLost,
    Trust,
)
from callboard.core.records import Term

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.records import NodeInfo

TTL_MIN_S: Final = 0.05
TTL_MAX_S: Final = 3_600.0
RETRY_MAX_S: Final = 1.0
"""The longest interval between a follower's campaigns, in case the backend's watch misses a change."""
CANDIDATES_MAX: Final = 5
"""The default number of candidates."""
PATIENCE_S: Final = 1.0
"""Seconds without a leader after which a node campaigns even if it is not a candidate."""


class Role(Enum):
    """This node's role in the election."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"
    RESIGNING = "resigning"
    STOPPED = "stopped"  # final; a late win is still resigned


class StopRequested(NamedTuple):
    """A request to stop leading and never campaign again."""


class WakeAt(NamedTuple):
    """A request for an ElectionTick at this boot clock time. It replaces the previous request."""

    at_s: float


Event = (
    ElectionTick | CampaignAnswer | RenewAnswer | ResignAnswer | ClusterChanged | Progress | TermLost | StopRequested
)
"""ElectionTick is due at the last WakeAt, and harmless at any other time."""
Action = Campaign | Renew | Resign | Lead | Trust | StepDown | WakeAt | Resigned
"""Campaign, Renew and Resign each expect a reply with the same attempt number."""


class Outstanding(NamedTuple):
    """The one attempt that waits for its reply."""

    attempt: int
    started_s: float


class Election(NamedTuple):
    """The election's state, created by `start` and advanced by `step`.

    Attributes:
        spare_renewals: See `start`.
        attempt: The number of the last attempt.
        outstanding: The attempt that awaits its reply. The role determines its kind.
        trusted_until_s: The deadline of the term's trust; meaningful only with a term.
        renew_at_s: The time of the next renewal.
        retry_at_s: The time of the next campaign.
        not_before_s: The earliest time to which a hint can advance a campaign.
        campaigned_s: The time at which the last campaign began.
        renewals_left: The renewals that may begin before the Dispatcher reports progress again.
        stalled: Leadership was lost because the Dispatcher stalled. There is no campaign until it makes progress.
        hinted: Leadership may have changed since the outstanding campaign began.
        wake_at_s: The last WakeAt, so that it is not repeated.
    """

    owner: str
    ttl_s: float
    spare_renewals: int = 0
    role: Role = Role.FOLLOWER
    attempt: int = 0
    outstanding: Outstanding | None = None
    term: Term | None = None
    trusted_until_s: float = -math.inf
    renew_at_s: float = math.inf
    retry_at_s: float = -math.inf
    not_before_s: float = -math.inf
    campaigned_s: float = -math.inf
    renewals_left: int = 0
    stalled: bool = False
    hinted: bool = False
    stopping: bool = False
    wake_at_s: float | None = None


def start(owner: str, ttl_s: float, *, spare_renewals: int = 0) -> Election:
    """Return the initial state: a follower that campaigns at its first ElectionTick.

    Args:
        owner: Boot id of the node.
        ttl_s: How long the backend is asked to keep a term, 0.05 to 3,600 s.
        spare_renewals: The renewals in a row that need no new report of progress.

    Raises:
        InvalidArgument: ttl_s is out of range.
    """
    if not TTL_MIN_S <= ttl_s <= TTL_MAX_S:
        raise InvalidArgument(f"the election's ttl must be {TTL_MIN_S} to {TTL_MAX_S:,.0f} seconds, not {ttl_s!r}")
    return Election(owner, ttl_s, spare_renewals)


def answer_to(request: Campaign | Renew | Resign, result: object) -> CampaignAnswer | RenewAnswer | ResignAnswer:
    """Return the answer to a request: what the backend returned, or the error that it raised."""
    error = str(result) or type(result).__name__ if isinstance(result, Exception) else ""
    match request:
        case Campaign(attempt):
            return CampaignAnswer(attempt, result if isinstance(result, Term) else None, error)
        case Renew(attempt):
            return RenewAnswer(attempt, result is True, error)
        case Resign(attempt):
            return ResignAnswer(attempt, error)


def margin_s(ttl_s: float) -> float:
    """Return the seconds by which trust ends before the TTL: 10 %, at least 0.5 s, or 20 % of a TTL under 2 s."""
    return ttl_s * 0.2 if ttl_s < 2.0 else max(0.5, ttl_s * 0.1)  # noqa: PLR2004 - named in the docstring


def trusted_until(started_s: float, ttl_s: float) -> float:
    """Return the trust deadline for an attempt begun at `started_s`, however late its answer came."""
    return started_s + ttl_s - margin_s(ttl_s)


def step(state: Election, event: Event, now_s: float, draw: float = 0.5) -> tuple[Election, tuple[Action, ...]]:
    """Advance the election by one event.

    Args:
        state: The state from `start` or the previous step.
        event: The event to handle.
        now_s: The boot clock, read after the event was received.
        draw: A random number in [0, 1), new for each call: spreads the campaigns of many nodes.

    Returns:
        The next state, and the actions to carry out in this order.
    """
    run = _Step(state, now_s, draw)
    run.expire()
    run.handle(event)
    run.request_if_due()
    run.set_alarm()
    return run.state, tuple(run.actions)


class _Step:
    """One call of `step`: a state that is replaced as it goes, and the actions so far."""

    __slots__ = ("actions", "draw", "now_s", "state")

    def __init__(self, state: Election, now_s: float, draw: float) -> None:
        self.state = state
        self.now_s = now_s
        self.draw = draw
        self.actions: list[Action] = []

    # Timeouts and timers

    def expire(self) -> None:
        """Handle expired trust, and an attempt that has timed out."""
        state = self.state
        if state.role is Role.LEADER and self.now_s >= state.trusted_until_s:
            stalled = state.outstanding is None and not state.renewals_left
            self.step_down("the dispatcher stands still" if stalled else "trust ran out", resign=True, stalled=stalled)
        elif state.outstanding is not None and self.now_s >= state.outstanding.started_s + state.ttl_s:
            if state.role is Role.CANDIDATE:
                self.follow()
            elif state.role is Role.RESIGNING:
                self.resigned()

    def request_if_due(self) -> None:
        """Campaign or renew, when it is time and nothing is outstanding."""
        state = self.state
        if state.outstanding is not None:
            return
        if state.role is Role.FOLLOWER and self.now_s >= state.retry_at_s and not state.stalled:
            attempt = self.begin(Role.CANDIDATE)
            self.state = self.state._replace(campaigned_s=self.now_s, hinted=False)
            self.actions.append(Campaign(attempt, state.ttl_s))
        # Renewal needs progress: with a stalled Dispatcher the term is useless, even if the Elector could renew it.
        elif state.term is not None and self.now_s >= state.renew_at_s and state.renewals_left:
            attempt = self.begin(Role.LEADER)
            renew_at_s = self.now_s + state.term.ttl_s / 3
            self.state = self.state._replace(renewals_left=state.renewals_left - 1, renew_at_s=renew_at_s)
            self.actions.append(Renew(attempt, state.term, state.term.ttl_s))  # what was granted

    def set_alarm(self) -> None:
        at_s = self._next_instant()
        if at_s != self.state.wake_at_s:
            self.state = self.state._replace(wake_at_s=at_s)
            if at_s is not None:
                self.actions.append(WakeAt(at_s))

    def _next_instant(self) -> float | None:
        state = self.state
        if state.role is Role.LEADER:
            waits = state.outstanding is not None or not state.renewals_left
            return state.trusted_until_s if waits else min(state.renew_at_s, state.trusted_until_s)
        if state.outstanding is not None:
            return state.outstanding.started_s + state.ttl_s
        if state.role is Role.FOLLOWER and not state.stalled:
            return state.retry_at_s
        return None

    # Events

    def handle(self, event: Event) -> None:
        """Route an event. Answers carry their attempt's number, and all other events go to `handle_event`."""
        match event:
            case CampaignAnswer(attempt, term):
                self.lost(attempt) if term is None else self.won(attempt, term)
            case RenewAnswer(attempt, kept, error):
                self.renewed(attempt) if kept else self.not_renewed(attempt, refused=not error)
            case ResignAnswer(attempt):
                self.resign_ended(attempt)
            case _:
                self.handle_event(event)

    def handle_event(self, event: Event) -> None:
        """Handle an event that is not an answer."""
        match event:
            case ClusterChanged():
                self.hint()
            case Progress():
                self.progressed()
            case TermLost(term, reason):
                self.store_refused(term, reason)
            case StopRequested():
                self.stop()
            case _:  # ElectionTick: time alone decides
                pass

    def won(self, attempt: int, term: Term) -> None:
        state = self.state
        if not self.answers(attempt, Role.CANDIDATE):
            self._won_unasked(term)
            return
        until_s = trusted_until(self._started_s(), term.ttl_s)
        fit = math.isfinite(until_s) and term.ttl_s > 0 and term.owner == state.owner
        if state.stopping or not fit or self.now_s >= until_s:
            self.resign(term)
            return
        self.state = state._replace(
            role=Role.LEADER,
            outstanding=None,
            term=term,
            trusted_until_s=until_s,
            renew_at_s=self._started_s() + term.ttl_s / 3,
            renewals_left=state.spare_renewals,
        )
        self.actions.append(Lead(term, until_s))

    def _won_unasked(self, term: Term) -> None:
        """Resign a term won by an abandoned attempt, so that it does not block others unused."""
        state = self.state
        if state.term is not None and (term.number, term.handle) == (state.term.number, state.term.handle):
            return  # a duplicate reply for the current term
        if state.role is Role.LEADER and state.term is not None and term.number > state.term.number:
            self.step_down("the backend granted a later term", resign=False)
        self.actions.append(Resign(self._next_attempt(), term))

    def lost(self, attempt: int) -> None:
        if self.answers(attempt, Role.CANDIDATE):
            self.follow()

    def resign_ended(self, attempt: int) -> None:
        if self.answers(attempt, Role.RESIGNING):
            self.resigned()

    def progressed(self) -> None:
        self.state = self.state._replace(renewals_left=1 + self.state.spare_renewals, stalled=False)

    def renewed(self, attempt: int) -> None:
        state = self.state
        if self.answers(attempt, Role.LEADER) and state.term is not None:
            until_s = max(state.trusted_until_s, trusted_until(self._started_s(), state.term.ttl_s))
            self.state = state._replace(outstanding=None, trusted_until_s=until_s)
            self.actions.append(Trust(state.term, until_s))

    def not_renewed(self, attempt: int, *, refused: bool) -> None:
        state = self.state
        if not self.answers(attempt, Role.LEADER) or state.term is None:
            return
        if refused:
            self.step_down("the backend refused the renewal", resign=False)
            return
        # The retry may reuse the progress report of the failed attempt.
        self.state = state._replace(
            outstanding=None,
            renewals_left=max(state.renewals_left, 1),
            renew_at_s=self.now_s + state.term.ttl_s / 10,
        )

    def hint(self) -> None:
        state = self.state
        if state.role is Role.CANDIDATE:
            self.state = state._replace(hinted=True)
        elif state.role is Role.FOLLOWER:
            self.state = state._replace(retry_at_s=min(state.retry_at_s, self._soon_s()))

    def store_refused(self, term: Term, reason: str) -> None:
        state = self.state
        if state.role is Role.LEADER and state.term is not None and state.term.number == term.number:
            # A hint would bring the same refusal in a loop: wait for about a ttl.
            later_s = self.now_s + state.ttl_s * (0.5 + self.draw)
            self.state = state._replace(not_before_s=later_s)
            self.step_down(f"the store refused the term: {reason}"[:500], resign=True)

    def stop(self) -> None:
        state = self.state._replace(stopping=True)
        self.state = state
        if state.role is Role.LEADER:
            self.step_down("the node is stopping", resign=True)
        elif state.role is Role.FOLLOWER:
            self.follow()

    # Changes of role

    def step_down(self, reason: str, *, resign: bool, stalled: bool = False) -> None:
        term = self.state.term
        if term is None:
            return
        self.actions.append(StepDown(reason, term))
        self.state = self.state._replace(outstanding=None, term=None, trusted_until_s=-math.inf, stalled=stalled)
        if resign:
            self.resign(term)
        else:
            self.follow()

    def resign(self, term: Term) -> None:
        attempt = self.begin(Role.RESIGNING)
        self.actions.append(Resign(attempt, term))

    def resigned(self) -> None:
        """Delay the next campaign so that others go first, as the cause of the resignation may persist."""
        self.state = self.state._replace(not_before_s=max(self.state.not_before_s, self.now_s + self._retry_s()))
        self.follow()

    def follow(self) -> None:
        state = self.state
        if state.stopping:
            self.state = state._replace(role=Role.STOPPED, outstanding=None)
            self.actions.append(Resigned())
            return
        wait_s = self.now_s + self._retry_s()
        retry_at_s = max(self._soon_s() if state.hinted else wait_s, state.not_before_s)
        self.state = state._replace(role=Role.FOLLOWER, outstanding=None, retry_at_s=retry_at_s, hinted=False)

    # Helpers

    def answers(self, attempt: int, role: Role) -> bool:
        """Return True if a reply belongs to the outstanding attempt of this role."""
        state = self.state
        return state.role is role and state.outstanding is not None and state.outstanding.attempt == attempt

    def begin(self, role: Role) -> int:
        attempt = self._next_attempt()
        self.state = self.state._replace(role=role, outstanding=Outstanding(attempt, self.now_s))
        return attempt

    def _next_attempt(self) -> int:
        self.state = self.state._replace(attempt=self.state.attempt + 1)
        return self.state.attempt

    def _started_s(self) -> float:
        outstanding = self.state.outstanding
        return self.now_s if outstanding is None else outstanding.started_s

    def _retry_s(self) -> float:
        return min(RETRY_MAX_S, self.state.ttl_s / 3) * (0.5 + self.draw / 2)

    def _soon_s(self) -> float:
        """Return the campaign time after a hint: now plus a little jitter, but not right after the last campaign."""
        state = self.state
        spread_s = min(0.05, state.ttl_s / 20) * self.draw
        return max(self.now_s + spread_s, state.campaigned_s + min(0.1, state.ttl_s / 10), state.not_before_s)


# The choice of election candidates in a large cluster: the oldest few nodes, and others only if there is no leader.
# Each campaign is a write to the coordination service, and each vacancy is a race of all candidates. With few
# candidates, both cost the same for 5 nodes as for 500. The rule only keeps nodes from campaigning; the backend still
# picks the leader, so nodes may safely disagree about it. Choosing the oldest means that a node that joins or restarts
# displaces no candidate.


class Candidate(NamedTuple):
    """A node's view of its own candidacy.

    Attributes:
        stands: It was a candidate at its last check of the members.
        check_at_s: The time of the next such check, by the boot clock.
        leaderless_s: The time since which no leader was seen; None if the last check saw one.
    """

    stands: bool = True
    check_at_s: float = -math.inf
    leaderless_s: float | None = None


def checked(
    state: Candidate, me: NodeInfo, members: Iterable[NodeInfo], candidates_max: int, check_at_s: float
) -> Candidate:
    """Update the candidacy from the list of members.

    Args:
        state: The previous state.
        me: This node. It counts even if it is not a member yet.
        members: The members that the backend lists.
        candidates_max: The number of candidates, at least 1.
        check_at_s: The time of the next check.
    """
    before = {(info.started_ms, info.boot_id) for info in members if info.boot_id != me.boot_id}
    older = sum(rank < (me.started_ms, me.boot_id) for rank in before)
    return state._replace(stands=older < candidates_max, check_at_s=check_at_s)


def may_campaign(state: Candidate, now_s: float, *, led: bool) -> tuple[Candidate, bool]:
    """Return the new state, and whether a node that is not a candidate may campaign anyway.

    Args:
        state: The previous state.
        now_s: The boot clock.
        led: The backend has just reported a leader.
    """
    if led:
        return state._replace(leaderless_s=None), False
    since_s = now_s if state.leaderless_s is None else state.leaderless_s
    return state._replace(leaderless_s=since_s), now_s - since_s >= PATIENCE_S
