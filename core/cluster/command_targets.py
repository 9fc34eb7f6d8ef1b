"""Notes on admin commands for a queue or node that no live node answers to, which may be a typo."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.checks import did_you_mean
from callboard.core.messages import DrainNode, Scale, SetHours, SetLimits, SetPaused

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.messages import Message
    from callboard.core.records import SessionView


def target_of(command: Message) -> tuple[str | None, str | None] | None:
    """Return the queue and the node whose settings a command changes, or None for other messages."""
    match command:
        case Scale(queue, slots, node) if slots is not None:
            return queue, None if node == "*" else node
        case SetPaused() | SetLimits() | SetHours():
            return command.queue, None
        case DrainNode():
            return None, command.node
        case _:
            return None


def missing_target(live: Sequence[SessionView], queue: str | None, node: str | None, what: str = "the command") -> str:
    """Return a note if no live node has this name or serves this queue, or else ""."""
    names = [view.info.node for view in live]
    if node is not None and node not in names:
        return f"no live node is named {node!r}{did_you_mean(node, names)}; the command applies when it joins"
    pools = [pool for view in live if node in (None, view.info.node) for pool in view.pools]
    served = {share.queue for pool in pools for share in pool.report.queues}
    if queue is not None and queue not in served:
        return f"no live node serves queue {queue!r}{did_you_mean(queue, served)}; {what} waits for one that does"
    return ""
