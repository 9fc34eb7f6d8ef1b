"""An idle node's short calls do what the long ones do: the poll by digest, the renewal, and a heartbeat's status."""

from __future__ import annotations

import pytest
from storekit import Rig, pools

from callboard.core.cluster import leases
from callboard.core.cluster.status_write import StatusWrite
from callboard.core.durable.events import WakeRequest, put_call
from callboard.core.errors import SessionEnded, StaleEpoch
from callboard.core.kv.values import Change, InList, Put
from callboard.core.leader import poll_cache
from callboard.core.records import JobState, NewJob, NodeInfo, ScheduleRow, Term
from callboard.core.scheduling.stored_cron import put_schedule

TERM = Term(1, "boot", 5.0, "handle")
CRON = ScheduleRow("e", "* * * * *", "UTC", "skip", 60.0, NewJob("e", "app.work", "q", b"\x80"), 1_000, 1)


def settle(rig):
    """Poll until a server is asked only for its digest."""
    return [rig.store.poll(rig.epoch) for _ in range(3)][-1]


def listed(rig, kind):
    return rig.store.read_entries([InList(kind)]).entries[0]


def begin_term(rig):
    return rig.store.apply_changes([Change(leases.renewal(TERM, 0, "").writes)]).version


@pytest.fixture
def full_polls(monkeypatch):
    """The epoch of each full poll on a server."""
    epochs, poll = [], poll_cache.PollCache.poll

    def counted(self, epoch, read_digest, read_all):
        return poll(self, epoch, read_digest, lambda epoch, **how: epochs.append(epoch) or read_all(epoch, **how))

    monkeypatch.setattr(poll_cache.PollCache, "poll", counted)
    return epochs


def test_heartbeats_renewals_and_time_need_no_full_poll(rig: Rig, full_polls):
    sessions = [rig.store.open_session(NodeInfo(name, name), 5.0, pools("q")) for name in "ab"]
    rig.push("later", delay_s=100.0)
    version = begin_term(rig)
    settle(rig)
    is_cached = bool(full_polls)
    full_polls.clear()
    for second in range(1, 4):
        rig.clock.advance(1.0)
        rig.store.beat(sessions[second % 2], pools("q"), StatusWrite("a", b"well", 5_000))
        version = rig.store.apply_changes([leases.renewal(TERM, version, "")]).version
        seen = rig.store.poll(rig.epoch)
        assert (seen.sessions, seen.due_s) == (rig.store.sessions(), 100.0 - second)
    assert full_polls == []
    rig.clock.advance(poll_cache.AGE_MAX_MS / 1000)
    rig.store.poll(rig.epoch)
    assert len(full_polls) == is_cached == (rig.store.characteristics.name not in {"memory", "sqlite"})


@pytest.mark.commit("postgresql")
def test_the_first_poll_after_a_quiet_time_sees_each_change(rig: Rig):
    store, session = rig.store, rig.node()
    node = store.sessions()[0].info
    jobs = []
    changes = {
        "a push": lambda: rig.push("a", "b"),
        "a pause": lambda: store.set_paused("q", paused=True),
        "its end": lambda: store.set_paused("q", paused=False),
        "an assignment": lambda: jobs.append(rig.run_one(session)),
        "another": lambda: jobs.append(rig.run_one(session)),
        "an end": lambda: rig.succeed(session, jobs[0]),
        "an unroutable job": lambda: (rig.push("c"), rig.mark_unroutable(session, rig.run_one(session))),
        "an isolated job": lambda: (rig.push("d"), rig.lose("d", 2)),
        "a delay": lambda: rig.push("e", delay_s=50.0),
        "an expiry": lambda: rig.push("f", delay_s=55.0, expires_s=40.0),
        "a cron entry": lambda: put_schedule(store, CRON),
        "other pools": lambda: store.beat(session, pools("q", capacity=77)),
        "another TTL": lambda: store.open_session(node, 77.0, pools("q", capacity=77)),
        "a drain": lambda: store.set_draining(node.node, draining=True),
        "a node for another": lambda: (store.close_session(session), store.open_session(NodeInfo("x", "x"), 5.0, ())),
        "a wake-up": lambda: store.apply_changes([Change([put_call(WakeRequest("a", "go"), 2_000)])]),
        "its time": lambda: rig.clock.advance(2.0),
        "its delay": lambda: store.apply_changes([Change([put_call(WakeRequest("a", "go"), 9_000)])]),
        "the change feed": lambda: store.apply_changes([Change(feed_items=[("w~1", JobState.COMPLETED, None)])]),
    }
    for name, change in changes.items():
        settle(rig)
        change()
        seen = store.poll(rig.epoch)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(poll_cache, "AGE_MAX_MS", 0)
            assert seen == store.poll(rig.epoch), name


def test_a_quiet_leader_is_fenced_at_its_next_poll(rig: Rig):
    settle(rig)
    with pytest.raises(StaleEpoch):
        rig.store.poll(rig.epoch._replace(owner="another"))
    with pytest.raises(StaleEpoch):
        rig.store.poll(rig.depose())


@pytest.mark.commit("postgresql")
def test_a_renewal_needs_the_terms_version_and_comes_before_its_end(rig: Rig):
    first = begin_term(rig)
    rig.clock.advance(4.999)
    renewal = leases.renewal(TERM._replace(ttl_s=7.0), first, "")
    assert leases.renewal_in([renewal])
    assert not leases.renewal_in([renewal._replace(notify=["cluster"])])
    written = rig.store.apply_changes([renewal])
    assert (written.done, written.now_ms) == ((True,), rig.store.store_now_ms())
    renewed = (("term", written.version, "", written.now_ms + 7_000, renewal.writes[0].data),)
    assert listed(rig, "term") == renewed
    assert rig.store.apply_changes([renewal]).done == (False,)
    rig.clock.advance(7.0)
    assert rig.store.apply_changes([leases.renewal(TERM, written.version, "")]).done == (False,)
    assert listed(rig, "term") == renewed


@pytest.mark.parametrize("capacity", [9, 77], ids=["same pools", "other pools"])
def test_a_heartbeat_stores_the_status_and_renews_only_a_member(rig: Rig, capacity):
    session = rig.store.open_session(NodeInfo("a", "a"), 5.0, pools("q", capacity=9))
    rig.store.beat(session, pools("q", capacity=9), StatusWrite("a", b"first", 5_000))
    assert (listed(rig, "member"), rig.store.read_entries([], lengths_of="status").lengths) == ((), {"": 1})
    rig.store.apply_changes([Change([Put("member", "a", b"lease")])])
    rig.clock.advance(1.0)
    rig.store.beat(session, pools("q", capacity=capacity), StatusWrite("a", b"second", 5_000))
    now_ms = rig.store.store_now_ms()
    rig.clock.advance(1.0)
    rig.store.beat(session, pools("q", capacity=capacity))
    rig.store.close_session(session)
    with pytest.raises(SessionEnded):
        rig.store.beat(session, pools("q", capacity=capacity), StatusWrite("a", b"late", 5_000))
    entries = *listed(rig, "status"), *listed(rig, "member")
    assert [(entry.position, entry.data) for entry in entries] == [(now_ms, b"second"), (now_ms + 5_000, b"lease")]
