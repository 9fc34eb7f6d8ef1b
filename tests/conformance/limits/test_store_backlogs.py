"""A backlog under keys starves no other job, and no job starves within it."""

from __future__ import annotations

from collections import Counter
from itertools import product
from types import SimpleNamespace

import pytest
from admissionkit import line_of
from slotkit import Cluster

from callboard.core.limits.stored_admission import report_throttle, set_key_limit
from callboard.core.limits.stored_stops import order_stop
from callboard.core.messages import StopKey
from callboard.core.records import KeyLimit, OutcomeKind, QueueLimits
from callboard.core.storage.key_lists import KEY, is_slot_list
from callboard.monitoring.why import reason_of

pytestmark = pytest.mark.store_agnostic

each_kind = pytest.mark.parametrize("kind", ["key", "serial", "tenant"])


def with_backlogs(rig, kind, names="abc", slots=2, **options):
    """Return a cluster in which each of these keys or tenants has had a slot, and has more jobs."""
    cluster = Cluster(rig, q=slots)
    for name in names:
        cluster.push(name, 12, **{kind: name}, **options)
    cluster.run(2 * len(names), slowly=True)
    return cluster


@each_kind
def test_later_jobs_get_every_second_slot(rig, kind):
    cluster = with_backlogs(rig, kind)
    cluster.push("plain", 9)
    started = cluster.run(8)
    assert "pppp" in {started[::2], started[1::2]}
    assert set(started) == set("abcp")


def test_later_jobs_get_every_second_slot_under_a_limit_above_the_slots(rig):
    set_key_limit(rig.store, "api", KeyLimit(running=8))
    cluster = Cluster(rig, q=2)
    cluster.push("api", 20, key="api")
    cluster.run(1)
    cluster.push("plain", 9)
    assert cluster.run(6, slowly=True) == "apapap"


def test_keys_serial_keys_and_tenants_share_one_half(rig):
    cluster = Cluster(rig, q=1)
    for kind in "key", "serial", "tenant":
        cluster.push(kind, 12, **{kind: "x"})
    cluster.run(3)
    cluster.push("plain", 12)
    assert Counter(cluster.run(16)) == {"p": 8, "t": 4, "k": 2, "s": 2}


@pytest.mark.parametrize("kind", ["key", "serial"])
@pytest.mark.parametrize("jobs", [1, 3])
def test_a_new_keys_first_job_gets_one_of_the_next_two_slots(rig, kind, jobs):
    cluster = with_backlogs(rig, kind, "abcdef")
    cluster.push("new", jobs, **{kind: "new"})
    assert "n" in cluster.run(2, slowly=True)


@each_kind
def test_backlogs_take_turns_however_old_they_are(rig, kind):
    cluster = with_backlogs(rig, kind, "abcd", slots=1)
    assert Counter(cluster.run(8)) == dict.fromkeys("abcd", 2)


def test_a_stream_of_new_keys_leaves_a_backlog_its_turns(rig):
    cluster = with_backlogs(rig, "key", "a", slots=1)
    for number in range(6):
        cluster.push(f"new{number}-", 2, key=f"new{number}")
    assert "a" in cluster.run(4, slowly=True)


@pytest.mark.parametrize("shared", ["api", "stripe"])  # before and after the customers' keys
def test_customers_take_turns_under_a_shared_key(rig, shared):
    set_key_limit(rig.store, shared, KeyLimit(running=3))
    cluster = Cluster(rig, q=1)
    for name in "abcde":
        cluster.push(name, 12, key=f"{shared} customer:{name}")
    assert set(cluster.run(10, slowly=True)) == set("abcde")
    cluster.push("new", key=f"{shared} customer:new")
    assert "n" in cluster.run(2, slowly=True)


@pytest.mark.parametrize(
    ("kind", "others"), [pair for pair in product(("key", "serial", "tenant"), repeat=2) if set(pair) != {"tenant"}]
)
def test_an_urgent_backlog_shares_nothing(rig, kind, others):
    cluster = with_backlogs(rig, others, slots=1)
    cluster.push("plain", 3)
    cluster.push("urgent", 4, priority=1, **{kind: "urgent"})
    assert cluster.run(4) == "uuuu"


@each_kind
@pytest.mark.parametrize("slowly", [False, True])
def test_nobody_starves_in_a_pool_that_another_queue_shares(rig, kind, slowly):
    cluster = Cluster(rig, o_q=1)
    cluster.push("other", 30, queue="o")
    cluster.push("a", 12, **{kind: "a"})
    cluster.push("b", 12, **{kind: "b"})
    cluster.run(4, slowly=slowly)
    cluster.push("plain", 12)
    started = Counter(cluster.run(24, slowly=slowly))
    assert min(started["a"], started["b"]) >= 2, started
    assert started["p"] >= 5, started


def test_a_keys_jobs_stay_in_its_own_list_until_another_queue_has_waiting_jobs(rig):
    """A leader of 1.2.0 keeps no order between a key's lists."""
    cluster = Cluster(rig, q=1, idle=1)
    cluster.push("report")
    cluster.push("sync", 3, key="api")
    cluster.wait()
    assert {line_of(rig, f"sync{number}") for number in range(3)} == {f"{KEY}api"}
    cluster.push("charge", queue="idle", key="api")
    cluster.wait()
    assert "charge0" in cluster.running
    assert is_slot_list(line_of(rig, "sync0"))


def test_a_long_list_moves_aside_before_another_queue_needs_its_key(rig, monkeypatch):
    monkeypatch.setattr("callboard.core.limits.list_choice.BATCH", 5)
    cluster = Cluster(rig, q=1, idle=1)
    cluster.push("report")
    cluster.push("sync", 9, key="api")
    cluster.wait()
    assert is_slot_list(line_of(rig, "sync8"))


def test_a_new_job_does_not_pass_those_that_return_from_a_pause(rig, monkeypatch):
    monkeypatch.setattr("callboard.core.limits.admission.BATCH", 2)
    cluster = Cluster(rig, q=2)
    rig.store.set_paused("q", paused=True)
    cluster.push("other", 4, key="other")
    cluster.push("first", key="api")
    rig.store.set_paused("q", paused=False)
    rig.clock.advance(2)
    cluster.push("second", key="api")
    assert cluster.started == ["other0", "first0"]


def test_a_serial_key_goes_on_in_another_queue_when_its_next_job_is_cancelled(rig):
    cluster = Cluster(rig, q=1, idle=1)
    cluster.push("sync", 2, serial="s")
    cluster.push("mail", queue="idle", serial="s")
    cluster.push("urgent", priority=1)
    cluster.end("sync0")
    rig.store.cancel("sync1")
    cluster.round()
    assert list(cluster.running) == ["urgent0", "mail0"]


@pytest.mark.parametrize(
    ("kind", "named"),
    [("key", "jobs under key a"), ("serial", "jobs with serial keys"), ("tenant", "jobs of tenants")],
)
def test_why_names_the_backlog(rig, kind, named, monkeypatch):
    monkeypatch.setattr("callboard.core.monitoring.why._no_leader", lambda *_: None)
    with_backlogs(rig, kind, "ab", slots=1).push("plain")
    client = SimpleNamespace(store=rig.store, living=rig.store.sessions, _keys=None)
    assert named in reason_of(client, rig.record("plain0")).sentence
    assert named not in reason_of(client, rig.record("plain0"), names_backlogs=False).sentence


def test_why_does_not_blame_a_key_that_has_room(rig, monkeypatch):
    monkeypatch.setattr("callboard.core.monitoring.why._no_leader", lambda *_: None)
    (running,) = with_backlogs(rig, "key", "ab", slots=1).running
    client = SimpleNamespace(store=rig.store, living=rig.store.sessions, _keys=None)
    for key in "ab":
        reason = "is at that limit" if running.startswith(key) else "it needs a free slot in queue q"
        assert reason in reason_of(client, rig.record(f"{key}9")).sentence


@pytest.mark.parametrize(("aging_s", "order"), [(1.0, "eeoonnll"), (None, "eennooll"), (0.0, "eeoollnn")])
@pytest.mark.parametrize("options", [{"key": "k"}, {"tenant": "t"}, {}], ids="-".join)
def test_aging_orders_a_wait_list_like_a_queue(rig, options, aging_s, order):
    rig.store.set_limits("q", QueueLimits(aging_s=aging_s))
    cluster = Cluster(rig, q=1)
    cluster.push("first", **options)
    cluster.push("early", 2, priority=1, **options)
    cluster.push("old", 2, **options)
    cluster.push("low", 2, priority=-5, **options)
    rig.clock.advance(4)
    cluster.push("new", 2, priority=1, **options)
    assert cluster.run(8) == order


def throttled(rig, key="api:1", *, is_read_apart=False):
    cluster = Cluster(rig, q=1)
    cluster.push("call", 3, key=key)
    report_throttle(rig.store, "call0", 600.0)
    if is_read_apart:
        cluster.round()
    cluster.end("call0", kind=OutcomeKind.SNOOZED, delay_s=600.0)
    assert not cluster.running
    return cluster


@pytest.mark.parametrize("is_read_apart", [False, True])
def test_a_throttled_job_keeps_its_place(rig, is_read_apart):
    cluster = throttled(rig, is_read_apart=is_read_apart)
    rig.clock.advance(599)
    cluster.wait(1)
    assert not cluster.running
    cluster.wait()
    assert list(cluster.running) == ["call0"]


@pytest.mark.parametrize(("name", "running"), [("api:1", ["call0"]), ("api:*", ["call0"]), ("api", []), ("b*", [])])
def test_starting_a_key_ends_its_throttling(rig, name, running):
    cluster = throttled(rig)
    assert order_stop(rig.store, StopKey(name, stopped=False)).count == len(running)
    cluster.round()
    assert list(cluster.running) == running


def test_a_job_that_is_always_throttled_goes_to_the_back(rig):
    cluster = Cluster(rig, q=1)
    cluster.push("call", 2, key="api")
    for _ in range(3):
        report_throttle(rig.store, "call0", 0.7)
        cluster.end("call0", kind=OutcomeKind.SNOOZED, delay_s=0.7)
        cluster.wait()
    assert cluster.started == ["call0", "call0", "call0", "call1"]


def test_starting_a_throttled_key_does_not_refill_its_rate(rig):
    set_key_limit(rig.store, "api", KeyLimit(rate=1, per_s=60.0))
    cluster = throttled(rig, "api")
    order_stop(rig.store, StopKey("api", stopped=False))
    cluster.wait()
    assert not cluster.running
    rig.clock.advance(61)
    cluster.round()
    assert list(cluster.running) == ["call0"]
