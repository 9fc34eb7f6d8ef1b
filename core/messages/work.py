"""Messages of work: tags 60 to 79, and some later ones."""

from __future__ import annotations

from callboard.core.messages.base import Coalesced, Control, Message, message
from callboard.core.records import AssignedRange, FinishReceipt, QueueShare, SessionId, Token


@message(60)
class Notified(Coalesced, frozen=True):
    """A store notification: jobs may be ready (to Dispatcher) or assigned (to Workers)."""


@message(61)
class Round(Coalesced, frozen=True):
    """Dispatcher to itself: run another round at once, as more jobs may be ready."""


@message(62)
class PollDue(Coalesced, frozen=True):
    """Timer to Dispatcher or Worker: the slow poll that backs up notifications."""


@message(63)
class CheckSessionsDue(Coalesced, frozen=True):
    """Timer to Dispatcher: watch sessions."""


@message(64)
class Taken(Message, frozen=True):
    """Dispatcher to a Worker: run these jobs, which were assigned and fetched in one call.

    Attributes:
        permits: The ids and key specs of jobs that the same call admitted, free to start.
    """

    session: SessionId
    ranges: tuple[AssignedRange, ...]
    permits: tuple[tuple[str, bytes], ...] = ()


@message(65)
class Freed(Coalesced, frozen=True):
    """To Dispatcher: capacity came free on this node, or may have on another without a notification."""


@message(66)
class EndsReady(Coalesced, frozen=True):
    """To Worker: outcomes can be collected (from the executor), or a directly dispatched job runs (from a listener)."""


@message(171)
class ReadinessChanged(Coalesced, frozen=True):
    """Executor to Worker: the number of slots with a ready worker process has changed."""


@message(67)
class Finished(Message, frozen=True):
    """Worker's store thread to the Worker: a batch of outcomes was sent.

    Attributes:
        receipt: None when it failed; the batch is sent again.
    """

    receipt: FinishReceipt | None
    error: str = ""


@message(68)
class TakeAnswered(Message, frozen=True):
    """Worker's store thread to the Worker: rows that the node may run now."""

    session: SessionId
    ranges: tuple[AssignedRange, ...] = ()
    healing: bool = False
    error: str = ""


@message(69)
class HealDue(Coalesced, frozen=True):
    """Timer to Worker: compare what the store says this node runs with what it runs."""


@message(70)
class FlushDue(Coalesced, frozen=True):
    """Timer to Worker: send outcomes again that the store could not take."""


@message(106)
class GatheredDue(Coalesced, frozen=True):
    """Timer to Worker: outcomes have been batched long enough."""


@message(71)
class ExecutorStopped(Message, frozen=True):
    """Worker's I/O thread to the Worker: all worker processes have exited and all outcomes were reported."""


@message(72)
class ReportDue(Coalesced, frozen=True):
    """Timer to Worker and Dispatcher: write the summary event of what was done since the last one."""


@message(73)
class Adjust(Control, frozen=True):
    """The node's owner to a Worker: change the slots, the default time limit or the queues until the node stops."""

    slots: int | None = None
    timeout_s: float | None = None
    queues: tuple[QueueShare, ...] | None = None


@message(74)
class MarkDue(Coalesced, frozen=True):
    """Timer to Worker: record in the store which jobs have started."""


@message(75)
class Marked(Message, frozen=True):
    """Worker's store thread to the Worker: start marks were sent.

    Attributes:
        marked: The executions whose start the store has recorded.
        refused: The executions that continue although their token is stale.
        error: The reason why sending failed. It is retried.
    """

    marked: tuple[Token, ...] = ()
    refused: tuple[Token, ...] = ()
    error: str = ""


@message(107)
class StartsAnswered(Message, frozen=True):
    """Worker's store thread to the Worker: start decisions for jobs with limit keys.

    Attributes:
        free: Jobs that may start without reporting it.
        counted: Jobs that may start and count against a rate limit, each with the version of its key-value entry, or 0
            if that is unchanged.
        refused: Jobs that must be admitted again.
        error: The reason why the store did not answer. The request is retried.
        holders: Jobs that may start and then pass their keys on, each with its encoded key spec.
        prefetched: Prefetched jobs, each with its encoded key spec and whether it counts against a rate limit.
        serial: Jobs with a serial key, each with that key and the id of the job that it waits for, if any.
        not_before_s: Jobs whose rates have no room yet, each with the time of the node's clock from which they have.
    """

    free: tuple[Token, ...] = ()
    counted: tuple[tuple[Token, int], ...] = ()
    refused: tuple[Token, ...] = ()
    error: str = ""
    holders: tuple[tuple[Token, bytes], ...] = ()
    prefetched: tuple[tuple[Token, bytes, bool], ...] = ()
    serial: tuple[tuple[Token, str, str], ...] = ()
    not_before_s: tuple[tuple[Token, float], ...] = ()


@message(108)
class StartsDue(Coalesced, frozen=True):
    """Timer or notification to Worker: check on the starts of rate-limited jobs, and on prefetched jobs."""


@message(133)
class PrefetchDue(Coalesced, frozen=True):
    """Timer to Worker: check how long the jobs of a full pool have waited for a slot."""


@message(124)
class RecallsDue(Coalesced, frozen=True):
    """Notification to Worker: a purge, a pause or the stop of a key has recalled prefetched jobs."""


@message(125)
class RecallsRead(Message, frozen=True):
    """Worker's store thread to the Worker: the jobs that are recalled from this node.

    Attributes:
        tokens: All of them.
        purged: Those among them that are to be deleted.
        error: The reason why they could not be read.
    """

    tokens: tuple[Token, ...] = ()
    purged: tuple[Token, ...] = ()
    error: str = ""


@message(77)
class DueSoon(Coalesced, frozen=True):
    """Store notification to Dispatcher: a job was written that is due soon."""


@message(78)
class PruneDue(Coalesced, frozen=True):
    """Timer to Dispatcher: prune finished jobs."""


@message(76)
class ProgressDue(Coalesced, frozen=True):
    """Timer or executor's thread to Worker: jobs have reported progress."""


@message(98)
class FlowsDue(Coalesced, frozen=True):
    """Notification or timer to Dispatcher: jobs of workflows have changed."""


@message(172)
class CompletionsDue(Coalesced, frozen=True):
    """Notification or timer to Dispatcher: jobs with keys or tenants have completed."""


@message(99)
class HoursDue(Coalesced, frozen=True):
    """Notification or timer to Dispatcher: a queue's opening hours have changed, or it opens or closes."""


@message(160)
class OutliersDue(Coalesced, frozen=True):
    """Notification or timer to Dispatcher: pools may have reported their runs."""


@message(161)
class BreakersDue(Coalesced, frozen=True):
    """Notification or timer to Dispatcher: a circuit breaker may have to open or close, or its trial be due."""


@message(79)
class MinuteDue(Coalesced, frozen=True):
    """Timer to Worker and Dispatcher: a minute is over, for the history."""
