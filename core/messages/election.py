"""Messages of election: tags 20 to 39."""

from __future__ import annotations

from callboard.core.messages.base import Coalesced, Control, message
from callboard.core.records import Term


@message(20)
class Campaign(Control, frozen=True):
    """Elector to Cluster: try to become leader; answered with CampaignAnswer of the same attempt."""

    attempt: int
    ttl_s: float


@message(21)
class CampaignAnswer(Control, frozen=True):
    """Cluster to Elector: the term, or None when another leads, or an error."""

    attempt: int
    term: Term | None = None
    error: str = ""


@message(22)
class Renew(Control, frozen=True):
    """Elector to Cluster: keep exactly this term; answered with RenewAnswer."""

    attempt: int
    term: Term
    ttl_s: float


@message(23)
class RenewAnswer(Control, frozen=True):
    """Cluster to Elector: the result of a renewal."""

    attempt: int
    kept: bool = False
    error: str = ""


@message(24)
class Resign(Control, frozen=True):
    """Elector to Cluster: end exactly this term."""

    attempt: int
    term: Term


@message(25)
class ResignAnswer(Control, frozen=True):
    """Cluster to Elector: the term is over, or could not be ended (it will expire)."""

    attempt: int
    error: str = ""


@message(26)
class ClusterChanged(Control, Coalesced, frozen=True):
    """A hint from the backend: leadership or membership may have changed."""


@message(27)
class Lead(Control, frozen=True):
    """Elector to Dispatcher and Scheduler: a term, trusted until an instant of CLOCK_BOOTTIME."""

    term: Term
    trusted_until_s: float


@message(28)
class Trust(Control, frozen=True):
    """Elector to Dispatcher and Scheduler: the term was renewed."""

    term: Term
    trusted_until_s: float


@message(29)
class StepDown(Control, frozen=True):
    """Elector to Dispatcher and Scheduler: stop acting as leader of this term."""

    reason: str
    term: Term | None = None


@message(30)
class Progress(Control, Coalesced, frozen=True):
    """Dispatcher to Elector: the Dispatcher is alive and has handled work since its last report."""


@message(31)
class TermLost(Control, frozen=True):
    """Dispatcher to Elector: the store refused this term's operations, so the node no longer leads."""

    term: Term
    reason: str


@message(33)
class ElectionTick(Control, Coalesced, frozen=True):
    """Timer to Elector: check the election's deadlines."""
