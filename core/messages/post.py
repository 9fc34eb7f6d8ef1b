"""What nodes and clients say by broadcast, and the Cluster actor's part in it: tags 100 to 109."""

from __future__ import annotations

from typing import ClassVar

from callboard.core.messages.base import Message, message
from callboard.core.messages.clients import EventLine, FollowEvents
from callboard.core.messages.orders import OrderGiven


@message(100)
class Nudge(Message, frozen=True):
    """To every node: an operator ordered something; look at the store now. A hint: nothing is lost with it.

    Attributes:
        given: what was ordered, for a client that reached no node's socket.
        witness: the boot id of the node that is to log it.
    """

    given: OrderGiven | None = None
    witness: str = ""


@message(101)
class AskEvents(Message, frozen=True):
    """Ask a node for a page of its events; answered with EventPage.

    Attributes:
        wanted: which; with `follow` the node keeps single jobs' events for a few seconds from now, as for a follower.
        after: only those behind this number, which EventPage tells; -1: the last `wanted.last` that were kept.
        opens: marks of the payload keys that the asker has (`core/storing/seals.py`).
    """

    wanted: FollowEvents
    after: int = -1
    opens: tuple[str, ...] = ()


@message(102)
class EventPage(Message, frozen=True):
    """Events of a node, oldest first.

    Attributes:
        next: where the next page begins.
        more: it is there already.
        sealed: the page itself, sealed with a payload key; the lines here are none then.
    """

    lines: tuple[EventLine, ...]
    next: int
    more: bool = False
    sealed: bytes = b""


@message(103)
class SendNudge(Message, frozen=True):
    """Dispatcher to Cluster: an order was written; have the other nodes look."""

    coalesced: ClassVar[bool] = True


@message(104)
class PostDue(Message, frozen=True):
    """Timer to Cluster: subscribe again, write refusals that wait."""

    coalesced: ClassVar[bool] = True
