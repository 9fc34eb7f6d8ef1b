"""Inboxes on each store. The rules are in docs/internals/durable.md."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from customerkit import entries, raw_rows
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job
from callboard.actors.admin.commands import execute
from callboard.actors.leader import workflows
from callboard.actors.leader.inboxes import InboxSweep
from callboard.core.durable import inbox
from callboard.core.erasure.customer import Customer
from callboard.core.erasure.run import Erasure
from callboard.core.kv.kinds import INBOX, MAIL
from callboard.core.messages import PurgeTenant
from callboard.pushes import posts

pytestmark = pytest.mark.slow("mariadb", "postgresql", "redis")
BATCHES = []


@callboard.job(name="inbox.collect")
def collect(count):
    return current_job().take_many("all", count)


@callboard.job(name="inbox.batch", serial="rows:{name}", tenant="{name}", tags=["customer:{name}"])
def batch(name, count):
    BATCHES.append((name, current_job().take_many("rows", count)))


@pytest.fixture
def engine(rig, monkeypatch):
    BATCHES.clear()
    monkeypatch.setattr(posts._sender, "shard", 0)
    return Days(rig)


def before_write(monkeypatch, store, action):
    """Run an action between the read and the next write of an inbox."""
    write, pending = store.apply_changes, [action]

    def overtaken(changes, *args, **options):
        if pending and any(one.kind == INBOX for change in changes for one in change.writes):
            pending.pop()()
        return write(changes, *args, **options)

    monkeypatch.setattr(store, "apply_changes", overtaken)


def post_by(engine, shard, to, value):
    posts._sender.shard = shard
    return engine.queue.post(to, value)


def has_inbox(store):
    return bool({INBOX, MAIL} & entries(store).keys())


@pytest.mark.commit
def test_job_wakes_at_its_count_and_the_rest_is_left_over_until_it_is_pruned(engine, rig):
    job_id = engine.queue.push(collect.bind(3))
    assert engine.work() == 1
    for value in range(2):
        assert (post_by(engine, 9 - value, job_id, value), engine.work()) == (job_id, 0)
    for value in range(2, 4):
        post_by(engine, 9 - value, job_id, value)
    assert engine.queue.job(job_id).state == "ready", "without the leader"
    assert (engine.work(), engine.result(job_id)) == (1, [0, 1, 2])
    assert engine.queue.inbox(job_id) == callboard.InboxView(1, [3], left_over=True, summary="1 message is left over")
    with pytest.raises(callboard.NotFound, match="has ended"):
        engine.queue.post(job_id, 4)
    rig.store.prune_finished()
    assert not has_inbox(rig.store)


@pytest.mark.commit
def test_readers_follow_each_other_until_the_inbox_is_empty(engine, rig):
    first = engine.queue.post(batch.bind("a", 2), 1)
    engine.work()
    assert [engine.queue.post(first, 2), engine.queue.post(batch.bind("a", 1), 3)] == [first, first]
    engine.work()
    assert BATCHES == [("a", [1, 2]), ("a", [3])]
    assert (len(list(engine.queue.jobs(tag="customer:a"))), has_inbox(rig.store)) == (2, False)


@pytest.mark.parametrize("earlier", [0, 1])
def test_post_in_flight_wakes_a_job_that_falls_asleep_meanwhile(engine, rig, monkeypatch, earlier):
    job_id = engine.queue.push(collect.bind(earlier + 1))
    for _ in range(earlier):
        engine.queue.post(job_id, "early")
    before_write(monkeypatch, rig.store, engine.work)
    engine.queue.post(job_id, "late")
    engine.work()
    assert engine.result(job_id)[earlier:] == ["late"]


def test_post_wakes_a_job_whose_sleep_is_not_stored_yet(engine):
    job_id = engine.queue.push(collect.bind(1))
    outcome = engine.execute(engine.take())
    engine.queue.post(job_id, 1)
    engine.lead()
    engine.finish(outcome)
    assert (engine.work(1), engine.result(job_id)) == (1, [1])


def test_concurrent_posts_that_reach_the_count_together_wake_the_job(engine, rig, monkeypatch):
    job_id = engine.queue.push(collect.bind(4))
    for shard in range(2):
        post_by(engine, shard, job_id, shard)
    engine.work()
    before_write(monkeypatch, rig.store, lambda: post_by(engine, 1, job_id, 2))
    post_by(engine, 0, job_id, 3)
    assert (engine.work(), engine.result(job_id)) == (1, [0, 1, 2, 3])


@pytest.mark.parametrize("overtakes", ["leader", "post"])
def test_post_while_the_reader_ends_gets_a_reader(engine, rig, monkeypatch, overtakes):
    reader = engine.queue.post(batch.bind("a", 1), 1)
    engine.lead()
    outcome = engine.execute(engine.take())
    if overtakes == "leader":
        before_write(monkeypatch, rig.store, lambda: (engine.finish(outcome), engine.lead()))
        assert engine.queue.post(batch.bind("a", 1), 2) != reader
    else:
        inbox_id = inbox.inbox_id_in(reader)
        stored = [entry for entry in entries(rig.store)[INBOX] if entry.list_name == inbox_id]
        change, _ = inbox.Inbox(inbox_id, stored).post(f"{inbox_id} 1 x", posts.encode_result(2), 0)
        engine.finish(outcome)
        before_write(monkeypatch, rig.store, lambda: rig.store.apply_changes([change]))
    engine.work()
    assert BATCHES == [("a", [1]), ("a", [2])]


def test_concurrent_senders_keep_their_orders(engine):
    job_id = engine.queue.push(collect.bind(48))
    engine.work()
    with ThreadPoolExecutor(6) as threads:
        list(threads.map(lambda sender: [engine.queue.post(job_id, [sender, n]) for n in range(8)], range(6)))
    assert engine.work() == 1
    assert sorted(engine.result(job_id), key=lambda one: one[0]) == [[s, n] for s in range(6) for n in range(8)]


def test_repeated_id_posts_nothing_for_a_day_and_a_reused_job_id_inherits_nothing(engine, rig):
    for value in ("old", "new"):
        rig.store.purge("q")
        engine.queue.push(collect.bind(2), id="cart")
        assert [engine.queue.post("cart", value, id="m") for _ in range(2)] == ["cart", "cart"]
    engine.work(DAY_S + 1)
    engine.queue.post("cart", "later", id="m")
    engine.work()
    assert (engine.result("cart"), engine.queue.post("cart", "later", id="m")) == (["new", "later"], "cart")


def test_purge_of_a_tenant_deletes_only_its_inbox(engine, rig):
    readers = [engine.queue.post(batch.bind(name, 2), name) for name in "ab"]
    engine.work()
    execute(rig.store, PurgeTenant("q", "a"))
    engine.work(60)
    assert {entry.list_name for entry in entries(rig.store)[MAIL]} == {inbox.inbox_id_in(readers[1])}


def test_purge_spares_the_messages_that_came_after_its_time(engine, rig):
    reader = engine.queue.post(batch.bind("a", 3), "old")
    until_ms = rig.store.store_now_ms()
    rig.clock.advance(1)
    engine.queue.post(batch.bind("a", 3), "new")
    execute(rig.store, PurgeTenant("q", "a", until_ms))
    messages = rig.store.read_entries([inbox.ask_messages(inbox.inbox_id_in(reader), 10)]).entries[0]
    assert [inbox.posted_ms(one) for one in messages] == [until_ms + 1_000]


@pytest.mark.parametrize("customer", [{"tenant": "acme"}, {"tag": "customer:acme"}, {"serial": "rows:acme"}])
def test_erasure_leaves_no_message_and_starts_no_reader(engine, rig, customer):
    readers = [engine.queue.post(batch.bind(name, 2), name, id=name) for name in ("acme", "bolt")]
    engine.work()
    Erasure(rig.store, Customer(**customer)).run(engine.work, 10)
    engine.work(60)
    assert [row for row in raw_rows(rig) if "acme" in row or inbox.inbox_id_in(readers[0])[1:] in row] == []
    assert engine.queue.inbox(readers[1]).messages == ["bolt"]


def test_sweep_starts_a_reader_that_an_older_leader_did_not(engine, rig, monkeypatch):
    sweep = InboxSweep(SimpleNamespace(store=rig.store, clock=rig.clock))
    monkeypatch.setattr(workflows, "inboxes_to_check", lambda _: [])
    for value in range(2):
        engine.queue.post(batch.bind("a", 1), value)
    assert engine.work(60) == 1
    engine.queue.post(batch.bind("asleep", 2), 0)
    assert (engine.work(), len(entries(rig.store)[INBOX])) == (1, 3 + 4), "unused shards have no entry"
    sweep.check(rig.epoch)
    assert engine.work() == 1
