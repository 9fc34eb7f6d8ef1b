"""What clients and nodes say to each other through a node's socket: tags 80 to 119."""

from __future__ import annotations

from typing import Final

from callboard.core.messages.base import Message, message
from callboard.core.messages.orders import ORDERS, AdoptCluster
from callboard.core.records import NewJob, PoolReport


@message(80)
class PushJobs(Message, frozen=True):
    """Push these jobs; answered with Pushed."""

    jobs: tuple[NewJob, ...]


@message(81)
class Pushed(Message, frozen=True):
    """The answer to PushJobs."""

    ids: tuple[str, ...]


@message(87)
class AskStatus(Message, frozen=True):
    """Ask a node for its own view; answered with NodeStatus.

    Attributes:
        beat: instead, the node beats, and answers with Done once its session's counter has moved in its store. So a
            client sees whether that is the store which it has open itself.
    """

    beat: bool = False


@message(88)
class NodeStatus(Message, frozen=True):
    """A node's own view of itself.

    Attributes:
        leading: it holds a trusted term now.
        actors: names of its actors and how often each was restarted.
        running: (job id, name, queue, child's pid, for how many seconds) of what runs now, at most 1,000.
        scraped: monitoring reads its numbers.
    """

    node: str
    boot_id: str
    pid: int
    leading: bool
    epoch: int
    session: int
    actors: dict[str, int]
    pools: tuple[PoolReport, ...]
    running: tuple[tuple[str, str, str, int, float], ...]
    version: str = ""
    scraped: bool = False


@message(89)
class Done(Message, frozen=True):
    """A command was carried out; `count` where one makes sense, `text` for a person."""

    count: int = 0
    text: str = ""


@message(90)
class Refused(Message, frozen=True):
    """A command was not carried out: the error's class name and message."""

    error: str
    text: str


@message(91)
class FollowEvents(Message, frozen=True):
    """Ask a node's socket for its events: those kept that pass the filter, then, if `follow`, what comes.

    Attributes:
        actor, job, event: only events with this field; empty means any.
        level: this level and above.
        last: at most so many kept ones first.
        parted: say KeptSent between the kept ones and what comes.
    """

    actor: str = ""
    job: str = ""
    event: str = ""
    level: str = "debug"
    last: int = 100
    follow: bool = False
    parted: bool = False


@message(92)
class EventLine(Message, frozen=True):
    """One event as a JSON line.

    Attributes:
        lost: events before it that this follower was too slow for.
    """

    line: str
    lost: int = 0


@message(93)
class EventsEnd(Message, frozen=True):
    """No more events follow."""


@message(97)
class KeptSent(Message, frozen=True):
    """What was kept has been sent, what comes happens now. Only for who asked for it (`parted`)."""


CLIENT_MESSAGES: Final = (PushJobs, *(order for order in ORDERS if order is not AdoptCluster), AskStatus)
"""What a Dispatcher accepts from outside its node. Whom the store obeys is not for a node to say."""
