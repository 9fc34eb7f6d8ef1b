"""Deletions that another write overtakes, or that take several pages."""

from __future__ import annotations

import asyncio
from itertools import islice

import pytest
from customerkit import before_write, echo, engine_with_files, entries
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job
from callboard.actors.leader import inboxes
from callboard.core.commands import recalls
from callboard.core.durable import inbox, state_expiry
from callboard.core.errors import Conflict, StaleEpoch
from callboard.core.kv.kinds import AWAITS, STATE
from callboard.core.kv.values import Change, Put, Sweep
from callboard.core.leader.unused_queues import drop_unused
from callboard.core.records import JobState
from callboard.core.results import large_results
from callboard.core.storage.retention import RetentionRule, RetentionSettings

pytestmark = pytest.mark.slow("sqlite", "mariadb", "postgresql", "redis", "sealed")


@callboard.job(name="conflicts.read", serial="{key}")
def read(key, label=""):
    return key, label, current_job().take("row")


@callboard.job(name="conflicts.broken", max_attempts=1)
def broken():
    raise ValueError


@callboard.job(name="conflicts.parent", max_attempts=1)
def parent():
    return current_job().run("child", broken.bind())


@pytest.fixture
def engine(rig):
    return Days(rig)


def run_without_leader(engine):
    while job := engine.take():
        engine.finish(engine.execute(job))


def test_closing_one_inbox_leaves_the_next_ones_message_to_a_new_reader(engine, rig):
    for key, value in (("a", 1), ("b", 1), ("b", 2)):
        engine.queue.post(read.bind(key), value)
    engine.lead()
    run_without_leader(engine)
    assert inboxes.check_inboxes(rig.store, rig.epoch, list(map(inbox.inbox_id_of_key, "ab"))) == (2, [])
    engine.work()
    assert sorted(engine.result(job.id) for job in engine.queue.jobs()) == [["a", "", 1], ["b", "", 1], ["b", "", 2]]


def test_new_reader_does_not_overwrite_a_job_that_was_posted_meanwhile(engine, rig, monkeypatch):
    for value in (1, 2):
        engine.queue.post(read.bind("a", "old"), value)
    engine.lead()
    run_without_leader(engine)
    inbox_id = inbox.inbox_id_of_key("a")
    (stored,) = rig.store.read_entries([inbox.ask_job(inbox_id)]).entries
    newer = Change([inbox.put_job(inbox_id, inbox.stored_job(stored))])
    before_write(monkeypatch, rig.store, lambda: rig.store.apply_changes([newer]))
    assert inboxes.check_inboxes(rig.store, rig.epoch, [inbox_id]) == (0, [])


def test_rerun_leaves_a_child_that_was_retried_meanwhile(engine, rig, monkeypatch):
    job_id = engine.queue.push(parent.bind())
    engine.work()
    (child,) = engine.queue.jobs(name="conflicts.broken")
    before_write(monkeypatch, rig.store, lambda: rig.store.retry_failed(child.id, None))
    with pytest.raises(Conflict):
        engine.queue.rerun(job_id, "child")
    assert (rig.state(job_id), rig.state(child.id)) == (JobState.FAILED, JobState.READY)


def test_rerun_drops_all_its_own_waits_and_no_others(engine, rig):
    @callboard.job(name="conflicts.gathers")
    async def gathers():
        await current_job().astep("first", int)
        await asyncio.gather(*map(current_job().areceive, "abc"))

    ids = [engine.queue.push(gathers.bind()) for _ in range(2)]
    engine.work()
    engine.queue.rerun(ids[0], "first")
    assert [one.id.split()[0] for one in entries(rig.store)[AWAITS]] == [ids[1]] * 3


def test_file_that_is_listed_again_during_its_removal_keeps_its_entry(rig, tmp_path):
    engine = engine_with_files(rig, tmp_path)
    engine.queue.push(echo.bind("x", 100_000), result_ttl=60)
    engine.work()
    rig.clock.advance(DAY_S)
    (over,) = large_results.prune_due(rig.store, rig.epoch).over
    assert not large_results.prune_due(rig.store, rig.epoch).over, "it is not due again while it is removed"
    rig.store.apply_changes([Change([Put(large_results.LARGE, over.entry_id, None)])])
    large_results.remove_files(rig.store, large_results.files_of(rig.store), [over])
    assert large_results.in_use(rig.store)


def test_leader_that_is_deposed_after_its_read_deletes_no_large_result(engine, rig, monkeypatch):
    engine.queue.push(echo.bind("x", 100_000), result_ttl=60)
    engine.work()
    rig.clock.advance(DAY_S)
    before_write(monkeypatch, rig.store, rig.depose)
    with pytest.raises(StaleEpoch):
        large_results.prune_due(rig.store, rig.epoch)
    assert large_results.in_use(rig.store)


def test_purge_leaves_the_workflow_of_another_queue_whose_child_it_finds_gone(engine, rig):
    engine.queue.push(parent.bind())
    engine.finish(engine.execute(engine.take()))
    (child,) = engine.queue.jobs(name="conflicts.broken")
    rig.store.cancel(child.id)
    rig.store.prune_finished()
    assert [recalls._purge_emptied(rig.store, queue, [child.id]) for queue in ("other", "q")] == [0, 1]


def test_purge_reports_a_job_that_a_node_takes_meanwhile(engine, rig, monkeypatch):
    monkeypatch.setattr(recalls, "IDS_MAX", 2)
    rig.push(*"abcde")
    before_write(monkeypatch, rig.store, engine.take)
    done = recalls._Recall(rig.store, purges=True).run(rig.store.records(list("abcde")), None)
    assert (done.purged, done.unconfirmed, [job.id for job in rig.store.jobs(None, None, 9)]) == (4, 1, ["a"])


def test_purge_reads_each_running_job_once(engine, rig, monkeypatch):
    monkeypatch.setattr(recalls, "PAGE_MAX", 3)
    rig.push(*"abcdefg")
    rig.get(engine.session, 7)
    assert sorted(job.id for job in recalls._running(rig.store, "q")) == list("abcdefg")


def test_expiry_reaches_the_states_behind_pages_of_orphaned_ages(rig, monkeypatch):
    def one_pass():
        for _ in range(30):
            found = rig.store.read_entries([state_expiry.ASK_CURSOR])
            if not state_expiry.expire_states(rig.store, rig.epoch, settings, found.entries[0], found.now_ms).more:
                return
        pytest.fail("the pass does not end")

    monkeypatch.setattr(state_expiry, "_ORPHANS_MAX", 2)
    settings = RetentionSettings(keys={"cart:*": RetentionRule(state_s=60)})
    rig.store.apply_changes([Change([Put(STATE, key, b"\x80", position=100) for key in ("cart:1", "account:1")])])
    one_pass()
    rig.store.apply_changes([Change([Put(state_expiry.STATE_AGE, str(n), b"", position=n) for n in range(50)])])
    rig.clock.advance(61)
    one_pass()
    left = entries(rig.store)
    assert ([one.id for one in left[STATE]], left.get(state_expiry.STATE_AGE)) == (["account:1"], None)


def test_queue_that_a_node_has_served_in_between_is_unused_only_since_then(rig):
    rig.push("a")
    rig.store.cancel("a")
    rig.store.prune_finished()
    drop_unused(rig.store, rig.epoch)
    session = rig.node()
    drop_unused(rig.store, rig.epoch)
    rig.clock.advance(40 * DAY_S)
    rig.store.close_session(session)
    assert drop_unused(rig.store, rig.epoch) == []
    rig.clock.advance(40 * DAY_S)
    assert drop_unused(rig.store, rig.epoch) == ["q"]


def test_sweep_leaves_a_list_whose_name_is_longer(rig):
    rig.store.apply_changes([Change([Put(STATE, name, b"", name) for name in ("order:1", "order:12")])])
    rig.store.apply_changes([Change([Sweep(STATE, "order:1")])])
    assert [one.id for one in entries(rig.store)[STATE]] == ["order:12"]


def test_rerun_retracts_pieces_though_the_job_never_runs_again(engine):
    @callboard.job(name="conflicts.drafts")
    def drafts():
        for name in ("intro", "draft"):
            current_job().step(name, current_job().emit, name)
        current_job().receive("end")

    job_id = engine.queue.push(drafts.bind())
    engine.work()
    engine.queue.rerun(job_id, "draft")
    pieces = islice(engine.queue.stream(job_id, timeout=0), 3)
    assert [(one.step, one.value) for one in pieces] == [("intro", "intro"), ("draft", "draft"), ("draft", None)]
