"""The entries of Celery's backend, revocations and beat, on each store."""

from __future__ import annotations

import queue
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

import pytest
from customerkit import before_write, entries

from callboard.actors.leader.pruner import Pruner
from callboard.core.celery_broker import beat, catalog, endings, queue_order, results, revoked
from callboard.core.celery_broker.large_messages import LargeBody, with_body
from callboard.core.celery_broker.messages import Message, message_of
from callboard.core.config import NodeConfig
from callboard.core.erasure.customer import Customer
from callboard.core.erasure.run import Erasure
from callboard.core.errors import CodecError, Conflict
from callboard.core.kv.kinds import CELERY_CHORD, CELERY_MESSAGE, CELERY_RESULT
from callboard.core.kv.values import Change, Put
from callboard.core.records import PoolReport


def message(task_id, **headers):
    return Message(b"[[], {}, null]", "application/json", "utf-8", {"task": "t", "id": task_id, **headers}, {})


def job(task_id):
    return catalog.job_of("q", message(task_id), catalog.TaskOptions())


def test_a_success_stays_until_it_expires(rig):
    for data, is_final in ((b"started", False), (b"success", True), (b"lost", False)):
        results.write_result(rig.store, "a", data, 600, is_final=is_final)
    assert results.read_results(rig.store, ["a", "b"]) == {"a": b"success"}
    rig.clock.advance(601)
    assert results.read_results(rig.store, ["a"]) == {}
    results.write_result(rig.store, "a", b"again", 600)
    assert results.read_results(rig.store, ["a"]) == {"a": b"again"}


@pytest.mark.ci
@pytest.mark.commit("sealed")
def test_the_leader_deletes_only_what_has_expired(rig):
    store = rig.store
    pruner = Pruner(SimpleNamespace(store=store, clock=rig.clock, config=NodeConfig("n", ()), emit=lambda *_, **__: 0))
    for key, ttl_s in (("short", 60), ("long", 6_000), ("ever", None)):
        results.write_result(store, key, b"x", ttl_s)
    results.add_part(store, "group", "a", b"x")
    revoked.revoke(store, ["a"])
    for after_s, left in ((600, {"long", "ever", "group", "group a", "a"}), (31 * 86_400, {"ever"})):
        rig.clock.advance(after_s)
        pruner.prune(rig.epoch)
        assert {one.id for kind, found in entries(store).items() if "celery" in kind for one in found} == left


def test_a_chord_counts_each_task_once(rig):
    store = rig.store
    assert not results.add_part(store, "g", "a", b"failed"), "its size is not known yet"
    results.update_chord(store, "g", lambda chord: chord._replace(size=2))
    results.add_part(store, "g2", "b", b"other")
    assert not results.add_part(store, "g", "a", b"a")
    chord = results.add_part(store, "g", "b", b"b")
    assert chord.is_complete
    assert sorted(results.read_parts(store, "g", chord)) == [b"a", b"b"]
    results.delete_chord(store, "g")
    assert results.read_parts(store, "g", chord) is None
    assert not results.add_part(store, "g", "b", b"b")
    assert results.read_parts(store, "g2", results.read_chord(store, "g2")) == [b"other"]


def test_revocations_go_by_id_or_stamp_for_three_hours(rig):
    known = revoked.Revoked()
    known.refresh(rig.store)
    revoked.revoke(rig.store, ["a", *revoked.stamp_keys({"order": [1, 2]})])
    known.refresh(rig.store)
    messages = [message("a"), message("b", stamps={"order": 2}), message("b", stamps={"order": 3, "user": 2})]
    assert [one in known for one in messages] == [True, True, False]
    rig.clock.advance(3 * 3_600 + 1)
    known.refresh(rig.store)
    assert not any(one in known for one in messages)


def test_a_revoker_relies_on_workers_reads_only_while_they_make_them(rig):
    known = revoked.Revoked()

    def after(seconds):
        rig.clock.advance(seconds)
        known.refresh(rig.store)
        return revoked.are_workers_reading(rig.store), known.has_recent

    assert after(0) == (False, False)
    revoked.revoke(rig.store, ["a"])
    assert [after(1), after(35), after(35)] == [(True, True), (False, True), (False, False)]


def test_a_beat_that_has_lost_its_lease_sends_nothing(rig):
    store = rig.store
    old = beat.acquire(store, "shop", "n1", 600)
    assert old.write(store, [old.tick("daily", 1)], [job("first")])
    assert beat.acquire(store, "shop", "n2", 600) is None
    assert beat.acquire(store, "other app", "n2", 600) is not None
    rig.clock.advance(601)
    new = beat.acquire(store, "shop", "n2", 600)
    assert not old.renew(store, 600)
    assert not old.write(store, [old.tick("daily", 2)], [job("second")])
    with pytest.raises(Conflict):
        new.write(store, [new.tick("daily", 3)], [job("first")])
    assert (new.read_ticks(store), store.job("second")) == ({new.tick_id("daily"): 1}, None)


def test_an_erasure_of_a_task_takes_its_result_and_leaves_others(rig):
    store = rig.store
    for task_id in ("gone", "stays"):
        store.push([job(task_id)])
        results.write_result(store, task_id, b"x", None)
        results.add_part(store, "g", task_id, task_id.encode())
    Erasure(store, Customer(tag="gone")).run(lambda _: None, 1)
    assert results.read_results(store, ["gone", "stays"]) == {"stays": b"x"}
    assert results.read_parts(store, "g", results.read_chord(store, "g")) == [b"stays"]


def test_an_erasure_takes_the_result_of_a_task_whose_job_is_gone(rig):
    for task_id in ("gone", "stays"):
        results.write_result(rig.store, task_id, b"x", None)
    assert not Erasure(rig.store, Customer(tag="gone")).run(lambda _: None, 1).pending
    assert results.read_results(rig.store, ["gone", "stays"]) == {"stays": b"x"}


def test_deleting_a_result_or_a_chord_leaves_only_the_others(rig):
    store = rig.store
    for name in ("gone", "stays"):
        results.write_result(store, name, b"x", None)
        results.add_part(store, name, "task", b"x")
    results.delete_result(store, "gone")
    results.delete_chord(store, "gone")
    assert {kind: {one.id for one in found} for kind, found in entries(store).items() if "celery" in kind} == {
        CELERY_RESULT: {"stays"},
        CELERY_CHORD: {"stays", "stays task"},
    }


def test_a_chord_waits_for_the_tasks_that_were_added(rig):
    results.update_chord(rig.store, "g", lambda chord: chord._replace(size=1, added=1))
    assert [results.add_part(rig.store, "g", task, b"") is not None for task in "ab"] == [False, True]


def test_a_beat_s_lease_lasts_for_its_ttl(rig):
    beat.acquire(rig.store, "shop", "n1", 600)
    rig.clock.advance(500)
    assert beat.acquire(rig.store, "shop", "n2", 600) is None


def test_revocations_are_read_beyond_one_page_and_listed_without_stamps(rig, monkeypatch):
    monkeypatch.setattr(revoked, "_PAGE", 2)
    for key in ["a", "b", *revoked.stamp_keys({"order": 1}), "c"]:
        revoked.revoke(rig.store, [key])
        rig.clock.advance(1)
    known = revoked.Revoked()
    known.refresh(rig.store)
    assert known.job_ids() == ["a", "b", "c"]


def test_a_revocation_that_commits_after_a_later_read_is_found(rig):
    known, begun_ms = revoked.Revoked(), rig.store.store_now_ms()
    rig.clock.advance(2)
    known.refresh(rig.store)
    rig.store.apply_changes([Change([Put(revoked.REVOKED, "a", b"", position=begun_ms)])])
    known.refresh(rig.store)
    assert message("a") in known


@pytest.mark.ci
@pytest.mark.commit("sealed")
@pytest.mark.parametrize("is_attached", [True, False])
def test_a_large_body_is_there_from_the_push_until_its_task_is_erased(rig, is_attached):
    store, data = rig.store, random.randbytes(600_000)
    for task_id in ("gone", "stays"):
        body = LargeBody("q", message(task_id)._replace(body=data))
        body.stage(store, 0)
        store.push([catalog.job_of("q", body.message, catalog.TaskOptions())])
        if is_attached:
            body.attach(store, task_id)
    assert bool(entries(store).get(CELERY_MESSAGE)) != is_attached
    gone = message_of(store.job("gone"))
    Erasure(store, Customer(tag="gone")).run(lambda _: None, 1)
    assert with_body(store, message_of(store.job("stays"))).body == data
    with pytest.raises(CodecError, match="was deleted"):
        with_body(store, gone)


# Each of these puts a rival's write between a read and the write that it decides.


class Turns:
    """A store whose callers, each in a thread, make their calls one at a time in a seeded order."""

    def __init__(self, store, seed):
        self._store, self._random = store, random.Random(seed)
        self._arrived = queue.SimpleQueue()
        self.conflicts = 0

    def __getattr__(self, name):
        def call(*args, **options):
            self._arrived.put(turn := threading.Event())
            turn.wait()
            answer = getattr(self._store, name)(*args, **options)
            self.conflicts += name == "apply_changes" and not answer.done[0]
            return answer

        return call

    def run(self, calls):
        futures, waiting = [], []
        with ThreadPoolExecutor(len(calls)) as pool:
            for call in calls:
                futures.append(pool.submit(call))
                futures[-1].add_done_callback(lambda _: self._arrived.put(None))
                waiting.append(self._arrived.get())
            while waiting := [turn for turn in waiting if turn is not None]:
                waiting.pop(self._random.randrange(len(waiting))).set()
                waiting.append(self._arrived.get())
        return [future.result() for future in futures]


@pytest.mark.ci
@pytest.mark.parametrize("uncounted_max", [64, 2])
def test_of_tasks_that_end_together_exactly_one_finishes_the_chord(rig, monkeypatch, uncounted_max):
    monkeypatch.setattr(results, "_UNCOUNTED_MAX", uncounted_max)
    for seed in range(20):
        group, turns = f"g{seed}", Turns(rig.store, seed)
        results.update_chord(rig.store, group, lambda chord: chord._replace(size=4))
        chords = turns.run([partial(results.add_part, turns, group, str(number), b"") for number in range(4)])
        assert [chord.ended for chord in chords if chord is not None] == [4], seed


@pytest.mark.ci
def test_tasks_that_end_together_do_not_contend_for_the_counter(rig):
    turns = Turns(rig.store, 1)
    turns.run([partial(results.add_part, turns, "g", str(number), b"") for number in range(24)])
    assert results.read_chord(rig.store, "g").ended == 24
    assert turns.conflicts < 12


def test_a_task_that_died_before_it_was_counted_finishes_its_chord_when_it_is_reported(rig, monkeypatch):
    results.update_chord(rig.store, "g", lambda chord: chord._replace(size=1))
    monkeypatch.setattr(results, "_count", lambda *_: None)
    results.add_part(rig.store, "g", "a", b"")
    monkeypatch.undo()
    assert results.add_part(rig.store, "g", "a", b"").ended == 1


def test_a_task_that_ends_while_its_chord_gets_its_size_counts(rig, monkeypatch):
    store = rig.store
    before_write(monkeypatch, store, lambda: results.add_part(store, "g", "a", b""))
    assert results.update_chord(store, "g", lambda chord: chord._replace(size=1)).is_complete


def test_a_success_that_overtakes_another_state_stays(rig, monkeypatch):
    store = rig.store

    def succeed():
        results.write_result(store, "a", b"success", 600, is_final=True)

    def read_and_be_overtaken(*args):
        monkeypatch.undo()
        before_write(monkeypatch, store, succeed)
        return store.read_entries(*args)

    results.write_result(store, "a", b"started", 600)
    monkeypatch.setattr(store, "read_entries", read_and_be_overtaken)
    results.write_result(store, "a", b"lost", 600)
    assert results.read_results(store, ["a"]) == {"a": b"success"}


@pytest.mark.parametrize("has_expired_lease", [False, True])
def test_of_two_nodes_that_find_no_beat_only_one_becomes_it(rig, monkeypatch, has_expired_lease):
    store, rivals = rig.store, []
    if has_expired_lease:
        beat.acquire(store, "shop", "dead", 600)
        rig.clock.advance(601)
    before_write(monkeypatch, store, lambda: rivals.append(beat.acquire(store, "shop", "rival", 600)))
    assert beat.acquire(store, "shop", "own", 600) is None
    assert rivals[0].renew(store, 600)


@pytest.mark.parametrize("is_restart", [False, True])
def test_of_two_processes_of_a_node_only_one_registers_it(rig, monkeypatch, is_restart):
    store = rig.store
    if is_restart:
        catalog.register_node(store, "n1", 1_000, {"by": "an earlier start"})
    before_write(monkeypatch, store, lambda: catalog.register_node(store, "n1", 2_000, {"by": "rival"}))
    assert not catalog.register_node(store, "n1", 2_000, {"by": "own"})
    assert catalog.read_nodes(store, ["n1"]) == {"n1": {"by": "rival"}}


def test_a_run_claims_its_end_only_before_its_loss(rig):
    store = rig.store
    store.push([job("early"), job("late")])
    early, late = rig.run(session := rig.node(), 2)
    assert endings.claim(store, early.id, early.token)
    assert endings.holds_job(store, late.id, late.token)
    rig.end(session)
    hooks = rig.run(session := rig.node("n2"), 2)
    assert not endings.holds_job(store, late.id, late.token)
    assert [endings.claim(store, run.id, run.token) for run in (early, late)] == [True, False]
    assert [endings.was_claimed(store, run.id) for run in (early, late)] == [True, False]
    for hook in hooks:
        rig.succeed(session, hook)
    store.retry_failed(early.id, None)
    rig.run_one(session)
    rig.end(session)
    assert not endings.was_claimed(store, early.id), "that was an earlier run"


def test_a_pool_may_have_no_queues_or_some_without_weight(rig):
    store = rig.store
    store.push(
        [catalog.job_of("q", message(str(n)).with_properties(priority=n), catalog.TaskOptions()) for n in (9, 3)]
    )
    assert queue_order.next_priorities(store, ["q", "empty"]) == {"q": -3}
    session = rig.node()
    for queues in ([], ["empty", "q"]):
        report = PoolReport("q", queue_order.shares_of(queues, {}, is_ordered=True), 1, 1)
        store.report(session, [report])
        assert store.survey(rig.epoch, 10).sessions[0].pools[0].report == report
    assert rig.get_one(session).id == "3"
