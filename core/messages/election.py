"""Messages of election: tags 20 to 39."""

from __future__ import annotations

from typing import ClassVar

from callboard.core.messages.base import Message, message
from callboard.core.records import Term


@message(20)
class Campaign(Message, frozen=True):
    """Elector to Cluster: try to become leader; answered with CampaignAnswer of the same attempt."""

    control: ClassVar[bool] = True
    attempt: int
    ttl_s: float


@message(21)
class CampaignAnswer(Message, frozen=True):
    """Cluster to Elector: the term, or None when another leads, or an error."""

    control: ClassVar[bool] = True
    attempt: int
    term: Term | None = None
    error: str = ""


@message(22)
class Renew(Message, frozen=True):
    """Elector to Cluster: keep exactly this term; answered with RenewAnswer."""

    control: ClassVar[bool] = True
    attempt: int
    term: Term
    ttl_s: float


@message(23)
class RenewAnswer(Message, frozen=True):
    """Cluster to Elector: the result of a renewal."""

    control: ClassVar[bool] = True
    attempt: int
    kept: bool = False
    error: str = ""


@message(24)
class Resign(Message, frozen=True):
    """Elector to Cluster: end exactly this term."""

    control: ClassVar[bool] = True
    attempt: int
    term: Term


@message(25)
class ResignAnswer(Message, frozen=True):
    """Cluster to Elector: the term is over, or could not be ended (it will expire)."""

    control: ClassVar[bool] = True
    attempt: int
    error: str = ""


@message(26)
class ClusterChanged(Message, frozen=True):
    """A hint from the backend: leadership or membership may have changed."""

    control: ClassVar[bool] = True
    coalesced: ClassVar[bool] = True


@message(27)
class Lead(Message, frozen=True):
    """Elector to Dispatcher and Scheduler: a term, trusted until an instant of CLOCK_BOOTTIME."""

    control: ClassVar[bool] = True
    term: Term
    trusted_until_s: float


@message(28)
class Trust(Message, frozen=True):
    """Elector to Dispatcher and Scheduler: the term was renewed."""

    control: ClassVar[bool] = True
    term: Term
    trusted_until_s: float


@message(29)
class StepDown(Message, frozen=True):
    """Elector to Dispatcher and Scheduler: stop acting as leader of this term."""

    control: ClassVar[bool] = True
    reason: str
    term: Term | None = None


@message(30)
class Progress(Message, frozen=True):
    """Dispatcher to Elector: the Dispatcher is alive and has handled work since its last report."""

    control: ClassVar[bool] = True
    coalesced: ClassVar[bool] = True


@message(31)
class TermLost(Message, frozen=True):
    """Dispatcher to Elector: the store refused this term's operations, so the node no longer leads."""

    control: ClassVar[bool] = True
    term: Term
    reason: str


@message(33)
class ElectionTick(Message, frozen=True):
    """Timer to Elector: check the election's deadlines."""

    control: ClassVar[bool] = True
    coalesced: ClassVar[bool] = True
