"""Calls that take an id say what is wrong with one that they can't use."""

from __future__ import annotations

import asyncio
import inspect
import uuid

import pytest

import callboard
from callboard import InvalidArgument, testing

ID_PARAMETERS = {"job_id", "flow_id", "job_ids", "before"}


@callboard.job(name="ids.mail")
def mail() -> int:
    return 7


@callboard.job(name="ids.sign_up", max_attempts=1)
def sign_up(separator: str) -> str:
    return callboard.connect().push(mail.bind(), id=f"mail:{callboard.current_job().job_id.replace('~', separator)}")


@callboard.job(name="ids.order", max_attempts=1)
def order() -> None:
    job = callboard.current_job()
    job.step("charge", int, "5")
    try:
        job.step("coupon", int, "none")
    except ValueError:
        job.sleep("pause", 60)
    job.run("mail", mail.bind())
    job.receive("shipped")


@pytest.fixture
def queue():
    with testing.as_default(testing.memory_queue(testing.FakeClock())) as queue:
        yield queue


def call_with(method, job_id) -> None:
    parameters = inspect.signature(method).parameters
    arguments = {
        name: "x" for name, one in parameters.items() if one.default is one.empty and one.kind is not one.VAR_KEYWORD
    }
    arguments |= {name: [job_id] if name == "job_ids" else job_id for name in ID_PARAMETERS & parameters.keys()}
    if inspect.iscoroutine(result := method(**arguments)):
        asyncio.run(result)


@pytest.mark.parametrize("job_id", [uuid.UUID(int=7), 7, b"7", "\ud800"], ids=ascii)
def test_every_lookup_refuses_an_unusable_id(queue, job_id):
    with callboard.Client() as client:
        methods = [
            method
            for owner in (queue, client, queue.failed)
            for name, method in inspect.getmembers(owner, inspect.ismethod)
            if not name.startswith("_") and ID_PARAMETERS & inspect.signature(method).parameters.keys()
        ]
        assert len(methods) > 20
        for method in methods:
            with pytest.raises(InvalidArgument, match="an id must be"):
                call_with(method, job_id)
        for call in (
            queue.failed.retry,
            queue.failed.forget,
            lambda one: client.events(job=one),
            lambda one: queue.push(mail.bind(), id=one),
            lambda one: queue.push_many([mail.bind()], ids=[one]),
            lambda one: list(queue.stream(mail.push(), one, 0)),
            queue.results,
        ):
            with pytest.raises(InvalidArgument):
                call(job_id)


def test_id_made_from_a_members_id_is_refused_with_a_remedy_that_works(queue):
    refused, mended = (queue.push(callboard.chain(sign_up.bind(separator))) for separator in "~+")
    testing.drain(queue)
    with pytest.raises(callboard.JobFailed, match=r'job_id.replace\("~", "\+"\)'):
        queue.result(refused, 0)
    assert queue.result(queue.result(mended, 0), 0) == 7


def test_steps_of_a_durable_function_are_listed(queue):
    def steps():
        return [(name, step.state, step.result()) for name, step in queue.steps(job_id).items()]

    job_id = order.push()
    queue.send(job_id, "shipped", "by air")
    testing.drain(queue)
    assert steps() == [("charge", "done", 5), ("coupon", "failed", None), ("pause", "open", None)]
    testing.drain(queue, delayed=True)
    assert steps()[2:] == [("pause", "done", None), ("mail", "done", 7), ("shipped", "done", "by air")]


def test_rerun_of_a_durable_function_needs_a_step_that_it_has_reached(queue):
    with pytest.raises(callboard.NotFound, match="has not reached a step 'charge'"):
        queue.rerun(order.push(), "charge")
