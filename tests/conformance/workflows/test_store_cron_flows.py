"""Workflows that cron entries push: real jobs' code on each store."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

import callboard
from callboard import Workflow, result
from callboard.actors.admin.commands import execute
from callboard.core.errors import PayloadTooLarge
from callboard.core.kv.values import InList
from callboard.core.messages import RunSchedule
from callboard.core.scheduling.cron_format import CRON
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.cron_ticks import fire_ticks
from callboard.core.scheduling.schedule import due, ticks_of

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic


@callboard.job(name="cronflow.word")
def word(text: str) -> str:
    return text


@callboard.job(name="cronflow.join")
def join(words: list[str]) -> str:
    return " ".join(words)


def night(first: str = "good") -> Workflow:
    flow = Workflow("night").add("words", [word.bind(first), word.bind("a secret")])
    return flow.add("join", join.bind(words=result("words")))


@pytest.fixture
def days(rig: Rig) -> Days:
    return Days(rig)


def tick(rig: Rig, after_s: float) -> list[str]:
    """The workflows that are fired."""
    rig.clock.advance(after_s)
    (row,) = read_schedules(rig.store)
    ticks = ticks_of(row, due(row, rig.store.store_now_ms()))
    assert all(fire_ticks(rig.store, rig.epoch, ticks))
    return [one.jobs[0].id for one in ticks]


def test_each_tick_and_each_run_now_is_a_workflow_of_its_own(days: Days):
    with callboard.Scheduler(days.queue) as scheduler:
        assert scheduler.add(night(), "@every 30s", missed="all") == "night@every_30s"
        assert [(one.job, one.arguments) for one in scheduler.list()] == [("night", {})]
    ids = [*tick(days.rig, 60), *tick(days.rig, 0), "now"]
    execute(days.rig.store, RunSchedule("night@every_30s", "now"))
    assert days.work() == 9
    assert [days.result(flow_id) for flow_id in ids] == ["good a secret"] * 3


def test_with_a_unique_key_a_tick_pushes_nothing_beside_the_one_before(days: Days):
    with callboard.Scheduler(days.queue) as scheduler:
        scheduler.add(night(), "@every 30s", unique="night")
    tick(days.rig, 30)
    tick(days.rig, 30)
    assert days.work() == 3


@pytest.mark.commit("sealed")
def test_cron_workflow_is_rewritten_when_a_step_changes_and_encrypted_with_a_key(days: Days):
    store = days.rig.store

    def synced(flow: Workflow):
        scheduler = callboard.Scheduler(days.queue)
        scheduler.add(flow, "@every 1h")
        scheduler.sync("shop")
        return store.read_entries([InList(CRON)]).entries[0][0]

    first = synced(night())
    assert synced(night()) == first != synced(night("bad"))
    assert (b"a secret" in first.data) is not hasattr(store, "sealing")


def test_an_entry_keeps_a_mebibyte(days: Days):
    def flow(jobs: int) -> Workflow:
        return Workflow("large").add("words", [word.bind("x" * 10_000)] * jobs)

    with callboard.Scheduler(days.queue) as scheduler:
        with pytest.raises(PayloadTooLarge, match="schedule a job that pushes"):
            scheduler.add(flow(105), "@every 30s")
        scheduler.add(flow(103), "@every 30s")
    assert len(tick(days.rig, 30)) == 1
    assert days.rig.counts().ready == 103
