"""Failure detection: sessions that get no new jobs because the leader suspects that their nodes are dead.

Only observations from the leader's own term count. A session is suspected if its heartbeat counter has stalled for half
its TTL. Until the counter first moves in this term, it is also suspected if its node is not a cluster member, or was
the previous leader: most deposed leaders are dead but still listed as members.

Heartbeats outrank membership, so a node that can't register gets jobs again after its next heartbeat. A member list
that is unavailable, or lacks the leader itself, is ignored. Suspicion only steers assignment: it ends no session,
revokes no job, and clears at the next heartbeat.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from callboard.core.leader.sessions import Watch
    from callboard.core.records import SessionId, SessionView, Survey

SUSPECT_SHARE: Final = 0.5
"""Fraction of the session TTL without a heartbeat after which a node is suspected. The usual gap is a quarter."""
MEMBER_SHARE: Final = 0.5
"""Fraction of the session TTL for which a silent node stays a cluster member."""


def absences(
    before: Mapping[SessionId, int],
    sessions: Iterable[SessionView],
    members: Collection[str] | None,
    leader: str,
    deposed: str = "",
) -> Mapping[SessionId, int]:
    """Return the sessions of non-members and of the previous leader, each with its counter when first noticed.

    Args:
        before: The previous result; empty at the start of a term.
        sessions: The sessions, read before the member list so that none is newer than it.
        members: The members' boot ids; None if the backend did not answer.
        leader: The leader's boot id. A member list without it is ignored.
        deposed: The previous leader's boot id; empty if there was none, or it was this node.
    """
    known = None if members is None or leader not in members else members
    return {
        view.session: before.get(view.session, view.counter)
        for view in sessions
        if view.info.boot_id == deposed or (known is not None and view.info.boot_id not in known)
    }


def suspects(sessions: Iterable[SessionView], watch: Watch, absent: Mapping[SessionId, int]) -> frozenset[SessionId]:
    """Return the sessions that get no new jobs for now."""
    return frozenset(view.session for view in sessions if _still(view, watch) or _gone(view, watch, absent))


def without(survey: Survey, suspected: Collection[SessionId]) -> Survey:
    """Return the survey without the suspected sessions."""
    if not suspected:
        return survey
    return survey._replace(sessions=tuple(view for view in survey.sessions if view.session not in suspected))


def _still(view: SessionView, watch: Watch) -> bool:
    seen = watch.seen.get(view.session)
    return seen is not None and seen.counter == view.counter and seen.still_s >= SUSPECT_SHARE * view.ttl_s


def _gone(view: SessionView, watch: Watch, absent: Mapping[SessionId, int]) -> bool:
    seen = watch.seen.get(view.session)
    return absent.get(view.session) == view.counter and not (seen is not None and seen.moved)
