"""An event counts once, for the job that it was sent to or that took it first."""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from dataclasses import replace

import pytest
from durable_rig import Days
from storekit import info

import callboard
from callboard import current_job, event, group
from callboard.backends.durable.event_waits import Receive
from callboard.core.codec import encode
from callboard.core.durable.events import event_id
from callboard.core.execution.result import encode_result
from callboard.core.kv.kinds import AWAITS, EVENT
from callboard.core.kv.values import Change, Put, Sweep
from callboard.core.records import OutcomeKind
from callboard.fakes.read_only_store import Left, unwritten
from callboard.pushes import events as sending

pytestmark = pytest.mark.store_agnostic

BUYER, SELLER = "f~sign~0", "f~sign~1"


def ask(timeout: float | None = None, how: str = "receive"):
    job = current_job()
    answer = (
        job.receive("ok", timeout)
        if how == "receive"
        else job.wait_first("ask", {"ok": event("ok")}, timeout=timeout)[1]
    )
    job.sleep("replay", 1)
    return answer


asker = callboard.job(ask, name="answers.asker")


@callboard.job(name="answers.async")
async def async_asker():
    return await current_job().areceive("ok")


@callboard.job(name="answers.parent")
def parent(plan: list[str]):
    job = current_job()
    children = {
        "plain": asker.bind(),
        "first": asker.bind(how="first"),
        "async": async_asker.bind(),
    }
    return [
        job.receive("ok") if what == "own" else job.run(str(number), children[what]) for number, what in enumerate(plan)
    ]


@callboard.job(name="answers.nap")
def nap():
    current_job().sleep("nap", 2)


@callboard.job(name="answers.loop")
def loop(names: list[str], turns: int):
    choices = {name: event(name) for name in names}
    return [current_job().wait_first(f"turn {turn}", choices, timeout=100)[0] for turn in range(turns)]


@pytest.fixture
def days(rig, monkeypatch):
    monkeypatch.setattr("storekit.info", lambda *args: replace(info(*args), version=callboard.__version__))
    return Days(rig)


def settle(days):
    for _ in range(4):
        days.work(1)


def warnings(days, job_id):
    return [(one.code, one.name) for one in days.queue.job(job_id).warnings]


def signers(days, *jobs):
    days.queue.push(callboard.Workflow("w").add("sign", list(jobs)), id="f")


def answers(days):
    settle(days)
    return days.queue.result("f", 0, step="sign")


def by_link(days, job_id, value):
    store = days.rig.store
    return sending.send(store, job_id, "ok", value, None, sending.reach_of_link(store, store.job(job_id), "ok"))


@pytest.mark.ci
@pytest.mark.parametrize("plan", [["plain", "plain"], ["own", "first"], ["first", "async"], ["plain", "own"]])
def test_second_taker_waits_for_its_own_event(days, plan):
    job_id = days.queue.push(parent.bind(plan))
    days.work()
    days.queue.send(job_id, "ok", 5)
    settle(days)
    assert days.queue.send(job_id if plan[1] == "own" else days.queue.children(job_id)[-1].id, "ok", 6)
    settle(days)
    assert days.result(job_id) == [5, 6]


@pytest.mark.parametrize("how", ["receive", "first"])
def test_job_that_loses_the_claim_keeps_waiting(days, monkeypatch, how):
    signers(days, asker.bind(how=how), asker.bind(how=how))
    days.queue.send("f", "ok", 5)
    days.lead()
    slow, fast, claim = days.take(), days.take(), Receive.claim

    def overtaken(self, seen):
        monkeypatch.setattr(Receive, "claim", claim)
        days.finish(days.execute(fast))
        claim(self, seen)

    monkeypatch.setattr(Receive, "claim", overtaken)
    days.finish(days.execute(slow))
    assert days.queue.send(slow.id, "ok", 6)
    assert sorted(answers(days)) == [5, 6]


@pytest.mark.ci
@pytest.mark.parametrize("early", [True, False])
@pytest.mark.parametrize("way", ["exclusive", "link", "plain"])
def test_each_job_of_a_workflow_gets_its_own_answer(days, way, early):
    def send(job_id, value):
        return (
            by_link(days, job_id, value)
            if way == "link"
            else days.queue.send(job_id, "ok", value, exclusive=way == "exclusive")
        )

    signers(days, *[asker.bind()] * 2)
    if not early:
        days.work()
    assert [send(SELLER, "no"), send(SELLER, "again")] == [True, False]
    settle(days)
    assert send(BUYER, "yes")
    assert (answers(days), warnings(days, BUYER), warnings(days, SELLER)) == (["yes", "no"], [], [])


@pytest.mark.parametrize("family", ["workflow", "children"])
def test_event_that_several_jobs_wait_for_is_refused_with_their_ids(days, family):
    job_id = days.queue.push(group([asker.bind(), asker.bind()]) if family == "workflow" else both.bind())
    days.work()
    with pytest.raises(callboard.Conflict, match="counts once") as refusal:
        days.queue.send(job_id, "ok", 4)
    first, second = re.search(r"\((\S+), (\S+)\)", refusal.value.message).groups()
    assert days.queue.send(first, "ok", 5)
    settle(days)
    assert days.queue.send(second, "ok", 6)
    settle(days)
    assert sorted(days.result(job_id)) == [5, 6]


@callboard.job(name="answers.both")
async def both():
    return await asyncio.gather(*(current_job().arun(name, asker.bind()) for name in "ab"), return_exceptions=True)


@pytest.mark.parametrize("other", ["cancelled", "answered"])
def test_event_reaches_the_only_child_that_still_needs_it(days, other):
    job_id = days.queue.push(both.bind())
    days.work()
    first, second = days.queue.children(job_id)
    assert days.queue.cancel(first.job_id) if other == "cancelled" else days.queue.send(first.id, "ok", 5)
    assert days.queue.send(job_id, "ok", 6)
    settle(days)
    assert days.result(second.id) == 6


def test_one_event_opens_one_of_two_event_steps(days):
    days.queue.push(callboard.Workflow("w").add("one", event("ok")).add("two", event("ok"), after="one"), id="f")
    days.queue.send("f", "ok", 5)
    settle(days)
    assert [days.queue.send(job_id, "ok", 6) for job_id in ("f", "f~two")] == [False, True]
    settle(days)
    assert [days.queue.result("f", 0, step=step) for step in ("one", "two")] == [5, 6]


@pytest.mark.parametrize(("later", "state"), [(event("ok"), "completed"), (asker.bind(), "delayed")])
def test_event_of_a_job_that_never_asks_passes_only_to_an_event_step(days, later, state):
    days.queue.push(callboard.Workflow("w").add("mail", nap.bind()).add("gate", later, after="mail"), id="f")
    days.work()
    assert days.queue.send("f~mail", "ok", 5)
    settle(days)
    assert days.queue.job("f~gate").state == state


def test_exclusive_event_reaches_only_the_children_of_its_job(days):
    signers(days, parent.bind(["plain"]), parent.bind(["plain"]))
    for job_id in (BUYER, SELLER):
        settle(days)
        assert by_link(days, job_id, job_id)
    assert answers(days) == [[BUYER], [SELLER]]


def test_link_of_a_job_that_never_asks_passes_to_its_workflow(days):
    signers(days, nap.bind(), asker.bind())
    days.work()
    assert by_link(days, BUYER, 5)
    assert answers(days) == [None, 5]


def test_link_of_a_job_that_has_given_up_answers_no_other(days):
    signers(days, asker.bind(1, "first"), asker.bind())
    settle(days)
    with pytest.raises(callboard.NotFound, match="has completed"):
        by_link(days, BUYER, 5)


def test_timeout_of_one_job_leaves_its_sibling_waiting(days):
    signers(days, asker.bind(1), asker.bind())
    settle(days)
    assert [days.queue.send(job_id, "ok", 5) for job_id in (BUYER, SELLER)] == [False, True]
    assert answers(days) == [None, 5]


def test_late_exclusive_event_is_refused_before_its_job_wakes(days):
    signers(days, asker.bind(1), asker.bind())
    days.work()
    days.rig.clock.advance(2)
    assert [days.queue.send(job_id, "ok", 5, exclusive=True) for job_id in (BUYER, SELLER)] == [False, True]
    assert answers(days) == [None, 5]


def test_rerun_waits_for_a_new_exclusive_event(days):
    signers(days, asker.bind())
    for value in (1, 2):
        days.work()
        assert days.queue.send(BUYER, "ok", value, exclusive=True)
        assert answers(days) == [value]
        days.queue.rerun("f", "sign")


def test_wait_first_times_out_until_the_event_comes_and_returns_it_once(days):
    job_id = days.queue.push(loop.bind(["add", "pay"], 4))
    days.work()
    for name in ("add", "pay"):
        days.work(100)
        assert days.queue.send(job_id, name)
        days.work()
    assert days.result(job_id) == [None, "add", None, "pay"]


def test_wait_first_with_only_used_events_is_refused(days):
    days.queue.send(job_id := days.queue.push(loop.bind(["add"], 2)), "add")
    days.work()
    assert "'turn 1' has nothing to wait for" in days.queue.job(job_id).error


@callboard.job(name="answers.race")
def race():
    current_job().receive("ok")
    return current_job().wait_first("race", {"ok": event("ok"), "nap": nap.bind()})[0]


def test_wait_first_with_a_used_event_waits_for_its_child(days):
    days.queue.send(job_id := days.queue.push(race.bind()), "ok")
    settle(days)
    assert (days.result(job_id), warnings(days, job_id)) == ("nap", [])


@callboard.job(name="answers.twice")
def twice():
    return [current_job().wait_first("first", {"ok": event("ok")})[1], current_job().receive("ok")]


def test_receive_of_the_winner_of_wait_first_is_refused(days):
    days.queue.send(job_id := days.queue.push(twice.bind()), "ok", 5)
    days.work()
    assert "two waits of this job take it" in days.queue.job(job_id).error


@callboard.job(name="answers.resumed")
async def resumed(how: str):
    def wait(timeout):
        job = current_job()
        return job.areceive("ok", timeout) if how == "receive" else job.await_first("ask", {"ok": event("ok")}, timeout)

    with suppress(TimeoutError):
        await asyncio.wait_for(wait(None), 30)
        return "the cancelled wait has returned"
    await wait(30)
    await current_job().asleep("replay", 1)
    return "timed out"


@pytest.mark.parametrize("how", ["receive", "first"])
def test_cancelled_wait_without_a_deadline_takes_the_timeout_of_its_next_call(days, how):
    job_id = days.queue.push(resumed.bind(how))
    assert [days.work(after_s) for after_s in (0, 30, 29, 1, 1)] == [1, 1, 0, 1, 1]
    assert days.result(job_id) == "timed out"


def test_replay_of_a_waiting_job_ends_at_its_wait(days):
    days.queue.push(asker.bind())
    days.finish(days.execute(job := days.take()))
    days.queue = callboard.Queue(unwritten(days.rig.store, Left(print)), "memory://replay")
    assert days.execute(job._replace(first_run=False)).kind is OutcomeKind.ASLEEP


def test_event_stored_by_version_1_0_still_answers_all_jobs(days):
    days.queue.push(group([asker.bind(), asker.bind()]), id="f")
    data = encode(["ok", encode_result(5, "value"), False])
    days.rig.store.apply_changes([Change([Put(EVENT, event_id("f", "ok"), data, "f", from_now=True)], owner="f")])
    settle(days)
    assert days.result("f") == [5, 5]


def test_exclusive_event_wakes_a_job_that_version_1_0_put_to_sleep(days):
    signers(days, asker.bind())
    days.work()
    old = Put(AWAITS, BUYER, encode([1, "ok", 0, 1]), "f", 1 << 50)
    days.rig.store.apply_changes([Change([Sweep(AWAITS, "f"), old], owner="f")])
    assert by_link(days, BUYER, 5)
    assert answers(days) == [5]
