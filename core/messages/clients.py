"""Messages between clients and nodes over a node's socket: tags 80 to 119."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from callboard.core.cluster.node_usage import NodeUsage
from callboard.core.execution.readiness import Readiness
from callboard.core.messages.base import Message, message
from callboard.core.messages.commands import ADMIN_COMMANDS, AdoptCluster
from callboard.core.records import NewJob, PoolReport


@message(80)
class PushJobs(Message, frozen=True):
    """Push these jobs; answered with Pushed, which has an id for each.

    Attributes:
        jobs: Up to 1,000 of what `Queue.push` takes: `Job` instances, `function.bind(...)` and workflows. A job
            keeps the options of its constructor or of `using`.
    """

    jobs: tuple[NewJob, ...]

    if TYPE_CHECKING:  # The field's type is what a node decodes. A client converts other jobs before it sends them.

        def __init__(self, jobs: object) -> None: ...


@message(81)
class Pushed(Message, frozen=True):
    """The answer to PushJobs."""

    ids: tuple[str, ...]


@message(87)
class AskStatus(Message, frozen=True):
    """Ask a node for its own view; answered with NodeStatus.

    Attributes:
        beat: Make the node send a heartbeat instead, and answer with Done once its store has recorded it. A client uses
            this to check that both use the same store.
    """

    beat: bool = False


@message(88)
class NodeStatus(Message, frozen=True):
    """A node's own view of itself.

    Attributes:
        leading: The node holds a trusted term.
        actors: The restart count of each actor, by name.
        running: Up to 1,000 running jobs, as (job id, name, queue, worker process id, seconds so far).
        scraped: A monitoring system reads its metrics.
        unready: The pools whose worker processes fail to start, or are slow to, by name.
        usage: Its recent CPU and memory. None on macOS and Windows, and until its first reading.
        mailboxes: The number of messages that wait for each actor, by name.
        turns: The queues in whose pools lost jobs wait for their turn after a crash.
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
    unready: dict[str, Readiness] = msgspec.field(default_factory=dict[str, Readiness])
    usage: NodeUsage | None = None
    mailboxes: dict[str, int] | None = None
    turns: tuple[str, ...] = ()


@message(89)
class Done(Message, frozen=True):
    """The reply to a command that succeeded.

    Attributes:
        count: A number that depends on the command, usually of the jobs affected. Defaults to 0.
        text: A message for a person; may be empty.
        holder: For a RunSchedule that pushed nothing, the id of the job that holds the entry's unique key.
    """

    count: int = 0
    text: str = ""
    holder: str = ""


@message(90)
class Refused(Message, frozen=True):
    """A command was not carried out: the error's class name and message."""

    error: str
    text: str


@message(91)
class FollowEvents(Message, frozen=True):
    """Ask a node for its buffered events that match a filter and, with `follow`, for new ones.

    Attributes:
        actor: Only events of this actor; empty for any.
        job: Only events of this job; empty for any.
        event: Only events of this name; empty for any.
        level: The minimum level.
        last: The maximum number of buffered events to send first.
        parted: Send KeptSent between the buffered events and the new ones.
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
        lost: The number of events dropped before it because the reader was too slow.
    """

    line: str
    lost: int = 0


@message(93)
class EventsEnd(Message, frozen=True):
    """No more events follow."""


@message(97)
class KeptSent(Message, frozen=True):
    """The boundary between buffered and live events. Sent only if `parted` was set."""


CLIENT_MESSAGES: Final[tuple[type[Message], ...]] = (
    PushJobs,
    *(command for command in ADMIN_COMMANDS if command is not AdoptCluster),
    AskStatus,
)
"""The messages that a Dispatcher accepts from outside its node. A node may not choose the store's cluster."""
