"""A leader that reads only what changed knows as much as one that reads everything."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from callboard.actors.leader.session_cache import SessionCache
from callboard.core.leader.session_cache import KEEP_FROM
from callboard.core.records import LeaderPoll, NodeInfo, SessionId, SessionView, Survey

SESSIONS = st.integers(1, 4)
OPERATIONS = st.lists(st.tuples(st.sampled_from(["change", "change", "open", "end", "read"]), SESSIONS), max_size=30)


class Sessions:
    """A store's side of a survey: sessions that change, and the number of each one's last change."""

    def __init__(self, count: int = 0) -> None:
        self.number = self.last = 1
        self.views: dict[SessionId, SessionView] = {}
        self.changed: dict[SessionId, int] = {}
        self.asked: list[int | None] = []
        for _ in range(count):
            self.open()

    def open(self) -> None:
        self.last += 1
        session = SessionId(self.last)
        self.views[session] = SessionView(session, NodeInfo(f"n{session}", f"b{session}"), 0, 5.0, ())
        self.record(session)

    def record(self, session: SessionId) -> None:
        self.number += 1
        self.changed[session] = self.number

    def change(self, at: int) -> None:
        """Another view of one session, if there are any."""
        if self.views:
            session = sorted(self.views)[at % len(self.views)]
            self.views[session] = self.views[session]._replace(ttl_s=self.views[session].ttl_s + 1)
            self.record(session)

    def end(self, at: int) -> None:
        if self.views:
            del self.views[sorted(self.views)[at % len(self.views)]]

    def survey(self, _epoch: object = None, _limit: int = 0, known: int | None = None) -> Survey:
        self.asked.append(known)
        if not known:
            return Survey(tuple(self.views.values()), {}, number=0 if known is None else self.number)
        changed = [view for session, view in self.views.items() if self.changed.get(session, 0) > known]
        return Survey(tuple(reversed(changed)), {}, number=self.number, live=len(self.views))


@given(acts=OPERATIONS)
def test_session_cache_matches_a_full_survey(acts):
    store = Sessions(2)
    cache = SessionCache(store, keep_from=0)
    for operation, at in [*acts, ("read", 0)]:
        if operation == "read":
            survey = cache.read(None, 1, counters=False)
            assert (survey.sessions, survey.live) == (tuple(store.views.values()), None)
        elif operation == "change":
            store.change(at)
        elif operation == "end":
            store.end(at)
        else:
            store.open()


def read(store, surveys, *, counters=False):
    """One round's survey, which must show all sessions; return the change numbers that it sent."""
    del store.asked[:]
    assert surveys.read(None, 1, counters=counters).sessions == tuple(store.views.values())
    return store.asked


def test_a_leader_of_few_nodes_keeps_nothing():
    store = Sessions(KEEP_FROM - 1)
    surveys = SessionCache(store)
    assert read(store, surveys) + read(store, surveys) == [None, None]


def test_a_leader_of_many_reads_all_once_and_then_what_changed():
    store = Sessions(KEEP_FROM)
    surveys = SessionCache(store)
    assert [read(store, surveys)[0] for _ in range(2)] == [None, 0]
    number = store.number
    store.change(3)
    assert [read(store, surveys)[0] for _ in range(2)] == [number, number + 1]


def test_all_are_read_again_where_an_end_is_noticed_or_counters_are_wanted():
    store = Sessions(KEEP_FROM + 1)
    surveys = SessionCache(store)
    read(store, surveys)
    read(store, surveys)
    store.end(5)
    assert read(store, surveys) == [store.number, 0]
    assert read(store, surveys) == [store.number]
    assert read(store, surveys, counters=True) == [0]


def test_poll_repairs_unrecorded_changes_and_a_term_resets_the_cache():
    store = Sessions(KEEP_FROM)
    surveys = SessionCache(store)
    read(store, surveys)
    read(store, surveys)
    first = min(store.views)
    store.views[first] = store.views[first]._replace(draining=True)
    surveys.polled(LeaderPoll(tuple(store.views.values()), False, 0.0, False, "", store.number))  # noqa: FBT003 - a record
    assert read(store, surveys) == [store.number]
    surveys.begin()
    assert read(store, surveys) == [None]
