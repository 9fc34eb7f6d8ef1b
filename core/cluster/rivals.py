"""Whether the cluster backend is led for another store: decided without I/O.

Two stores that name one backend share its election, so one of them has no leader. A copy of a store is the usual case:
it has the settings of its original. Nobody can tell for sure which of the two came later. So who has seen its own store
led there goes on, and who finds another one's leader there lets that store lead again, also after a restart.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container, Sequence

    from callboard.core.records import FenceView, NodeInfo, SessionView, Term

GIVE_WAY_S: Final = 600.0
"""How long a backend that another store has used is left to it, once nobody leads there."""
DOUBT_TTLS: Final = 3.0
"""The same, in ttls of a lease, where the leader may be one of ours that can't reach the store."""


class Rivalry(NamedTuple):
    """What a node has seen of the terms in its cluster backend.

    Attributes:
        number: of the last term that was looked at.
        since_s: since when that has been watched; by the boot clock.
        counter: its owner's heartbeats in this store then; None: it has no session here.
        ours: its owner leads this store.
        rival: boot id of the owner, once it is known to lead another store; empty if it does not.
        home: some term was ours: this node lets nobody else go first.
        stands_from_s: when this node may campaign again.
    """

    number: int = 0
    since_s: float = 0.0
    counter: int | None = None
    ours: bool = False
    rival: str = ""
    home: bool = False
    stands_from_s: float = -math.inf


def looked(state: Rivalry, term: Term, fence: FenceView, session: SessionView | None, now_s: float,
           lease_ttl_s: float) -> Rivalry:
    """After a look at a term in force that is not this node's own.

    Args:
        state: as before.
        term: as the backend tells it.
        fence: the store's, read after the term.
        session: that of the term's owner in the store, read after the term; a copy has its original's, standing still.
        now_s: the boot clock.
        lease_ttl_s: how long the owner may take until the store knows it.
    """
    counter = None if session is None else session.counter
    if term.number != state.number:
        state = state._replace(number=term.number, since_s=now_s, counter=counter, ours=False, rival="")
    if session is None:
        ours, patience_s = (fence.owner, fence.term_number) == (term.owner, term.number), lease_ttl_s
    else:
        ours, patience_s = counter != state.counter, session.ttl_s
    if ours:
        return state._replace(ours=True, rival="", home=True, stands_from_s=-math.inf)
    if now_s - state.since_s < patience_s:
        return state
    wait_s = GIVE_WAY_S if session is None else DOUBT_TTLS * lease_ttl_s
    return state._replace(rival=term.owner, stands_from_s=-math.inf if state.home else now_s + wait_s)


def unread(state: Rivalry) -> Rivalry:
    """After a look that failed: the term is watched anew, as nobody could have been seen to beat."""
    return state if state.ours else state._replace(number=0)


def leads_another(term: Term, fence: FenceView, sessions: Sequence[SessionView], strangers: Container[str]) -> bool:
    """Whether a term's owner leads another store, at one look.

    Args:
        term: in force, by the backend's word.
        fence: the store's, read after that.
        sessions: the store's, read after that.
        strangers: boot ids among the sessions that were found to serve another store, of which this is a copy.
    """
    if any(view.info.boot_id == term.owner for view in sessions):
        return term.owner in strangers
    return (fence.owner, fence.term_number) != (term.owner, term.number)


def told(leader: NodeInfo | None, option: str) -> str:
    """That another store's node leads, and what to do.

    Args:
        leader: as the backend lists it; None: it is not there any more.
        option: see `remedy`.
    """
    who = "" if leader is None else f" ({leader.node} on {leader.host})"
    return (f"a node of another store{who} leads in the cluster backend, so no node of this store can, and nothing "
            f"starts: {remedy(option)}")


def remedy(option: str) -> str:
    """What to do; `option`: of the cluster's address, gives a store a place of its own."""
    return (f"give one of the two stores a place of its own: add ?{option}=NAME to the cluster's address of its nodes "
            "and programs, start them again, and run `callboard cluster adopt` with that address")
