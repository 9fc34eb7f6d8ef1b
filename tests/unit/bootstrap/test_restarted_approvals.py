"""An answer counts for the question that it was given to, also after a fork or rerun."""

from __future__ import annotations

import asyncio
from itertools import count

import pytest

import callboard
from callboard import current_job, testing

AMOUNTS = count()


@pytest.fixture
def queue():
    with testing.as_default(queue := testing.memory_queue(cron=False)):
        yield queue


@callboard.job(name="restarted.refund")
def refund(races):
    job = current_job()
    prompt = {"question": "Refund?", "details": {"cents": job.step("amount", lambda: next(AMOUNTS))}}
    if races:
        job.wait_first("decision", {"ok": callboard.event("ok", **prompt)}, timeout=60)
    else:
        job.receive("ok", **prompt)
    job.step("pay", int)
    job.receive("receipt")


def answered(queue, races):
    queue.push(refund.bind(races))
    testing.drain(queue)
    (approval,) = queue.approvals()
    assert queue.answer(approval, value=True, by="ada")
    return approval


@pytest.mark.parametrize("races", [False, True])
def test_rerun_asks_again_if_the_job_has_not_yet_taken_the_answer(queue, races):
    first = answered(queue, races)
    queue.rerun(first.job_id, "amount")
    testing.drain(queue)
    assert [one.details["cents"] for one in queue.approvals()] == [first.details["cents"] + 1]


def test_rerun_of_a_workflow_asks_again_if_its_job_had_not_taken_the_answer(queue):
    steps = callboard.Workflow("refunds").add("refund", refund.bind(races=True)).add("end", callboard.event("end"))
    flow = queue.push(steps)
    testing.drain(queue)
    (first,) = queue.approvals()
    assert queue.answer(first, value=True)
    queue.cancel(first.job_id)
    testing.drain(queue)
    queue.rerun(flow, "refund")
    testing.drain(queue)
    assert [one.details["cents"] for one in queue.approvals()] == [first.details["cents"] + 1]


@pytest.mark.parametrize("races", [False, True])
def test_an_approval_before_the_step_keeps_its_question_and_sender(queue, races):
    job_id = answered(queue, races).job_id
    testing.drain(queue)
    before = queue.steps(job_id)["ok"]
    queue.rerun(job_id, "pay")
    testing.drain(queue)
    queue.cancel(job_id)
    fork = queue.fork(job_id, "pay")
    testing.drain(queue)
    after = queue.steps(fork)["ok"]
    assert "Refund?" in before.question
    assert (queue.approvals(), after.question, after.answered_by) == ([], before.question, "ada")


@callboard.job(name="restarted.asks")
def asks():
    job = current_job()
    value = job.receive("ok", question="Refund?")
    reply = job.reply("ok")
    return value, reply.by, reply.reason


def test_async_twins_list_and_answer_approvals(queue):
    first, second = (queue.push(asks.bind(), tenant=tenant) for tenant in ("acme", "other"))
    testing.drain(queue)

    def listed(*args, **options):
        return asyncio.run(queue.aapprovals(*args, **options))

    assert [len(listed()), len(listed(limit=1))] == [2, 1]
    assert [approval.job_id for approval in (*listed(tenant="acme"), *listed(second))] == [first, second]
    (approval,) = listed(first)
    assert [asyncio.run(queue.aanswer(approval, value, by="ada", reason="late")) for value in (1, 2)] == [True, False]
    testing.drain(queue)
    assert queue.result(first, timeout=0) == [1, "ada", "late"]
