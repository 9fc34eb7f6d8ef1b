"""What the checks see of a node from within: what its actors tell each other, and what its leader believes."""

# pyright: reportPrivateUsage=false
# It looks into the actors.
from __future__ import annotations

from typing import TYPE_CHECKING, cast

from callboard.actors.base import DISPATCHER
from callboard.actors.directory import Directory
from callboard.actors.session_cache import SessionCache
from callboard.core.messages import Lead, LeaseExtended, Trust

if TYPE_CHECKING:
    from callboard.actors.leadership import Leadership
    from callboard.core.messages import Message
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, Survey

    from .actor_host import ActorHost
    from .node_context import NodeContext
    from .remote import RemoteStore


class WatchedDirectory(Directory):
    """Shows the checks until when the node is told to lead, and to start jobs."""

    def __init__(self, node: NodeContext) -> None:
        super().__init__()
        self._node = node

    def tell(self, name: str, message: Message) -> bool:
        node = self._node
        if isinstance(message, Lead | Trust) and name == DISPATCHER:
            node.checks.trusts(node.name, message.term, message.trusted_until_s - node.skew_s, node.lease)
        elif isinstance(message, LeaseExtended) and (session := node.heartbeat._session) is not None:
            node.checks.may_start_until(node.name, session, message.deadline_boot_s - node.skew_s)
        return super().tell(name, message)


class WatchedSessionCache(SessionCache):
    """Reads only what changed, as the leader of a large cluster does, and shows the checks what comes of it."""

    def __init__(self, node: NodeContext, store: RemoteStore) -> None:
        super().__init__(cast("JobStore", store), 0)
        self._node, self._remote = node, store

    def read(self, epoch: Epoch, ready_limit: int, *, counters: bool) -> Survey:
        survey = super().read(epoch, ready_limit, counters=counters)
        self._node.checks.keeps(self._node.name, survey.sessions, self._remote.surveyed)
        return survey


def before_act(node: NodeContext, hosted: ActorHost, name: str) -> None:
    """A leader looks at its trust before it begins something, ends a session or fires; other acts may follow later."""
    first, hosted.fresh = hosted.fresh, False
    term = cast("Leadership", hosted.actor)._term
    if term is not None and (first or name in {"end_session", "fire_ticks"}):
        node.checks.leads(node.name, term, node.lease)
