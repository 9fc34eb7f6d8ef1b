"""Broadcast messages of nodes and clients, and related messages of the Cluster actor: tags 100 to 109."""

from __future__ import annotations

from callboard.core.messages.base import Coalesced, Message, message
from callboard.core.messages.clients import EventLine, FollowEvents
from callboard.core.messages.commands import OrderGiven


@message(100)
class Nudge(Message, frozen=True):
    """To every node: an admin command was stored, so check the store now. Losing this hint is harmless.

    Attributes:
        given: The command, if the client could reach no node's socket.
        witness: The boot id of the node that should log it.
    """

    given: OrderGiven | None = None
    witness: str = ""


@message(101)
class AskEvents(Message, frozen=True):
    """Ask a node for a page of its events; answered with EventPage.

    Attributes:
        wanted: The filter. With `follow`, the node records per-job events for the next few seconds.
        after: The `next` of the previous EventPage, or -1 for the last `wanted.last` buffered events.
        opens: Fingerprints of the caller's payload keys (`core/storage/payload_keys.py`).
    """

    wanted: FollowEvents
    after: int = -1
    opens: tuple[str, ...] = ()


@message(102)
class EventPage(Message, frozen=True):
    """Events of a node, oldest first.

    Attributes:
        next: The cursor for the next page.
        more: The next page is already available.
        sealed: The page encrypted with a payload key. If set, `lines` is empty.
    """

    lines: tuple[EventLine, ...]
    next: int
    more: bool = False
    sealed: bytes = b""


@message(103)
class SendNudge(Coalesced, frozen=True):
    """Dispatcher to Cluster: a command was stored, so notify the other nodes."""


@message(104)
class BroadcastDue(Coalesced, frozen=True):
    """Timer to Cluster: resubscribe, and log pending refusals."""
