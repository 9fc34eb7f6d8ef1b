"""A node's page: its actors, with their mailboxes and restarts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.text.printable import count

if TYPE_CHECKING:
    from callboard.reads.status import NodeView
    from callboard.web.page_context import PageContext

_PURPOSES: Final = {
    "supervisor": "starts the other actors, and restarts one that crashes",
    "cluster": "talks to the cluster backend",
    "elector": "takes part in the election of the leader",
    "heartbeat": "tells the cluster that this node is alive",
    "dispatcher": "takes pushes and commands; on the leader, assigns all jobs",
    "scheduler": "on the leader, fires cron entries",
}


class ActorRow(NamedTuple):
    """An actor. A number is None if the node does not report it."""

    name: str
    purpose: str
    mailbox: int | None
    restarts: int | None


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    name = context.query.get("name", "")
    node = next((node for node in context.now.status.nodes if node.node == name), None)
    if node is None:  # no error: the page stays live, and shows the node again once it is restarted
        return {"title": "Node", "name": name, "node": None}
    return {"title": name, "name": name, "node": node, "actors": _actors(node)}


def _actors(node: NodeView) -> list[ActorRow]:
    purposes = dict(_PURPOSES)
    for pool in node.pools:
        purposes[f"worker:{pool.name}"] = f"runs the jobs of {', '.join(pool.queues)} in {count(pool.slots, 'slot')}"
    mailboxes = node.mailboxes or {}
    reported = {*mailboxes, *node.restarts}
    # A newer node may have actors that this version does not know.
    names = [name for name in purposes if name in reported] + sorted(reported - purposes.keys())
    return [ActorRow(name, purposes.get(name, ""), mailboxes.get(name), node.restarts.get(name)) for name in names]
