"""Which nodes live, which of them a client reaches by their sockets, and which of those serve its store.

A copy of a store has its original's sessions, too. On the same machine they lead to the original's nodes, which must
hear nothing that is meant for the copy. So a client has each node beat before it says anything else to it: only a node
of this store moves a counter here. The same holds for nodes elsewhere, if the cluster backend is another service: the
copy may name that of its original.
"""

from __future__ import annotations

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakKeyDictionary

from callboard.backends.processes import Processes
from callboard.control.socket_client import ask, is_ours
from callboard.core.errors import QueueError, Unavailable
from callboard.core.messages import AskStatus, Done

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.control.broadcast_client import BroadcastClient
    from callboard.core.messages import Message
    from callboard.core.ports import JobStore
    from callboard.core.records import SessionView

BEAT_S: Final = 2.0
"""How long a node may take for a beat."""
BEATS: Final = 2
"""Before a node counts as another store's: behind some proxies, reads lag behind writes."""
LOOK_S: Final = 0.02
"""Between two looks whether nodes elsewhere have beaten: nothing tells of that."""
ASKED_AT_ONCE: Final = 16
_seen: WeakKeyDictionary[JobStore, dict[str, int | None]] = WeakKeyDictionary()
"""By store and boot id: None for a node of this store; else the counter that stood still here while the node beat."""


class Nearby(NamedTuple):
    """What is known of the nodes that a store names, by their boot ids. Those in none are asked by broadcast.

    Attributes:
        ours: they serve it, and their sockets are in reach.
        strangers: they serve another one: this is a copy of that, or that of this.
        silent: they did not answer, or did not beat here, and are told nothing.
    """

    ours: frozenset[str]
    strangers: frozenset[str]
    silent: frozenset[str]

    def reaches(self, view: SessionView) -> bool:
        """Whether to tell this node something by its socket. Raises Unavailable where it should be told nothing."""
        boot_id, about = view.info.boot_id, f"node {view.info.node}"
        if boot_id in self.strangers:
            raise Unavailable(f"{about} serves another store, of which this one is a copy, or the other way round")
        if boot_id in self.silent:
            raise Unavailable(f"{about} on {view.info.host} does not answer")
        return boot_id in self.ours


def living(store: JobStore) -> tuple[SessionView, ...]:
    """Open sessions, but for those of nodes of this machine that are dead: with no leader, nobody has ended them yet.

    Raises:
        StoreUnavailable: Raised when the store can't be reached.
    """
    has_ended = Processes().has_ended
    return tuple(view for view in store.sessions() if not has_ended(view.info.boot_id))


def live_nodes(store: JobStore, broadcasts: BroadcastClient) -> tuple[list[SessionView], Nearby]:
    """Live nodes: those whose sockets can be reached before others, the leader's first; and what is known of them.

    Arguments and errors as for `nearby`.
    """
    found = list(living(store))
    near = nearby(store, found, broadcasts)
    found = [view for view in found if view.info.boot_id not in near.strangers]
    if len(found) > 1:
        owner = store.fence().owner
        found.sort(key=lambda view: (view.info.boot_id not in near.ours, view.info.boot_id != owner, view.info.node))
    return found, near


def is_near(view: SessionView) -> bool:
    """On this machine, and of this user."""
    return view.info.host == socket.gethostname()[:255] and bool(view.info.socket) and is_ours(view.info.socket)


def nearby(store: JobStore, views: Sequence[SessionView], broadcasts: BroadcastClient) -> Nearby:
    """Whom of these nodes a client can tell something, and how. Each is asked once while the store is open.

    Args:
        store: whose nodes they should be.
        views: as read from it just now.
        broadcasts: the way to nodes elsewhere.

    Raises:
        StoreUnavailable: Raised when the store can't be reached.
    """
    seen, silent = _seen.setdefault(store, {}), set[str]()
    for view in views:
        if seen.get(view.info.boot_id, view.counter) != view.counter:
            seen[view.info.boot_id] = None  # it has moved after all
    near = [view for view in views if is_near(view)]
    here = {view.info.boot_id for view in near}
    asked = [view for view in near if view.info.boot_id not in seen]
    for _ in range(BEATS):
        asked = _beat(store, asked, seen, silent)
    if broadcasts.apart:
        far = [view for view in views if view.info.boot_id not in here | seen.keys()]
        _beat_far(store, far, broadcasts, seen, silent)
    ours = {boot_id for boot_id in here if seen.get(boot_id, 0) is None}
    strangers = {view.info.boot_id for view in views if seen.get(view.info.boot_id) is not None}
    return Nearby(frozenset(ours), frozenset(strangers), frozenset(silent))


def _beat_far(store: JobStore, views: Sequence[SessionView], broadcasts: BroadcastClient, seen: dict[str, int | None],
              silent: set[str]) -> None:
    """Have all nodes of the cluster beat, and note which of these do so here."""
    left = {view.info.boot_id: view.counter for view in views}
    end_s = time.monotonic() + BEAT_S
    try:
        if left:
            broadcasts.nudge()
    except QueueError:  # nobody there can be asked anything
        end_s = 0.0
    while left and time.monotonic() < end_s:
        time.sleep(LOOK_S)
        for view in store.sessions():
            if left.get(view.info.boot_id, view.counter) != view.counter:
                seen[view.info.boot_id] = None
                del left[view.info.boot_id]
    silent.update(left)


def _beat(store: JobStore, views: Sequence[SessionView], seen: dict[str, int | None],
          silent: set[str]) -> list[SessionView]:
    """Have these nodes beat, and note what is seen of it, or who is silent; those whose counters stand still."""
    if not views:
        return []
    with ThreadPoolExecutor(min(len(views), ASKED_AT_ONCE), "callboard-beat") as pool:
        answers = list(pool.map(_answer, views))
    counters = {view.info.boot_id: view.counter for view in store.sessions()} if Done() in answers else {}
    still: list[SessionView] = []
    for view, answer in zip(views, answers, strict=True):
        boot_id = view.info.boot_id
        if isinstance(answer, QueueError):
            silent.add(boot_id)
        elif answer == Done() and boot_id in counters:
            seen[boot_id] = None if counters[boot_id] != view.counter else view.counter
            if seen[boot_id] is not None:
                still.append(view)
    return still


def _answer(view: SessionView) -> Message | QueueError:
    try:
        return ask(view.info.socket, AskStatus(beat=True), BEAT_S)
    except QueueError as error:
        return error
