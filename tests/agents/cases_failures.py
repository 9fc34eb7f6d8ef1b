"""A job's behaviour when the provider refuses, a saga fails, or a context can't be restored."""

import threading
from functools import partial

import pytest
from durablekit import as_job
from mock_provider import Failure
from pydantic_ai.models.fallback import FallbackModel

import callboard

pytestmark = pytest.mark.parametrize("provider", ["chat"], indirect=True)
with_and_without_attempts = pytest.mark.parametrize("model_step", [None, {"max_attempts": 5}])


async def output(real, *args, **options):
    return (await real.run(*args, **options))[0]


@with_and_without_attempts
def test_job_holds_no_slot_until_retry_after(lab, real, provider, model_step):
    model = real.model(["Hello", Failure(429, {"retry-after": 120})].pop)
    assert lab.twice(partial(output, real, model, model_step=model_step)) == ["asleep" if model_step else "retried"]
    assert lab.work(119) == []
    lab.work(1)
    assert (len(provider.requests), lab.finish()) == (2, "Hello")


@with_and_without_attempts
def test_refused_request_is_repeated_only_by_an_operator(lab, real, provider, model_step):
    lab.twice(partial(output, real, real.model(["Hello", Failure(400)].pop), model_step=model_step))
    lab.refused("400")
    assert len(provider.requests) == 1
    lab.queue.failed.retry(lab.id)
    assert lab.finish() == "Hello"


@pytest.mark.parametrize("failure", [Failure(401), Failure(429, code="insufficient_quota")], ids=str)
def test_job_retries_after_a_refused_key(lab, real, failure):
    lab.twice(partial(output, real, real.model(["Hello", failure].pop)))
    assert (lab.finish(), lab.queue.job(lab.id).warnings) == ("Hello", ())


@with_and_without_attempts
@pytest.mark.parametrize("real", ["Pydantic"], indirect=True)
def test_fallback_chain_is_retried_if_one_model_may_recover(lab, real, model_step):
    model = FallbackModel(real.model(Failure(400)), real.model(["Hello", Failure(503)].pop))
    lab.twice(partial(output, real, model, model_step=model_step))
    assert lab.finish() == "Hello"


@pytest.mark.parametrize(
    ("real", "is_async"), [("Pydantic", True), ("OpenAI", True), ("OpenAI", False)], indirect=["real"]
)
def test_tool_reports_a_compensated_saga(lab, real, provider, is_async):
    def pay():
        callboard.current_job().compensate("release", release.bind())
        raise callboard.PermanentError(lab.do("declined"))

    def plain(_context):
        with pytest.raises(callboard.JobFailed):
            callboard.current_job().run("saga", saga.bind())
        return "the bank declined"

    async def awaited(_context):
        with pytest.raises(callboard.JobFailed):
            await callboard.current_job().arun("saga", saga.bind())
        return "the bank declined"

    release, saga, tool = as_job(lambda: lab.do("release")), as_job(pay), awaited if is_async else plain
    model = real.model([(tool.__name__, {})], "Sorry")
    lab.twice(partial(output, real, model, tools=[real.tool(tool, waits=True)]), max_attempts=1)
    assert (lab.finish(), lab.did, len(provider.requests)) == ("Sorry", ["declined", "release"], 2)
    assert "the bank declined" in provider.requests[-1]


def test_wait_in_an_ordinary_tool_names_the_remedy(lab, real):
    async def pause(_context):
        await callboard.current_job().asleep("pause", 60)

    lab.twice(partial(output, real, real.model([("pause", {})], "Done"), tools=[real.tool(pause)]))
    lab.refused(real.wait_remedy)


@pytest.mark.parametrize("value", [threading.Lock(), "x" * 3_000_000], ids=["lock", "large"])
def test_context_that_is_not_restored_refuses_the_job(lab, real, value):
    def store(context):
        context["value"] = value

    model = real.model([("store", {})], "Done")
    lab.twice(lambda: output(real, model, {}, tools=[real.tool(store)]))
    lab.refused("changed the agent's context")


@pytest.mark.parametrize("real", ["OpenAI"], indirect=True)
def test_provider_that_refuses_to_stream_its_usage_still_answers(lab, real, provider):
    provider.refuses_usage = True
    lab.twice(partial(output, real, real.model("Hello")))
    assert (lab.finish(), [one.code for one in lab.queue.job(lab.id).warnings]) == ("Hello", ["usage_refused"])
