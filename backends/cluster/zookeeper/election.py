"""Leader election on ZooKeeper: one ephemeral znode, held by a dedicated session with the term's TTL."""

from __future__ import annotations

import secrets
import threading
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.clock import SystemClock
from callboard.backends.threads import started
from callboard.core.codec import decode, encode
from callboard.core.errors import ClusterUnavailable, CodecError
from callboard.core.records import Term

from .layout import Grant, Paths, pack_grant, read_grant
from .leases import Alarms, Lease, close_all
from .requests import NodeExistsError, change, check, delete, emptied, exists, failure, get, sync
from .session import Session, SessionOver

if TYPE_CHECKING:
    from collections.abc import Callable

_BODY_MAX_BYTES: Final = 2_000
_clock = SystemClock()


class _Held(Lease):
    """The term that this client holds."""

    __slots__ = ("term",)

    term: Term


class Election:
    """The campaigns, renewals and resignations of one client."""

    def __init__(self, paths: Paths, main: Session, open_session: Callable[[float], Session], alarms: Alarms) -> None:
        """Start without a term.

        Args:
            paths: The cluster's paths.
            main: The session for requests that need no dedicated one.
            open_session: Creates a session with a timeout in seconds.
            alarms: The timer that ends expired leases.
        """
        self._paths = paths
        self._main = main
        self._open_session = open_session
        self._alarms = alarms
        self._lock = threading.Lock()
        self._held: dict[str, _Held] = {}

    def leader(self) -> Term | None:
        """Return the current term, or None."""
        grant, _ = self._read_grant()
        return None if grant is None else _term_of(grant)

    def campaign(self, owner: str, ttl_s: float) -> Term | None:
        """Become leader, or None while any term is in force."""
        grant, node = self._read_grant()
        if grant is not None and _term_of(grant) is not None:
            return None
        session = self._open_session(ttl_s)
        try:
            session.start()
            term = self._win(session, owner, node)
        except BaseException:
            _dispose(session)  # whatever was created, late too, ends with it
            raise
        if term is None:
            _dispose(session)
        return term

    def renew(self, term: Term, ttl_s: float) -> bool:
        """Renew exactly this term, if the ensemble's leader confirms that this session still holds it."""
        held = self._held.get(term.handle)
        if held is None or held.term[:2] != term[:2] or held.session.over or not self._alarms.extend(held, ttl_s):
            return False
        try:
            checked, found = held.session.ask(check(self._paths.grant(term.handle)), get(self._paths.now))
        except SessionOver:
            self._forget(held)
            return False
        grant = None if failure(checked) or isinstance(found, Exception) else read_grant(found)
        ours = grant is not None and (grant.nonce, grant.number, grant.session) == (
            term.handle,
            term.number,
            held.session.id,
        )
        if not ours or held.session.over:
            self._forget(held)
            return False
        held.session.vouch()
        return True

    def resign(self, term: Term) -> None:
        """End exactly this term."""
        held = self._held.get(term.handle)
        session = self._main if held is None else held.session
        try:
            grant, _ = self._read_grant(session)
            if grant is not None and (grant.nonce, grant.number) == (term.handle, term.number):
                session.ask(delete(self._paths.now, self._paths.grant(term.handle)))
        except SessionOver:
            if held is None:
                raise
        if held is not None and held.term[:2] == term[:2]:
            self._forget(held)

    def close(self) -> None:
        """End the sessions, and so the terms."""
        with self._lock:
            sessions = [held.session for held in self._held.values()]
            self._held.clear()
        close_all(sessions)

    def _read_grant(self, session: Session | None = None) -> tuple[Grant | None, Any]:
        """Return the current grant, and the term's znode even if it is malformed."""
        now = self._paths.now
        _, found, folder = (session or self._main).ask(sync(now), get(now), exists(self._paths.term))
        if folder is None:
            raise emptied()
        if isinstance(found, Exception):
            return None, None
        return read_grant(found), found

    def _win(self, session: Session, owner: str, junk: Any) -> Term | None:
        """Create the term's znode, replacing a malformed one."""
        handle = secrets.token_hex(16)
        granted_s = session.granted_s
        body = encode([owner, granted_s], max_bytes=_BODY_MAX_BYTES, what="a term")

        def fill(transaction: Any) -> None:
            if junk is not None:
                transaction.create(self._paths.cleared(junk), ephemeral=True)
                transaction.delete(self._paths.now)
            transaction.create(self._paths.now, pack_grant(handle, 0, body), ephemeral=True)
            transaction.create(self._paths.grant(handle), ephemeral=True)

        done, found = session.ask(change(fill), get(self._paths.now))
        problem = failure(done)
        if isinstance(problem, NodeExistsError):
            return None
        grant = None if problem or isinstance(found, Exception) else read_grant(found)
        if grant is None or (grant.nonce, grant.session) != (handle, session.id):
            raise ClusterUnavailable(f"the leader election request failed: {type(problem or found).__name__}")
        term = Term(grant.number, owner, granted_s, handle)
        held = _Held(self._paths.now, handle, body, session, _clock.boot_s() + granted_s, self._end)
        held.term = term
        with self._lock:
            self._held[handle] = held
        self._alarms.watch(held)
        return term

    def _end(self, lease: Lease) -> None:
        """End an expired term by closing its session."""
        with self._lock:
            self._held.pop(lease.nonce, None)
        _dispose(lease.session)

    def _forget(self, held: _Held) -> None:
        self._alarms.forget(held)
        self._end(held)


def _dispose(session: Session) -> None:
    """End a session without waiting for it."""
    started(session.close, "callboard-zookeeper-end")


def _term_of(grant: Grant) -> Term | None:
    """Decode the term in a grant, or return None if it is malformed."""
    try:
        match decode(grant.body, max_bytes=_BODY_MAX_BYTES):
            case [str(owner), float(ttl_s)] if owner and ttl_s > 0.0:
                return Term(grant.number, owner, ttl_s, grant.nonce)
            case _:
                return None
    except CodecError:
        return None
