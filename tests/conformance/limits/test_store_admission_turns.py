"""Admission order and the cost of a round: woken jobs, and reads of wait lists."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from admissionkit import Leader, limited
from durable_rig import Days

import callboard
from callboard.actors.leader.holder_sweep import CHECK_S
from callboard.core.kv.values import Change
from callboard.core.records import JobState, PoolReport, QueueShare

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic

DONE: list[str] = []
TWO_SLOTS = (PoolReport("q", (QueueShare("q"),), 2, 2),)


@callboard.job(name="turns.work")
def work(how: str = "plain") -> None:
    job = callboard.current_job()
    if how == "sleep":
        job.sleep("nap", 60)
    elif how == "receive":
        job.receive("go")
    elif how == "run":
        job.run("child", work.bind("sleep"))
    DONE.append(how)


@pytest.mark.ci
@pytest.mark.parametrize("how", ["sleep", "receive", "run"])
@pytest.mark.parametrize("options", [{"limit": "k", "tenant": "t"}, {"limit": "k"}, {"tenant": "t"}], ids="-".join)
def test_a_job_that_wakes_goes_before_those_that_have_not_begun(rig: Rig, options, how):
    days = Days(rig)
    rig.store.report(days.session, TWO_SLOTS)
    DONE.clear()
    job_id = days.queue.push(work.bind(how), **options)
    days.queue.push(work.bind("delayed"), delay=60, **options)
    days.work()
    days.queue.push_many([work.bind() for _ in range(24)], **options)
    days.lead()
    rig.clock.advance(60)
    days.queue.send(job_id, "go")
    days.lead()
    while (job := days.take()) is not None:
        days.finish(days.execute(job))
        rig.clock.advance(1)
        days.lead()
    assert DONE.index(how) < 16
    assert DONE[-1] == "delayed"


def test_sleeper_with_a_lost_feed_item_is_found_by_polling_and_can_be_woken(rig: Rig):
    days = Days(rig)
    job_id = days.queue.push(work.bind("receive"), limit="k")
    days.lead()
    days.finish(days.execute(days.take()))
    rig.store.apply_changes([Change(acks=[one.n for one in rig.store.read_entries([], feed_max=9).feed])])
    days.queue.send(job_id, "go")
    assert days.work() == 0
    assert days.work(CHECK_S) + days.work(2) == 1


def test_a_round_reads_all_its_wait_lists_in_one_request(rig: Rig, monkeypatch):
    rig.store.push([one for key in range(30) for one in limited(f"a{key}", f"b{key}", keys=(f"k{key}",))])
    reads, lines = [], rig.store.read_wait_lists
    monkeypatch.setattr(
        rig.store, "read_wait_lists", lambda heads, **more: reads.append(len(heads)) or lines(heads, **more)
    )
    Leader(rig).settle()
    assert set(ready(rig)) == {f"a{key}" for key in range(30)}
    # A new leader first reads when a delayed job is due. An encrypting wrapper does not see that read.
    assert list(filter(None, reads)) in ([1, 30], [30])


def test_tenants_go_on_within_a_second_of_a_resume(rig: Rig):
    leader = Leader(rig)
    rig.node()
    rig.store.set_paused("q", paused=True)
    push(rig, "a", 1)
    assert (leader.settle(), leader.admission_control.next_s) == (0, 1.0)
    rig.store.set_paused("q", paused=False)
    rig.clock.advance(1)
    assert leader.settle() == 1


def push(rig: Rig, tenant: str, jobs: int) -> None:
    rig.store.push(limited(*(f"{tenant}{n:03}" for n in range(jobs)), keys=(), tenant=tenant))


def ready(rig: Rig) -> list[str]:
    return sorted(one.id for one in rig.store.jobs(JobState.READY, "q", 1_000))
