"""Leader election among programs: `core/cluster/election.py` driven over a cluster backend's lock."""

from __future__ import annotations

import queue
import random
import secrets
import threading
import traceback
from functools import partial
from typing import TYPE_CHECKING, Final, assert_never

from callboard.actors.framework.io_thread import IoThread
from callboard.core.cluster import election as el
from callboard.core.errors import QueueError
from callboard.core.messages import (
    Campaign,
    ElectionTick,
    Lead,
    Progress,
    Renew,
    Resign,
    Resigned,
    StepDown,
    TermLost,
    Trust,
)
from callboard.core.records import LockToken, Term

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.ports import Clock, ClusterBackend

BEATS: Final = 12
"""Checks per ttl of whether the callback has returned. A renewal may be waiting for that."""
IDLE_S: Final = 1.0
"""The longest interval between two clock reads of the loop."""
STOP_S: Final = 10.0
"""Timeout for the resignation at shutdown. After it, the lock is left to expire."""


class LockTerms:
    """Leader terms built on a lock: its fencing token numbers the term, and its holder's secret is the handle.

    This is separate from the nodes' election: a program that won that one would stop all assigning.
    """

    def __init__(self, backend: ClusterBackend, key: str) -> None:
        self._backend = backend
        self._key = key

    def campaign(self, owner: str, ttl_s: float) -> Term | None:
        """Return a new term, or None while another program leads. Raises ClusterUnavailable."""
        token = self._backend.acquire_lock(self._key, secrets.token_hex(16), ttl_s)
        return None if token is None else Term(token.number, owner, token.ttl_s, token.holder)

    def renew(self, term: Term, ttl_s: float) -> bool:
        """Renew this term, or return False if it is over. Raises ClusterUnavailable."""
        token = self._backend.acquire_lock(self._key, term.handle, ttl_s)
        if token is None or token.number == term.number:
            return token is not None
        self._backend.release_lock(token)  # the term had expired, so this acquired a new one
        return False

    def resign(self, term: Term) -> None:
        """End exactly this term. Raises ClusterUnavailable."""
        self._backend.release_lock(LockToken(self._key, term.handle, term.number, term.ttl_s))


class Candidacy:
    """One program's part in an election: an event loop, and threads for campaigns, renewals and callbacks.

    While a callback runs, the leader counts as stalled and its term is not renewed.
    """

    def __init__(
        self, terms: LockTerms, owner: str, ttl_s: float, callback: Callable[[Term | None], None], clock: Clock
    ) -> None:
        """Prepare the candidacy without campaigning. Raises InvalidArgument if ttl_s is out of range."""
        self._terms = terms
        self._callback = callback
        self._clock = clock
        self._state = el.start(owner, ttl_s)
        self._events: queue.SimpleQueue[el.Event] = queue.SimpleQueue()
        self._calls = IoThread("election-calls", self._io_thread_died)
        self._renewals = IoThread("election-renewals", self._io_thread_died)
        self._callbacks = IoThread("election-callbacks", self._io_thread_died)
        self._wake_s: float | None = None
        self._trusted_until_s = 0.0
        self._announced: Term | None = None
        self._waiting = 0
        self._lock = threading.Lock()
        self._loop = threading.Thread(target=self._run, name="callboard-election", daemon=True)

    def start(self) -> None:
        """Campaign from now on."""
        self._loop.start()

    def stop(self) -> None:
        """Resign, and wait until that is done and the callback has been notified."""
        self._events.put(el.StopRequested())
        if threading.current_thread() is not self._loop:
            self._loop.join(STOP_S)
        for io in (self._calls, self._renewals, self._callbacks):
            io.close(STOP_S)

    def trust_left_s(self) -> float:
        """Return the seconds for which this program may act as leader without a renewal, or 0 if not leading."""
        with self._lock:
            return max(0.0, self._trusted_until_s - self._clock.boot_s())

    def _io_thread_died(self, error: BaseException) -> None:
        """Print an unexpected error from the backend, and leave the election."""
        traceback.print_exception(error)
        self._events.put(el.StopRequested())

    def _run(self) -> None:
        event: el.Event = ElectionTick()
        while self._state.role is not el.Role.STOPPED:
            self._step(event)
            if not self._waiting:
                self._step(Progress())
            try:
                event = self._events.get(timeout=self._pause_s())
            except queue.Empty:
                event = ElectionTick()

    def _pause_s(self) -> float:
        beat_s, wake_s = min(IDLE_S, self._state.ttl_s / BEATS), self._wake_s
        if wake_s is None:
            return beat_s
        left_s = wake_s - self._clock.boot_s()
        if left_s <= 0.0:  # the next tick serves as the wake-up
            self._wake_s = None
        return min(beat_s, max(0.0, left_s))

    def _step(self, event: el.Event) -> None:
        draw = random.random()  # noqa: S311 - spreads campaigns only
        self._state, actions = el.step(self._state, event, self._clock.boot_s(), draw)
        for action in actions:
            self._perform(action)

    def _perform(self, action: el.Action) -> None:
        terms = self._terms
        match action:
            case Campaign(_, ttl_s):
                self._calls.run(partial(self._answer, action, partial(terms.campaign, self._state.owner, ttl_s)))
            case Renew(_, term, ttl_s):
                self._renewals.run(partial(self._answer, action, partial(terms.renew, term, ttl_s)))
            case Resign(_, term):
                self._renewals.run(partial(self._answer, action, partial(terms.resign, term)))
            case Lead(term, until_s):
                self._trust(until_s)
                self._call_back(term)
            case Trust(_, until_s):
                self._trust(until_s)
            case StepDown():
                self._trust(0.0)
                self._call_back(None)
            case el.WakeAt(at_s):
                self._wake_s = at_s
            case Resigned():
                pass  # the loop exits on the role STOPPED
            case _:
                assert_never(action)

    def _trust(self, until_s: float) -> None:
        with self._lock:
            self._trusted_until_s = until_s

    def _answer(self, request: Campaign | Renew | Resign, operation: Callable[[], Term | bool | None]) -> None:
        """Call the backend and queue its reply. Runs on an I/O thread."""
        try:
            result: Term | bool | QueueError | None = operation()
        except QueueError as error:
            result = error
            if isinstance(request, Resign):
                traceback.print_exc()  # the term is left to expire
        self._events.put(el.answer_to(request, result))

    # Callbacks

    def _call_back(self, term: Term | None) -> None:
        with self._lock:
            self._waiting += 1
        self._callbacks.run(partial(self._called, term))

    def _called(self, term: Term | None) -> None:
        """Run the callback, on its thread. If a term has already ended, report neither it nor its loss."""
        try:
            if term is not None and self.trust_left_s() > 0.0:
                self._announced = term
                self._callback(term)
            elif term is None and self._announced is not None:
                self._announced = None
                self._callback(None)
        except Exception:  # noqa: BLE001 - print the callback's error; a leader that failed to start resigns
            traceback.print_exc()
            if term is not None:
                self._events.put(TermLost(term, "the callback raised an error"))
        finally:
            with self._lock:
                self._waiting -= 1
