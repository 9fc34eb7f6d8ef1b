"""The entries of Celery's backend, revocations and beat, on each store."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from customerkit import before_write, entries

from callboard.actors.leader.pruner import Pruner
from callboard.core.celery_broker import beat, catalog, results, revoked
from callboard.core.celery_broker.messages import Message
from callboard.core.config import NodeConfig
from callboard.core.erasure.customer import Customer
from callboard.core.erasure.run import Erasure
from callboard.core.errors import Conflict
from callboard.core.kv.kinds import CELERY_CHORD, CELERY_RESULT
from callboard.core.kv.values import Change, Put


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
    assert not results.add_part(store, "g", "a", b"failed").is_complete, "its size is not known yet"
    results.update_chord(store, "g", lambda chord: chord._replace(size=2))
    other = results.add_part(store, "g2", "b", b"other")
    assert not results.add_part(store, "g", "a", b"a").is_complete
    chord = results.add_part(store, "g", "b", b"b")
    assert chord.is_complete
    assert sorted(results.read_parts(store, "g", chord)) == [b"a", b"b"]
    results.delete_chord(store, "g")
    assert results.read_parts(store, "g", chord) is None
    assert not results.add_part(store, "g", "b", b"b").is_complete
    assert results.read_parts(store, "g2", other) == [b"other"]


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
        chord = results.add_part(store, "g", task_id, task_id.encode())
    Erasure(store, Customer(tag="gone")).run(lambda _: None, 1)
    assert results.read_results(store, ["gone", "stays"]) == {"stays": b"x"}
    assert results.read_parts(store, "g", chord) == [b"stays"]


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
    assert [results.add_part(rig.store, "g", task, b"").is_complete for task in "ab"] == [False, True]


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


# Each of these puts a rival's write between a read and the write that it decides.


@pytest.mark.parametrize("earlier", [[], ["first"]])
def test_two_tasks_of_a_chord_that_end_together_both_count(rig, monkeypatch, earlier):
    store = rig.store
    for task in earlier:
        results.add_part(store, "g", task, b"")
    before_write(monkeypatch, store, lambda: results.add_part(store, "g", "rival", b""))
    assert results.add_part(store, "g", "own", b"").ended == len(earlier) + 2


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
