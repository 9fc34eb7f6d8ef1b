"""The methods of `Client` that find nodes and ask them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.thread_pools import ThreadPoolExecutor
from callboard.client.base import ClientBase
from callboard.client.push_messages import can_travel, send_jobs
from callboard.control import store_requests
from callboard.control.discovery import Discovery, live_nodes, nearby
from callboard.control.socket_client import ASK_S, ask
from callboard.core.cluster.node_status import read_statuses
from callboard.core.errors import CodecError, QueueError, Unavailable
from callboard.core.messages import PushJobs

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.messages import (
        Message,
    )
    from callboard.core.records import SessionView

STATUS_S: Final = 2.0
"""Timeout for a node's status. After it, the node is shown as the store knows it."""
ASKED_AT_ONCE: Final = 16


class ClientNodes(ClientBase):
    """Discovery of nodes, and requests to them."""

    def _live(self) -> tuple[tuple[SessionView, ...], Discovery]:
        """Return the live nodes and the ways to reach them."""
        live, known = live_nodes(self.store, self._broadcasts)
        return tuple(live), known

    def known(self, views: Sequence[SessionView]) -> Discovery:
        """Return which of the given nodes serve this store, and how to reach them.

        Args:
            views: Sessions, as returned by `live`.
        """
        return nearby(self.store, views, self._broadcasts)

    def _ask_each(
        self, views: Sequence[SessionView], message: Message, known: Discovery | None = None
    ) -> dict[str, Message]:
        """Return the nodes' replies by boot id. Local nodes are asked by socket."""
        if self._tested is not None:
            return {}
        known = known or self.known(views)
        local = [view for view in views if view.info.boot_id in known.ours]
        replies: dict[str, Message] = {}
        with ThreadPoolExecutor(min(len(local) + 1, ASKED_AT_ONCE), "callboard-ask") as pool:
            answers = {view.info.boot_id: pool.submit(ask, view.info.socket, message, STATUS_S) for view in local}
            with suppress(Unavailable):
                replies.update(self._ask_remote(known.remote(views), message))
            for boot_id, answer in answers.items():
                with suppress(Unavailable, CodecError):
                    replies[boot_id] = answer.result()
        return replies

    def _ask_remote(self, views: Sequence[SessionView], message: Message) -> dict[str, Message]:
        """Ask through the store if all these nodes have a status there. Otherwise all nodes answer a broadcast."""
        if not views:
            return {}
        if len(read_statuses(self.store, views, self._keys)) == len(views):
            with suppress(QueueError):  # the store takes no writes, but a separate cluster backend may
                return store_requests.ask_each(self.store, self._keys, views, message, STATUS_S)
        return self._broadcasts.ask_each([view.info.boot_id for view in views], message, STATUS_S)

    def live(self) -> list[SessionView]:
        """Return the sessions of live nodes: those with a reachable socket before others, the leader's first."""
        return list(self._live()[0])

    def reachable(self) -> list[SessionView]:
        """Return the sessions of live nodes whose control sockets are reachable from here, the leader's first."""
        live, known = self._live()
        return [view for view in live if view.info.boot_id in known.ours]

    def _candidates(self) -> list[tuple[SessionView, float]]:
        """Return the nodes to try in turn, each with its share of the timeout.

        A dead node's socket fails at once, but a broadcast to it uses up its time.
        """
        live, known = self._live()
        local = [view for view in live if view.info.boot_id in known.ours]
        remote = [view for view in live if view.info.boot_id not in known.ours | known.silent][:2]
        return [(view, 1.0) for view in local] + [(view, 1.0 / len(remote)) for view in remote]

    def ask_node(self, view: SessionView, message: Message, timeout_s: float = ASK_S) -> Message:
        """Send a request to one node, by its socket or else through the cluster backend, and return the reply.

        Args:
            view: The node's session, as returned by `live`.
            message: A request from `callboard.messages`.
            timeout_s: Seconds to wait for the reply. Defaults to 10.

        Raises:
            Unavailable: The node can't be reached or did not reply in time.
            QueueError: The node refused the request. The subclass gives the reason.
        """
        if isinstance(message, PushJobs) and not can_travel(message):
            return send_jobs(self.queue, message.jobs, lambda records: self.ask_node(view, records, timeout_s))
        if self.known([view]).reaches(view):
            return ask(view.info.socket, message, timeout_s)
        return self._broadcasts.ask(view.info.boot_id, message, timeout_s)
