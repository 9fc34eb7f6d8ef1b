"""Node discovery: the live nodes, those reachable by socket, and those that really serve the client's store.

A copy of a store contains the original's sessions. On the same machine they lead to the original's nodes, which must
not receive commands meant for the copy. So a client first asks each node for a heartbeat: only a node of this store
advances its counter here. Remote nodes are checked too if the cluster backend is a separate service, since the copy may
be used with the original's.
"""

from __future__ import annotations

import socket
import time
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakKeyDictionary

from callboard.backends.processes import Processes
from callboard.backends.thread_pools import ThreadPoolExecutor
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
"""Timeout for a requested heartbeat."""
BEATS: Final = 2
"""Heartbeats to try before a node counts as another store's: behind some proxies, reads lag behind writes."""
POLL_S: Final = 0.02
"""The poll interval for remote nodes' heartbeats, which send no notification."""
ASKED_AT_ONCE: Final = 16
_seen: WeakKeyDictionary[JobStore, dict[str, int | None]] = WeakKeyDictionary()
"""By store and boot id: None for a node of this store, else the counter that its heartbeat did not advance."""


class Discovery(NamedTuple):
    """The boot ids of a store's nodes, classified. Nodes in none of the sets are remote.

    Attributes:
        ours: Nodes that serve this store and have a reachable socket.
        strangers: Nodes that serve another store. One of the two stores is a copy of the other.
        silent: Nodes that did not answer, or whose heartbeat did not show here. Nothing is sent to them.
    """

    ours: frozenset[str]
    strangers: frozenset[str]
    silent: frozenset[str]

    def remote(self, views: Sequence[SessionView]) -> list[SessionView]:
        """Return those of these nodes that are reached through the store or the cluster backend."""
        return [view for view in views if not any(view.info.boot_id in those for those in self)]

    def reaches(self, view: SessionView) -> bool:
        """Return True if the node is reached by socket. Raises Unavailable if nothing may be sent to it."""
        boot_id, subject = view.info.boot_id, f"node {view.info.node}"
        if boot_id in self.strangers:
            raise Unavailable(f"{subject} serves another store, of which this one is a copy, or the other way round")
        if boot_id in self.silent:
            raise Unavailable(f"{subject} on {view.info.host} does not answer")
        return boot_id in self.ours


def living(store: JobStore) -> tuple[SessionView, ...]:
    """Return the open sessions, except those of dead local nodes, which stay open while there is no leader.

    Raises:
        StoreUnavailable: The store can't be reached.
    """
    has_ended = Processes().has_ended
    return tuple(view for view in store.sessions() if not has_ended(view.info.boot_id))


def live_nodes(store: JobStore, broadcasts: BroadcastClient) -> tuple[list[SessionView], Discovery]:
    """Return the live nodes (reachable by socket before others, the leader first) and their classification.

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
    """Return True if the node runs on this machine as this user."""
    return view.info.host == socket.gethostname()[:255] and bool(view.info.socket) and is_ours(view.info.socket)


def nearby(store: JobStore, views: Sequence[SessionView], broadcasts: BroadcastClient) -> Discovery:
    """Classify nodes by whether and how a client can reach them. Each is probed once while the store is open.

    Args:
        store: The store that they should serve.
        views: Sessions just read from that store.
        broadcasts: The channel to remote nodes.

    Raises:
        StoreUnavailable: The store can't be reached.
    """
    seen, silent = _seen.setdefault(store, {}), set[str]()
    for view in views:
        if seen.get(view.info.boot_id, view.counter) != view.counter:
            seen[view.info.boot_id] = None  # the counter has advanced after all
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
    return Discovery(frozenset(ours), frozenset(strangers), frozenset(silent))


def _beat_far(
    store: JobStore,
    views: Sequence[SessionView],
    broadcasts: BroadcastClient,
    seen: dict[str, int | None],
    silent: set[str],
) -> None:
    """Broadcast a heartbeat request, and record which of these nodes' counters advance in this store."""
    left = {view.info.boot_id: view.counter for view in views}
    end_s = time.monotonic() + BEAT_S
    try:
        if left:
            broadcasts.nudge()
    except QueueError:  # no remote node can be reached
        end_s = 0.0
    while left and time.monotonic() < end_s:
        time.sleep(POLL_S)
        for view in store.sessions():
            if left.get(view.info.boot_id, view.counter) != view.counter:
                seen[view.info.boot_id] = None
                del left[view.info.boot_id]
    silent.update(left)


def _beat(
    store: JobStore, views: Sequence[SessionView], seen: dict[str, int | None], silent: set[str]
) -> list[SessionView]:
    """Request heartbeats by socket, update `seen` and `silent`, and return the nodes whose counters did not move."""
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
