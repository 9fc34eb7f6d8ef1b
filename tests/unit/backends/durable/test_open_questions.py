"""When a wait's question is listed, and when its hook runs."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest
from durablekit import as_job, open_lab

import callboard
from callboard import current_job, event
from callboard.core.definitions.hooks import hooks
from callboard.core.durable.approvals import drops
from callboard.core.kv.values import Change, Move
from callboard.core.lifecycle import Event
from callboard.core.monitoring.overview import Total
from callboard.reads import approvals


@pytest.fixture
def lab(monkeypatch):
    monkeypatch.setattr(hooks, "approval", {})
    with open_lab() as made:
        yield made


def refund(order=60):
    return current_job().receive("ok", question="Refund?", details={"order": order})


def listed(lab):
    return [one.name for one in lab.queue.approvals()]


def replay(lab):
    lab.queue.store.apply_changes([Change(moves=[Move(lab.id, Event.WAKE)])])
    assert lab.work(1)


def test_hook_is_not_pushed_again_by_a_replay(lab):
    @callboard.on_approval
    async def mail_staff(approval):
        lab.do((approval.summary, current_job().tags, current_job().queue))

    lab.start(refund, tags=["customer:7"])
    hooks.approval["any"] = lambda *_: lab.do("pushed again")
    replay(lab)
    assert (lab.did, listed(lab)) == ([("Refund? (order: 60)", ("customer:7",), "default")], ["ok"])


def test_run_that_ends_just_after_the_hooks_push_does_not_notify_twice(lab):
    @callboard.on_approval
    def page_staff(_):
        lab.do(f"page {current_job().tenant.name}")

    hooks.approval["crash"] = lambda *_: lab.do("crash", fails=1)
    lab.start(refund, tenant="acme")
    assert sorted(lab.did) == ["crash", "crash", "page acme"]


def test_failing_hook_is_retried_until_the_answer_and_does_not_fail_the_job(lab):
    @callboard.on_approval(max_attempts=5, retry_after=10)
    def call_staff(_):
        lab.do("call", fails=5)

    lab.start(refund)
    lab.work(20)
    lab.send("ok")
    assert (lab.finish(), lab.did) == ("ok", ["call", "call"])


def test_nobody_is_asked_if_the_answer_came_first(lab):
    hooks.approval["any"] = lambda *_: lab.do("asked")
    lab.id = lab.queue.push(as_job(refund).bind())
    lab.send("ok")
    assert (lab.finish(), lab.did) == ("ok", [])


def test_question_stays_listed_while_the_job_works_beside_it(lab):
    async def branch(name):
        await current_job().areceive(name, question=name)
        await current_job().astep(f"after {name}", lambda: lab.do(listed(lab)))

    async def both():
        await asyncio.gather(branch("a"), branch("b"))

    lab.start(both)
    assert listed(lab) == ["a", "b"]
    lab.send("a")
    lab.work()
    assert (lab.did, listed(lab)) == ([["b"]], ["b"])


def test_cancelled_wait_is_unlisted_before_the_next_step(lab):
    async def impatient():
        with suppress(TimeoutError):
            await asyncio.wait_for(current_job().areceive("ok", question="Refund?"), 60)
        await current_job().astep("next", lambda: lab.do(listed(lab)))
        await current_job().asleep("rest", 600)

    lab.start(impatient)
    assert listed(lab) == ["ok"]
    lab.work(61)
    replay(lab)
    assert (lab.did, listed(lab)) == ([[]], [])


def test_wait_first_unlists_its_losers_and_replays_the_reply(lab):
    def race():
        job = current_job()
        job.wait_first("review", {name: event(name, question=f"{name}?") for name in ("chief", "deputy")}, 60)
        job.sleep("rest", 1)
        return [*job.reply("deputy"), job.reply("chief")]

    lab.start(race)
    chief, deputy = lab.queue.approvals()
    assert (chief.expires_at - chief.asked_at).total_seconds() == 60
    lab.queue.answer(deputy, value=True, by="ada", reason="fine")
    lab.work()
    assert not lab.queue.answer(chief, value=True)
    assert lab.finish() == ["ada", "fine", None]


def test_question_that_new_code_does_not_ask_is_unlisted(lab):
    lab.start(lambda: current_job().sleep("rest", 60) if lab.did else refund())
    lab.do("deploy")
    replay(lab)
    assert listed(lab) == []


def test_run_lists_its_question_again_after_a_sweep(lab):
    lab.start(refund)
    lab.queue.store.apply_changes([Change(drops(lab.id))])
    replay(lab)
    assert listed(lab) == ["ok"]


def test_job_does_not_use_an_answer_for_other_details(lab):
    orders = iter((60, 61))
    lab.start(lambda: refund(next(orders)))
    lab.send("ok")
    with pytest.raises(callboard.JobFailed, match="another value for order"):
        lab.finish()


def test_answer_reaches_one_of_several_children_that_ask_under_one_name(lab):
    child = as_job(refund)
    lab.start(lambda: current_job().run("all", callboard.group([child.bind(1), child.bind(2)])))
    first, second = sorted(lab.queue.approvals(lab.id), key=lambda one: one.details["order"])
    lab.queue.answer(first, value=True)
    lab.work()
    assert lab.queue.approvals() == [second]
    lab.queue.send(lab.id, "ok", value=False, by="ada")
    assert (listed(lab), lab.finish(), lab.queue.steps(second.job_id)["ok"].answered_by) == ([], [True, False], "ada")


def test_workflow_step_asks_again_after_a_rerun_and_refuses_the_stale_answer(lab):
    flow = callboard.Workflow("article").add("draft", as_job(lambda: 7).bind())
    flow.add("chief", event("ok", question="Publish?", details={"words": callboard.result("draft")}))
    lab.id = lab.queue.push(flow)
    lab.work()
    (old,) = lab.queue.approvals(lab.id)
    assert old.details == {"words": 7}
    lab.queue.cancel(old.job_id)
    lab.work(1)
    lab.queue.rerun(lab.id, "draft")
    assert lab.queue.store.read_entries([], lengths_of="approval").lengths == {}
    lab.work(1)
    assert (listed(lab), lab.queue.answer(old, value=True)) == (["ok"], False)


def test_rerun_and_fork_ask_again_with_their_own_details(lab):
    hooks.approval["any"], orders = lambda *_: lab.do("asked"), iter((60, 61, 62))
    lab.start(lambda: refund(current_job().step("order", next, orders)), strict=True)
    lab.queue.rerun(lab.id, "order")
    assert listed(lab) == []
    lab.work(1)
    assert [one.details for one in lab.queue.approvals()] == [{"order": 61}]
    lab.send("ok")
    lab.finish()
    fork = lab.queue.fork(lab.id, "order")
    lab.work(1)
    assert ([one.details for one in lab.queue.approvals(fork)], lab.did) == ([{"order": 62}], ["asked"] * 3)


def test_fork_of_a_cancelled_job_lists_its_open_question(lab):
    lab.start(refund)
    lab.queue.cancel(lab.id)
    fork = lab.queue.fork(lab.id)
    lab.work(1)
    assert [(one.job_id, one.question) for one in lab.queue.approvals()] == [(fork, "Refund?")]


def test_list_pages_through_equal_positions_and_the_count_stops_at_its_limit(lab, monkeypatch):
    monkeypatch.setattr("callboard.core.durable.approvals._POSITIONS_PER_MS", 1)
    monkeypatch.setattr(approvals, "PAGE_JOBS", 2)
    monkeypatch.setattr(approvals, "COUNT_MAX", 4)
    for order in range(9):
        lab.queue.push(as_job(refund).bind(order))
        lab.work(0 if order % 4 else 1)
    assert sorted(one.details["order"] for one in lab.queue.approvals()) == list(range(9))
    assert len(lab.queue.approvals(limit=3)) == 3
    assert approvals.count_approvals(lab.queue.store) == Total(4, at_least=True)


@pytest.mark.parametrize(
    "given",
    [
        {"details": {}},
        {"question": "x" * 501},
        {"question": "?", "details": [1]},
        {"question": "?", "details": {"a": object()}},
        {"question": "?", "details": {"a": "x" * 70_000}},
    ],
)
def test_invalid_question_fails_the_job(lab, given):
    lab.start(lambda: current_job().receive("ok", **given), max_attempts=1)
    with pytest.raises(callboard.JobFailed, match="details"):
        lab.finish()
