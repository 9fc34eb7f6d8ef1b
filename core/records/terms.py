"""Records of leadership terms, epochs and locks."""

from typing import NamedTuple


class Epoch(NamedTuple):
    """The credential that a leader passes with each fenced operation. It must equal the store's fence."""

    number: int
    owner: str


class Term(NamedTuple):
    """A period of leadership granted by a cluster backend.

    Attributes:
        number: The fencing number, which increases with each term of this backend.
        owner: The boot id of the node that holds the term.
        ttl_s: Seconds for which the term lasts without renewal, as granted, which may differ from the request.
        handle: An opaque value with which the backend renews or resigns exactly this term.
    """

    number: int
    owner: str
    ttl_s: float
    handle: str


class TermClaim(NamedTuple):
    """The claim with which a new leader begins its term in the store."""

    cluster_id: str
    backend: str
    number: int
    owner: str


class LockToken(NamedTuple):
    """Proof of holding a distributed lock.

    Attributes:
        key: The lock's name.
        holder: The secret that identifies the holder.
        number: A fencing number that only increases for this key.
        ttl_s: Seconds after which the lock expires.
    """

    key: str
    holder: str
    number: int
    ttl_s: float
