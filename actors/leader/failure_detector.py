"""The leader's failure detector: watches heartbeats and the member list for suspected and expired sessions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import CLUSTER, DISPATCHER, Parts
from callboard.core.cluster.outdated import describe_outdated, outdated
from callboard.core.leader import failure_detector
from callboard.core.leader.sessions import Reading, Watch, observe
from callboard.core.messages import AskMembers

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.messages import MembersSeen
    from callboard.core.records import SessionId, SessionView, Survey

WAIT_S: Final = 0.1
"""Maximum time that a new leader's first round waits for the member list."""


class FailureDetector:
    """The tracker of suspected sessions. Used only by its Dispatcher's thread.

    Attributes:
        doubts: A node may be suspected, so surveys must read fresh heartbeat counters.
    """

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._watch = Watch()
        self._number = 0
        self._asked_s: float | None = None
        self._sessions: tuple[SessionView, ...] = ()
        self._absent: Mapping[SessionId, int] | None = None
        self._suspected: frozenset[SessionId] = frozenset()
        self._outdated: set[SessionId] = set()
        self.doubts = False

    def begin(self, interval_s: float) -> None:
        """Discard all observations for a new term, in which sessions are read every `interval_s`."""
        self._watch = Watch(gap_max_s=2 * interval_s)
        self._asked_s = self._absent = None
        self._suspected = frozenset()
        self.doubts = True

    def expired(self, sessions: tuple[SessionView, ...], started_s: float) -> Iterable[SessionId]:
        """Record a read of the sessions that began at `started_s`. Return those whose heartbeat has stopped."""
        readings = {view.session: Reading(view.counter, view.ttl_s) for view in sessions}
        now_s = self._parts.clock.boot_s()
        self._watch, over = observe(self._watch, readings, started_s, ok=True, took_s=now_s - started_s)
        if not all(still.moved for still in self._watch.seen.values()):  # otherwise membership is irrelevant
            self.ask(sessions, now_s)
        self._report_outdated(sessions)
        return over

    def _report_outdated(self, sessions: tuple[SessionView, ...]) -> None:
        """Log each outdated node once, when its heartbeat shows that it is alive."""
        alive = [view for view in outdated(sessions) if self._watch.seen[view.session].moved]
        for view in alive:
            if view.session not in self._outdated:
                self._parts.emit(
                    DISPATCHER,
                    "dispatcher.node_outdated",
                    session=view.session,
                    of_node=view.info.node,
                    error=describe_outdated([view]),
                )
        self._outdated = {view.session for view in alive}

    def read_failed(self) -> None:
        """Record that the store was unavailable, which counts against no session."""
        self._watch, _ = observe(self._watch, {}, self._parts.clock.boot_s(), ok=False)

    def ask(self, sessions: tuple[SessionView, ...], now_s: float) -> None:
        """Request the member list, after the sessions were read."""
        if self._asked_s is not None and now_s - self._asked_s < self._parts.config.session_ttl_s:
            return  # the backend is slow: keep only one request in flight
        self._absences(sessions)
        self._number += 1
        self._asked_s = now_s
        self._sessions = sessions
        if not self._parts.directory.tell(CLUSTER, AskMembers(self._number)):
            self._asked_s = None

    def on_members(self, message: MembersSeen) -> bool:
        """Process a member list, and return whether it was the awaited reply."""
        if self._asked_s is None or message.number != self._number:
            return False
        self._asked_s = None
        self._absent = self._seen(self._sessions, message.boot_ids)
        self.doubts = True
        return True

    def _absences(self, sessions: tuple[SessionView, ...]) -> Mapping[SessionId, int]:
        """Return the absent sessions. The previous leader counts as absent even before a member list arrives."""
        if self._absent is None:
            self._absent = self._seen(sessions, None)
        return self._absent

    def _seen(self, sessions: tuple[SessionView, ...], members: tuple[str, ...] | None) -> Mapping[SessionId, int]:
        return failure_detector.absences(
            self._absent or {}, sessions, members, self._parts.info.boot_id, self._parts.deposed[0]
        )

    def trusted(self, survey: Survey) -> Survey:
        """Return the survey without suspected and outdated sessions, and log changes of suspicion."""
        suspected = failure_detector.suspects(survey.sessions, self._watch, self._absences(survey.sessions))
        if suspected != self._suspected:
            for view in survey.sessions:
                if (view.session in suspected) != (view.session in self._suspected):
                    is_new = view.session in suspected
                    event = "dispatcher.session_suspected" if is_new else "dispatcher.session_trusted"
                    self._parts.emit(DISPATCHER, event, session=view.session, of_node=view.info.node)
            self._suspected = suspected
        self.doubts = bool(suspected)
        return failure_detector.without(survey, suspected | {view.session for view in outdated(survey.sessions)})
