"""Operations on etcd: the installation's keys and id, leases, transaction results, and the election."""

from __future__ import annotations

import logging
import math
import re
import secrets
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.cluster.checks import is_term
from callboard.core.cluster.leases import LEASE_TTL_MAX_S
from callboard.core.codec import decode, encode
from callboard.core.errors import ClusterReset, ClusterUnavailable, CodecError
from callboard.core.records import Term

from . import requests as ask

if TYPE_CHECKING:
    from collections.abc import Sequence

    from .client import EtcdClient

ROUNDS: Final = 4
"""The number of tries of an operation whose keys are changed concurrently."""
_ANSWERS: Final = {
    "request_range": "response_range",
    "request_put": "response_put",
    "request_delete_range": "response_delete_range",
}
_ID: Final = re.compile(rb"[0-9a-f]{32}\Z")
_LOG: Final = logging.getLogger(__name__)
_TERM_MAX_BYTES: Final = 4_096


class Done(NamedTuple):
    """The result of a transaction.

    Attributes:
        held: Its comparisons succeeded.
        revision: etcd's revision after it.
        raft_term: The term of etcd's own leader at that time.
        parts: A response for each operation that ran.
    """

    held: bool
    revision: int
    raft_term: int
    parts: tuple[Any, ...]

    def found(self, part: int = 0) -> Any:
        """Return the key that a `get` found, or None."""
        keys = self.parts[part].kvs
        return keys[0] if keys else None


class EtcdOperations:
    """Transactions on one installation's keys."""

    def __init__(self, client: EtcdClient, renewals: EtcdClient) -> None:
        """Read the installation's id, creating it if necessary.

        Args:
            client: The client for everything but held terms.
            renewals: The client for held terms, which nothing else keeps busy.
        """
        self._client = client
        self._renewals = renewals
        self._at = b"/callboard/%b/" % client.login.address.name.encode()
        self._id_key = self._at + b"id"
        self._id = self._open()

    def _open(self) -> bytes:
        fresh = secrets.token_hex(16).encode()
        answer = self._client.txn(
            [ask.created(self._id_key, 0)], [ask.put(self._id_key, fresh)], [ask.get(self._id_key)]
        )
        if answer.succeeded:
            return fresh
        found = [bytes(kv.value) for part in answer.responses for kv in part.response_range.kvs]
        kept = found[0] if found else b""
        if not _ID.match(kept):
            raise ClusterUnavailable(f"the key {self._id_key.decode()} on {self._shown} is not callboard's")
        return kept

    @property
    def _shown(self) -> str:
        return self._client.login.address.shown

    def _transact(
        self, *compare: Any, do: Sequence[Any] = (), other: Sequence[Any] = (), client: EtcdClient | None = None
    ) -> Done:
        """Run `do`, or `other` if a comparison fails. Raise if the cluster's id has changed since it was opened."""
        either = [*do], [ask.get(self._id_key), *other]
        answer = (client or self._client).txn([ask.has_value(self._id_key, self._id), *compare], *either)
        asked = [_ANSWERS[part.WhichOneof("request")] for part in either[0 if answer.succeeded else 1]]
        if asked != [part.WhichOneof("response") for part in answer.responses]:
            raise ClusterUnavailable(f"{self._shown} sent a response that is not valid for etcd")
        parts = tuple(getattr(part, kind) for part, kind in zip(answer.responses, asked, strict=True))
        if not answer.succeeded:
            keys, parts = parts[0].kvs, parts[1:]
            if not keys or keys[0].value != self._id:
                raise ClusterReset(f"the cluster on {self._shown} was emptied or replaced; start the node again")
        return Done(bool(answer.succeeded), int(answer.header.revision), int(answer.header.raft_term), parts)

    def _remove(self, kv: Any, why: str) -> None:
        """Delete a foreign key from our namespace, if it is unchanged since it was read."""
        _LOG.warning("a key of the cluster's on %s is not callboard's (%s), removed: %r", self._shown, why, kv.key)
        self._transact(ask.modified(kv.key, kv.mod_revision), do=[ask.delete(kv.key)])

    def _revoke(self, lease: int, client: EtcdClient | None = None) -> None:
        """Revoke an unused lease. On failure it expires by itself."""
        try:
            if lease:
                (client or self._client).revoke(lease)
        except ClusterUnavailable as error:
            _LOG.debug("a lease on %s could not be ended before its time: %s", self._shown, error)


def whole_s(ttl_s: float) -> int:
    """Round a TTL up to whole seconds, as etcd requires."""
    return max(1, math.ceil(ttl_s))


def sent_before(kv: Any, lease: int) -> int:
    """Return a conflicting key's number if our own earlier request, whose reply was lost, created it; else 0."""
    return int(kv.create_revision) if kv is not None and kv.lease == lease else 0


# Elections on etcd: the leader's key lives as long as its lease; the revision that made it is the term's number.


class _Held(NamedTuple):
    """A current term, its key as read, and etcd's Raft term at that time."""

    term: Term
    kv: Any
    raft_term: int


class EtcdTerms(EtcdOperations):
    """The election's part of `callboard.core.ports.ClusterBackend`."""

    def __init__(self, client: EtcdClient, renewals: EtcdClient) -> None:
        """See `EtcdOperations`."""
        super().__init__(client, renewals)
        self._term_key = self._at + b"term"
        self._doubtful: set[int] = set()
        self._kept = ("", 0)  # the handle and lease of the last term granted or renewed here

    def _campaign(self, owner: str, ttl_s: float) -> Term | None:
        for doubtful in tuple(self._doubtful):  # its reply was lost, so it may hold a term that no node uses
            self._client.revoke(doubtful)
            self._doubtful.discard(doubtful)
        found = self._transact(do=[ask.get(self._term_key)]).found()
        if found is not None:
            if _term_of(found) is None:
                self._remove(found, "not a leader term, or one without a lease")
            return None
        lease, granted_s = self._client.grant(whole_s(ttl_s))
        handle = secrets.token_hex(16)
        try:
            done = self._transact(
                ask.created(self._term_key, 0),
                other=[ask.get(self._term_key)],
                do=[ask.put(self._term_key, _packed(owner, handle, granted_s), lease)],
            )
        except ClusterUnavailable:
            self._doubtful.add(lease)
            raise
        number = done.revision if done.held else sent_before(done.found(), lease)
        if not number:
            self._revoke(lease)
            return None
        self._kept = (handle, lease)
        return Term(number, owner, granted_s, handle)

    def _renew(self, term: Term, ttl_s: float) -> bool:
        lease = self._kept[1] if self._kept[0] == term.handle else 0
        for _ in range(ROUNDS):
            kept = self._renewals.keep(lease) if lease else 0
            held = self._held(term)  # after the lease was kept: else the key could have gone in between
            if held is None or (held.kv.lease == lease and not kept):
                return False
            if held.term.ttl_s != whole_s(ttl_s):
                lease = self._replace_lease(held, ttl_s)
            elif held.kv.lease != lease or held.raft_term != kept:  # a leader that etcd had deposed may have kept it
                lease = 0
            if lease:
                self._kept = (term.handle, lease)
                return True
            lease = held.kv.lease
        raise ClusterUnavailable(f"the leader lease on {self._shown} was changed concurrently on every attempt")

    def _resign(self, term: Term) -> None:
        for _ in range(ROUNDS):
            held = self._held(term)
            if held is None:
                return
            same = ask.modified(self._term_key, held.kv.mod_revision)
            if self._transact(same, do=[ask.delete(self._term_key)], client=self._renewals).held:
                self._revoke(held.kv.lease, self._renewals)
                return
        raise ClusterUnavailable(f"the leader key on {self._shown} was changed concurrently on every attempt")

    def leader(self) -> Term | None:
        """Return the current term, or None."""
        found = self._transact(do=[ask.get(self._term_key)]).found()
        return None if found is None else _term_of(found)

    def _held(self, term: Term) -> _Held | None:
        """Return the term's stored state, if it is the current one."""
        done = self._transact(do=[ask.get(self._term_key)], client=self._renewals)
        found = done.found()
        held = None if found is None else _term_of(found)
        same = held is not None and (held.number, held.owner, held.handle) == (term.number, term.owner, term.handle)
        return _Held(held, found, done.raft_term) if held is not None and same else None

    def _replace_lease(self, held: _Held, ttl_s: float) -> int:
        """Move the term to a lease with another TTL. Return that lease, or 0 if the key changed meanwhile."""
        lease, granted_s = self._renewals.grant(whole_s(ttl_s))
        value = _packed(held.term.owner, held.term.handle, granted_s)
        done = self._transact(
            ask.modified(self._term_key, held.kv.mod_revision),
            other=[ask.get(self._term_key)],
            do=[ask.put(self._term_key, value, lease)],
            client=self._renewals,
        )
        won = done.held or bool(sent_before(done.found(), lease))
        self._revoke(held.kv.lease if won else lease, self._renewals)
        return lease if won else 0


def _packed(owner: str, handle: str, ttl_s: float) -> bytes:
    return encode([owner, handle, ttl_s], max_bytes=_TERM_MAX_BYTES, what="a term")


def _term_of(kv: Any) -> Term | None:
    """Decode the term in a key. If it is malformed, log a warning and return None, so that it blocks no election."""
    try:
        match decode(kv.value, max_bytes=_TERM_MAX_BYTES):
            case [str(owner), str(handle), float(ttl_s), *_] if 0.0 < ttl_s <= LEASE_TTL_MAX_S and kv.lease:
                term = Term(int(kv.create_revision), owner, ttl_s, handle)
                if is_term(term):
                    return term
            case _:
                pass
    except CodecError:
        pass
    _LOG.warning("the leader's key on etcd is not callboard's, and is ignored: %r", bytes(kv.value[:60]))
    return None
