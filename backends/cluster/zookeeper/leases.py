"""Leases: ephemeral nodes that end with the session that holds them, or by their holder's own clock if that is sooner.

A session lives as long as its process, so a lease that is not renewed is ended by its holder's client. If that is
stopped or cut off, it sends no pings either, and the server ends the session. So no clock of another machine is asked.
"""

from __future__ import annotations

import heapq
import logging
import secrets
import threading
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.clock import SystemClock
from callboard.backends.threads import join_thread, started
from callboard.core.errors import ClusterUnavailable

from .layout import Grant, Paths, pack_grant, read_grant
from .requests import NoNodeError, NotEmptyError, change, check, delete, emptied, exists, failure, get, sync

if TYPE_CHECKING:
    from collections.abc import Callable

    from .session import Session

TTL_STEPS_S: Final = (1.0, 2.0, 3.0, 5.0, 10.0, 20.0, 30.0)
"""The session timeouts. A lease uses the longest that does not exceed its ttl."""
_TRIES: Final = 20
_AGAIN_S: Final = 1.0
_JOIN_S: Final = 5.0
_LOG: Final = logging.getLogger(__name__)
_clock = SystemClock()


@dataclass(slots=True, eq=False)
class Lease:
    """A znode that this client holds.

    Attributes:
        ends_s: Its expiry, by the boot clock.
        end: A non-blocking callback that ends it.
        gone: It has ended or is being ended.
        queued_s: The time of its next check.
    """

    path: str
    nonce: str
    body: bytes
    session: Session
    ends_s: float
    end: Callable[[Lease], None]
    gone: bool = False
    queued_s: float = 0.0


class Alarms:
    """A timer thread that ends expired leases."""

    def __init__(self) -> None:
        self._wake = threading.Condition()
        self._heap: list[tuple[float, int, Lease]] = []
        self._count = 0
        self._closed = False
        self._thread: threading.Thread | None = None

    def watch(self, lease: Lease) -> None:
        """Schedule a lease's expiry."""
        with self._wake:
            if self._closed:
                raise ClusterUnavailable("this cluster backend was closed; open another")
            self._push(lease)
            if self._thread is None:
                self._thread = started(self._run, "callboard-zookeeper-leases")
            self._wake.notify()

    def extend(self, lease: Lease, ttl_s: float) -> bool:
        """Extend a lease to `ttl_s` from now. Return False if it has already expired."""
        with self._wake:
            if lease.gone:
                return False
            lease.ends_s = _clock.boot_s() + ttl_s
            if lease.ends_s < lease.queued_s:
                self._push(lease)
                self._wake.notify()
            return True

    def forget(self, lease: Lease) -> None:
        """Cancel the expiry of a lease that is gone."""
        with self._wake:
            lease.gone = True

    def again(self, lease: Lease) -> None:
        """Schedule another attempt to end a lease."""
        with self._wake:
            if not self._closed:
                lease.gone, lease.ends_s = False, _clock.boot_s() + _AGAIN_S
                self._push(lease)
                self._wake.notify()

    def close(self) -> None:
        """End the thread."""
        with self._wake:
            self._closed = True
            self._heap.clear()
            self._wake.notify()
        join_thread(self._thread)

    def _push(self, lease: Lease) -> None:
        lease.queued_s = lease.ends_s
        self._count += 1
        heapq.heappush(self._heap, (lease.ends_s, self._count, lease))

    def _run(self) -> None:
        while True:
            with self._wake:
                if self._closed:
                    return
                wait_s = self._heap[0][0] - _clock.boot_s() if self._heap else None
                if wait_s is None or wait_s > 0:
                    self._wake.wait(wait_s)
                    continue
                ends_s, _, lease = heapq.heappop(self._heap)
                if lease.gone:
                    continue
                if lease.ends_s > _clock.boot_s():  # it was prolonged
                    if ends_s == lease.queued_s:
                        self._push(lease)
                    continue
                lease.gone = True
            lease.end(lease)


class Leases:
    """Locks and members: one znode per name, held by sessions whose timeouts suit the TTLs."""

    def __init__(self, paths: Paths, open_session: Callable[[float], Session], alarms: Alarms) -> None:
        """Start with no leases.

        Args:
            paths: The cluster's paths.
            open_session: Creates a session with a timeout in seconds.
            alarms: The timer that ends expired leases.
        """
        self._paths = paths
        self._open_session = open_session
        self._alarms = alarms
        self._lock = threading.Lock()
        self._sessions: dict[float, Session] = {}
        self._held: dict[str, Lease] = {}

    def take(
        self, path: str, body: bytes, ttl_s: float, full: Callable[[int], None], free: Callable[[Grant], bool]
    ) -> tuple[int, float] | None:
        """Hold a znode for `ttl_s` from now. Return its number and trusted TTL, or None if another holds it.

        Args:
            path: The znode's path.
            body: The description of the holder. A repeated call by the holder keeps the number.
            ttl_s: The TTL in seconds.
            full: Called with the number of existing znodes. It raises if there is no capacity for another.
            free: Returns True if an existing grant may be replaced.
        """
        session = self._session(ttl_s)
        number = self._prolong(path, body, ttl_s, session)
        lacking = ""
        for _ in range(_TRIES):
            if number:
                session.vouch()
                return number, min(ttl_s, session.granted_s)
            grant, node, stat = self._read_grant(session, path)
            if node is None:
                full(stat.numChildren)
            elif grant is not None and not free(grant):
                return None
            old = grant.nonce if grant is not None and grant.nonce != lacking else ""
            kept = 0 if grant is None else grant.number
            session.vouch()  # before it is created, too: nobody would use it
            number, lacking = self._create(session, path, body, ttl_s, (node, old, kept))
        raise ClusterUnavailable("the cluster's nodes change too fast; try again")

    def drop(self, path: str, whose: Callable[[Grant], bool]) -> bool:
        """Delete exactly the grant now at a path, if `whose` accepts it. Return False if nothing changed."""
        session = self._session(0.0)
        lacking = ""
        for _ in range(_TRIES):
            grant, node, _ = self._read_grant(session, path)
            if grant is None or not whose(grant):
                return False
            old = "" if grant.nonce == lacking else grant.nonce
            [done] = session.ask(change(partial(self._clear, path=path, old=old, node=node)))
            if not failure(done):
                self._forget(path, grant.nonce)
                return True
            lacking = old if isinstance(done[0], NoNodeError) else ""
        raise ClusterUnavailable("the cluster's nodes change too fast; try again")

    def close(self) -> None:
        """End the sessions, and so all that they hold."""
        with self._lock:
            sessions, self._sessions = list(self._sessions.values()), {}
        close_all(sessions)

    def _session(self, ttl_s: float) -> Session:
        """Return the session for a TTL, or any session for 0."""
        step_s = max((step for step in TTL_STEPS_S if step <= ttl_s), default=TTL_STEPS_S[0])
        with self._lock:
            if not ttl_s:
                step_s = min(self._sessions, default=TTL_STEPS_S[-1])
            if step_s not in self._sessions:
                self._sessions[step_s] = self._open_session(step_s)
            return self._sessions[step_s]

    def _read_grant(self, session: Session, path: str) -> tuple[Grant | None, Any, Any]:
        """Return the grant at a path, the raw znode, and its folder's stat."""
        folder = path.rpartition("/")[0]
        _, found, stat = session.ask(sync(path), get(path), exists(folder))
        if stat is None:
            raise emptied()
        if isinstance(found, Exception):
            return None, None, stat
        grant = read_grant(found)
        if grant is None:
            _LOG.warning("a znode of the cluster is malformed, left out: %s", path)
        return grant, found, stat

    def _prolong(self, path: str, body: bytes, ttl_s: float, session: Session) -> int:
        """Extend a lease that this session already holds to `ttl_s` from now, and return its number; else 0."""
        lease = self._held.get(path)
        if lease is None or lease.body != body or lease.session is not session:
            return 0
        if not self._alarms.extend(lease, ttl_s):
            return 0
        checked, found = session.ask(check(self._paths.grant(lease.nonce)), get(path))
        grant = None if failure(checked) or isinstance(found, Exception) else read_grant(found)
        if grant is None or grant.nonce != lease.nonce:
            self._forget(path, lease.nonce)
            return 0
        return grant.number

    def _create(
        self, session: Session, path: str, body: bytes, ttl_s: float, before: tuple[Any, str, int]
    ) -> tuple[int, str]:
        """Create or replace a znode. Return its number or, on failure, 0 and the nonce of any missing grant znode."""
        node, old, kept = before
        lease = Lease(path, secrets.token_hex(16), body, session, _clock.boot_s() + ttl_s, self._end)
        self._held[path] = lease
        self._alarms.watch(lease)  # first: if the answer is lost, it ends all the same

        def fill(transaction: Any) -> None:
            if node is not None:
                self._clear(transaction, path, old, node)
            transaction.create(path, pack_grant(lease.nonce, kept, body), ephemeral=True)
            transaction.create(self._paths.grant(lease.nonce), ephemeral=True)

        done, found = session.ask(change(fill), get(path))
        problem = failure(done)
        grant = None if problem or isinstance(found, Exception) else read_grant(found)
        if grant is not None and grant.nonce == lease.nonce:
            return grant.number, ""
        if problem:
            self._forget(path, lease.nonce)
        if isinstance(problem, NotEmptyError):
            raise ClusterUnavailable(f"a node in ZooKeeper is not callboard's, and in the way: delete {path}")
        return 0, old if old and isinstance(done[0], NoNodeError) else ""

    def _clear(self, transaction: Any, path: str, old: str, node: Any) -> None:
        """Delete exactly the node that was seen, if it still is the one."""
        if old:
            transaction.delete(self._paths.grant(old))
        else:
            transaction.create(self._paths.cleared(node), ephemeral=True)
        transaction.delete(path)

    def _end(self, lease: Lease) -> None:
        """Delete an expired lease through the session that created it, which orders this after the creation."""

        def done(result: Any) -> None:
            try:
                result.get_nowait()  # done, or it was gone
            except Exception as error:  # noqa: BLE001 - whatever it is, it is tried again
                _LOG.debug("a lease could not be ended, trying again: %s", error)
                self._alarms.again(lease)
            else:
                self._forget(lease.path, lease.nonce)

        if lease.session.id:
            lease.session.send(delete(lease.path, self._paths.grant(lease.nonce)), done)
        else:
            self._alarms.again(lease)

    def _forget(self, path: str, nonce: str) -> None:
        with self._lock:
            lease = self._held.get(path)
            if lease is not None and lease.nonce == nonce:
                del self._held[path]
        if lease is not None and lease.nonce == nonce:
            self._alarms.forget(lease)


def close_all(sessions: list[Session]) -> None:
    """End sessions, all at once."""
    threads = [started(one.close, "callboard-zookeeper-end") for one in sessions]
    ends_s = _clock.boot_s() + _JOIN_S
    for thread in threads:
        thread.join(max(0.0, ends_s - _clock.boot_s()))
