"""The leader learns of a committed duplicate from the change feed, and pushes it once its key is free."""

from __future__ import annotations

import threading
from dataclasses import replace
from types import SimpleNamespace

from kit import eventually

from callboard.core.kv.kinds import FOLLOWER
from callboard.core.kv.store import scan
from callboard.core.kv.values import Change
from callboard.core.records import JobState, NewJob
from callboard.core.scheduling.followers import store_duplicates

WAIT_S = 20.0


def duplicate_of(store, holder):
    """Push a duplicate as a caller's transaction does, and return the function that commits it."""
    changes = []

    def claim_within(puts, _connection, *, topic, feed_id):
        del topic
        changes.append(Change(puts, feed_items=[(feed_id, JobState.WAITING, None)], owner=holder.id))

    joining = SimpleNamespace(startable_within=lambda ids, _: store.records(ids), claim_within=claim_within)
    store_duplicates(joining, [replace(holder, id="duplicate")], [holder.id], None, lambda: "1")
    return lambda: store.apply_changes(changes)


def has_followers(store):
    return any(scan(store, FOLLOWER, 10))


def push_holder(bench):
    bench.push(1)
    holder = NewJob("holder", bench.store.job("j0").name, "default", b"", unique="price")
    bench.store.push([holder])
    return holder


def test_a_duplicate_follows_a_holder_that_runs_at_the_commit(bench):
    commit, began, may_end = duplicate_of(bench.store, push_holder(bench)), [], threading.Event()
    bench.handler = lambda job: began.append(job.id) or job.id != "holder" or may_end.wait(WAIT_S)
    bench.node("n1", lease_ttl_s=30.0, session_ttl_s=30.0)
    eventually(lambda: "holder" in began, WAIT_S, "the holder runs")
    commit()
    may_end.set()
    bench.wait_completed(3)
    assert began[-1] == "duplicate"
    eventually(lambda: not has_followers(bench.store), WAIT_S, "the entry is deleted")


def test_a_new_leader_drops_a_duplicate_before_it_starts_the_holder(bench):
    duplicate_of(bench.store, push_holder(bench))()
    bench.node("n1", lease_ttl_s=30.0, session_ttl_s=30.0)
    bench.wait_completed(2)
    assert (has_followers(bench.store), bench.store.job("duplicate")) == (False, None)
