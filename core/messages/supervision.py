"""Messages of starting, dying and stopping: tags 1 to 19."""

from __future__ import annotations

from callboard.core.messages.base import Control, message


@message(1)
class Begin(Control, frozen=True):
    """The first message of an actor: everything that may fail at start is done here, under supervision.

    Attributes:
        restarted: This actor replaces one that died.
    """

    restarted: bool = False


@message(2)
class ActorFailed(Control, frozen=True):
    """To Supervisor: the named actor died of an exception."""

    actor: str
    error: str


@message(4)
class StopNode(Control, frozen=True):
    """To Supervisor: shut down gracefully, giving running jobs at most `grace_s` seconds."""

    grace_s: float
    reason: str = "asked"


@message(5)
class Hold(Control, frozen=True):
    """To Elector, Scheduler, Dispatcher, Workers: the node is stopping; start nothing more.

    Workers release unstarted jobs, let the rest finish until the deadline, and answer with Drained.
    """

    deadline_boot_s: float


@message(6)
class Drained(Control, frozen=True):
    """To Supervisor: this actor holds nothing any more."""

    actor: str


@message(7)
class Resigned(Control, frozen=True):
    """To Supervisor: the Elector leads no longer and will not again."""


@message(10)
class StopDue(Control, frozen=True):
    """Timer to Supervisor: a step of the graceful stop took too long."""


@message(9)
class Hello(Control, frozen=True):
    """A newly started actor to Elector or Heartbeat: send the current state again."""

    actor: str


@message(8)
class Crash(Control, frozen=True):
    """Raise inside the actor: only tests send it, to show that supervision holds."""

    text: str = "planted"
