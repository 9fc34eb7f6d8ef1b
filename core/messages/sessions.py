"""Messages of sessions and membership: tags 40 to 59."""

from __future__ import annotations

from callboard.core.messages.base import Coalesced, Control, Message, message
from callboard.core.records import CancelRequest, Desired, NodeInfo, PoolReport, SessionId


@message(40)
class SessionOpened(Control, frozen=True):
    """Heartbeat to Dispatcher and Workers: the node has opened this session in the store."""

    session: SessionId


@message(41)
class SessionOver(Control, frozen=True):
    """Heartbeat to Dispatcher and Workers: the session was ended; kill what runs, answer with Abandoned."""

    session: SessionId


@message(42)
class Abandoned(Control, frozen=True):
    """Worker to Heartbeat: no worker process of the old session is left."""

    pool: str


@message(43)
class LeaseExtended(Control, frozen=True):
    """Heartbeat to Workers: jobs may start until this instant of CLOCK_BOOTTIME.

    Attributes:
        held: Jobs that the node has, as the store counts them.
    """

    deadline_boot_s: float
    held: int = 0


@message(44)
class BeatDue(Control, Coalesced, frozen=True):
    """Timer to Heartbeat: send the next heartbeat."""


@message(45)
class PoolChanged(Message, frozen=True):
    """Worker to Heartbeat: slots or capacity changed notably."""

    report: PoolReport


@message(46)
class DesiredChanged(Message, frozen=True):
    """Heartbeat to Workers: the complete slot settings that operators made for this node's queues."""

    desired: tuple[Desired, ...]


@message(47)
class CancelJobs(Message, frozen=True):
    """Heartbeat to Workers: operators want these running jobs stopped."""

    cancels: tuple[CancelRequest, ...]


@message(48)
class CloseSession(Control, frozen=True):
    """Supervisor to Heartbeat: no worker process is left, so leave the cluster and the session; answer Drained."""


@message(49)
class BeatAnswered(Control, frozen=True):
    """Heartbeat's I/O thread to Heartbeat: the result of a heartbeat.

    Attributes:
        started_boot_s: The time at which the heartbeat was sent. Leases count from it.
        ended: The session is over.
        error: The reason for a failure; otherwise empty.
        broken: The failure is permanent: the store was replaced, is corrupt or is too new.
        unreadable: As in `BeatReply`.
        with_status: The node's status was stored in the same write.
    """

    started_boot_s: float
    desired: tuple[Desired, ...] = ()
    draining: bool = False
    cancels: tuple[CancelRequest, ...] = ()
    waiting: int = 0
    running: int = 0
    ended: bool = False
    error: str = ""
    broken: bool = False
    unreadable: str = ""
    with_status: bool = False


@message(53)
class OpenAnswered(Control, frozen=True):
    """Heartbeat's I/O thread to Heartbeat: the result of opening a session.

    Attributes:
        session: None if none was opened.
        taken: It was refused because a session with the same node name is still live.
        broken: As in BeatAnswered.
        namesake: That other session, as read right after the refusal.
        counter: That session's heartbeat counter.
    """

    started_boot_s: float
    session: SessionId | None = None
    taken: bool = False
    error: str = ""
    broken: bool = False
    namesake: SessionId | None = None
    counter: int = 0


@message(50)
class JoinCluster(Message, frozen=True):
    """Heartbeat to Cluster: register the node, or stay registered."""

    info: NodeInfo
    ttl_s: float


@message(54)
class AskMembers(Message, frozen=True):
    """The leading Dispatcher to Cluster: list the members. Answered with MembersSeen of the same number."""

    number: int


@message(55)
class MembersSeen(Control, frozen=True):
    """Cluster to Dispatcher: the boot ids of the members.

    Attributes:
        boot_ids: None when the backend did not answer.
    """

    number: int
    boot_ids: tuple[str, ...] | None


@message(51)
class LeaveCluster(Message, frozen=True):
    """Heartbeat to Cluster: unregister the node."""

    boot_id: str
