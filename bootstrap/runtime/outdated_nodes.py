"""A starting node's check that no outdated node is at work on its store."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

from callboard.core.cluster.outdated import describe_outdated, outdated
from callboard.core.errors import Conflict

if TYPE_CHECKING:
    from callboard.actors.framework.base import Parts
    from callboard.core.records import SessionView

WATCH_MAX_S: Final = 10.0
"""The longest delay of a start by the session of a dead node."""
_POLL_S: Final = 0.1


def refuse_outdated_nodes(parts: Parts) -> None:
    """Raise Conflict if an outdated node sends a heartbeat.

    A killed node's session stays until a leader ends it, and this node may be the next leader. So a session alone
    refuses nothing. It is watched for two heartbeats, unless its process is known to have ended.
    """

    def read() -> list[SessionView]:
        return [view for view in outdated(parts.store.sessions()) if not parts.has_ended(view.info.boot_id)]

    sessions = read()
    if not sessions:
        return
    counters = {view.session: view.counter for view in sessions}
    watch_s = min(max(view.ttl_s for view in sessions) / 2, WATCH_MAX_S)
    parts.emit("node", "node.watching_outdated", nodes=len(sessions), watch_s=watch_s)
    parts.store.notify("nodes")  # a live node then sends its heartbeat at once
    deadline_s = time.monotonic() + watch_s
    while sessions and time.monotonic() < deadline_s:
        time.sleep(_POLL_S)  # heartbeats send no notification
        sessions = read()
        if any(counters.get(view.session) != view.counter for view in sessions):
            raise Conflict(describe_outdated(sessions))
