"""Detection, without I/O, of a leader in the cluster backend that belongs to another store.

Two stores that use one backend share its election, so one of them has no leader. The usual cause is a copied store,
which has its original's settings. It is not possible to tell which came later. So a node that has seen its own store's
leader there keeps campaigning, and one that finds a foreign leader yields to that store, even across its restart.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

    from callboard.core.records import FenceView, NodeInfo, SessionView, Term

GIVE_WAY_S: Final = 600.0
"""Seconds for which a leaderless backend is left to the other store that used it."""
DOUBT_TTLS: Final = 3.0
"""The same wait, in lease TTLs, if the leader may be one of ours that can't reach the store."""


class ForeignLeader(NamedTuple):
    """A node's observations of the terms in its cluster backend.

    Attributes:
        number: The number of the last term checked.
        since_s: The time at which that term was first seen, by the boot clock.
        counter: Its owner's heartbeat counter in this store at that time; None if it has no session here.
        ours: Its owner leads this store.
        foreign_owner: The owner's boot id, once it is known to lead another store; otherwise empty.
        home: Some term belonged to this store, so this node never yields.
        stands_from_s: The time from which this node may campaign again.
    """

    number: int = 0
    since_s: float = 0.0
    counter: int | None = None
    ours: bool = False
    foreign_owner: str = ""
    home: bool = False
    stands_from_s: float = -math.inf


def checked(
    state: ForeignLeader, term: Term, fence: FenceView, session: SessionView | None, now_s: float, lease_ttl_s: float
) -> ForeignLeader:
    """Update the state after checking a current term that another node holds.

    Args:
        state: The previous state.
        term: The term that the backend reports.
        fence: The store's fence, read after the term.
        session: The owner's session, read after the term. A copied store has the original's, without new heartbeats.
        now_s: The boot clock.
        lease_ttl_s: Seconds that the owner may take to become known to the store.
    """
    counter = None if session is None else session.counter
    if term.number != state.number:
        state = state._replace(number=term.number, since_s=now_s, counter=counter, ours=False, foreign_owner="")
    if session is None:
        ours, patience_s = (fence.owner, fence.term_number) == (term.owner, term.number), lease_ttl_s
    else:
        ours, patience_s = counter != state.counter, session.ttl_s
    if ours:
        return state._replace(ours=True, foreign_owner="", home=True, stands_from_s=-math.inf)
    if now_s - state.since_s < patience_s:
        return state
    wait_s = GIVE_WAY_S if session is None else DOUBT_TTLS * lease_ttl_s
    return state._replace(foreign_owner=term.owner, stands_from_s=-math.inf if state.home else now_s + wait_s)


def checked_member(state: ForeignLeader, term: Term, now_s: float, lease_ttl_s: float) -> ForeignLeader:
    """Update a checked state for an owner that is a member of the cluster, and has no session in this store.

    A node registers only once it has a session, so that one is in another store. It might also have just ended here,
    which is why the long wait is left to `checked`.
    """
    stands_from_s = max(state.stands_from_s, now_s + DOUBT_TTLS * lease_ttl_s)
    return state._replace(foreign_owner=term.owner, stands_from_s=stands_from_s)


def unread(state: ForeignLeader) -> ForeignLeader:
    """Restart the observation of the term after a failed check, during which no heartbeat could be seen."""
    return state if state.ours else state._replace(number=0)


def leads_another(term: Term, fence: FenceView, sessions: Sequence[SessionView], strangers: Container[str]) -> bool:
    """Return True if, judging by a single check, a term's owner leads another store.

    Args:
        term: The current term in the backend.
        fence: The store's fence, read after the term.
        sessions: The store's sessions, read after the term.
        strangers: The boot ids of sessions found to serve another store, of which this one is a copy.
    """
    if any(view.info.boot_id == term.owner for view in sessions):
        return term.owner in strangers
    return (fence.owner, fence.term_number) != (term.owner, term.number)


def describe(leader: NodeInfo | None, option: str) -> str:
    """Return the message that another store's node leads, with the remedy.

    Args:
        leader: The leader as the backend lists it; None if it is gone.
        option: See `remedy`.
    """
    who = "" if leader is None else f" ({leader.node} on {leader.host})"
    return (
        f"a node of another store{who} leads in the cluster backend, so no node of this store can, and nothing "
        f"starts: {remedy(option)}"
    )


def remedy(option: str) -> str:
    """Return the remedy. `option` is the cluster address option that gives a store its own namespace."""
    return (
        "if the nodes are to share their jobs, give them the same store (--store, CALLBOARD_STORE or store=). "
        f"Otherwise give one store its own namespace: add ?{option}=NAME to the cluster's address of its nodes "
        "and programs, start them again, and run `callboard cluster adopt` with that address"
    )
