"""An agent gives the same answer plainly, in a strict job, and in that job's replay."""

import asyncio
import json
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from functools import partial

import agents
import pydantic_ai
import pytest
from durablekit import as_job
from mock_provider import Broken, Cut, Failure
from pydantic import BaseModel, Field
from pydantic_ai.capabilities import AbstractCapability, ModelFallback
from pydantic_ai.exceptions import FallbackExceptionGroup
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.wrapper import WrapperModel

import callboard
from callboard.core.job import job_here
from callboard.testing.event_loops import wait_for

only_pydantic = pytest.mark.parametrize("real", ["Pydantic"], indirect=True)
only_openai = pytest.mark.parametrize("real", ["OpenAI"], indirect=True)


class Order(BaseModel):
    order_id: int = Field(alias="orderId")
    day: date = date(2030, 1, 2)


@dataclass
class Chat:
    account: str = "main"
    orders: list = field(default_factory=list)
    total: Decimal = Decimal(0)
    client: object = None


@pytest.fixture
def compare(lab, provider):
    """Run a coroutine function in all three ways, and return its outcome. `text` is what readers must be left with."""

    def compare(function, text):
        async def record():
            outcomes.append(await function())

        plain, outcomes = wait_for(function()), []
        requests, calls = sorted(provider.requests), sorted(lab.did)
        provider.requests.clear()
        lab.did.clear()
        lab.twice(record, max_attempts=1, strict=True)
        while lab.questions:
            lab.answer([True] * len(lab.questions))
        lab.finish()
        assert list(map(json.loads, sorted(provider.requests))) == list(map(json.loads, requests))
        assert outcomes == [plain, plain]
        assert (sorted(lab.did), lab.text, list(lab.queue.job(lab.id).warnings)) == (calls, text, [])
        return plain

    return compare


async def caught(kind, run):
    try:
        return await run()
    except kind as error:
        return type(error).__name__, getattr(error, "status_code", None)


@pytest.mark.parametrize("model_step", [None, {"max_attempts": 2, "timeout": 120}])
def test_text_tool_results_and_usage(real, compare, lab, model_step):
    values = [
        Order(orderId=7),
        {"all": [Order(orderId=8)]},
        None,
        date(2030, 1, 2),
        (1, Decimal("2.50")),
        "text",
        {"raw": b"\xff"},
        b"abc",
        {"ratio": float("inf")},
        float("nan"),
        {1: 2},
    ]

    def look_up(_chat, n: int):
        lab.do(n)
        return values[n]

    model = real.model(["Let me look. ", *(("look_up", {"n": n}) for n in range(len(values)))], "It is here.")
    compare(partial(real.run, model, tools=[real.tool(look_up)], model_step=model_step), "Let me look. It is here.")
    assert len(lab.values) == 6, "word by word"


@only_pydantic
def test_files_and_metadata_in_tool_results(real, compare):
    image = pydantic_ai.BinaryContent(b"\xff\x00", media_type="image/png")
    values = [image, [Order(orderId=7), image], pydantic_ai.ToolReturn(Order(orderId=7), content=["see", image])]

    def look_up(_chat, n: int):
        return values[n]

    compare(
        partial(real.run, real.model([("look_up", {"n": n}) for n in range(3)], "Yes"), tools=[real.tool(look_up)]),
        "Yes",
    )


def test_approved_tool_sees_the_context_that_earlier_tools_left(real, compare, lab, provider):
    def choose(chat, account: str):
        chat.account = account

    async def add(chat, order: int):
        chat.orders.append(Order(orderId=order))
        await asyncio.sleep(0)
        chat.total += order

    def close(chat):
        return lab.do(f"closed {chat.account} with {chat.total}")

    model = real.model(
        [("choose", {"account": "savings"}), ("add", {"order": 1}), ("add", {"order": 1})],
        [("add", {"order": 3})],
        [("close", {})],
        "Done",
    )
    tools = [real.tool(choose), real.tool(add), real.tool(close, approval=True)]
    compare(lambda: real.run(model, Chat(client=provider.client), tools=tools), "Done")
    assert lab.did == ["closed savings with 5"]


def test_context_after_a_tool_raises(real, compare):
    def choose(chat):
        chat["account"] = "savings"
        raise ConnectionError

    async def run():
        chat = {}
        return await caught(ConnectionError, partial(real.run, model, chat, tools=[real.tool(choose)])), chat

    model = real.model([("choose", {})], "")
    assert compare(run, "")[1] == {"account": "savings"}


def test_usage_of_agents_in_parallel_tools(real, compare):
    model = real.model([(name, {"input": name}) for name in "ab"], "Done")
    compare(partial(real.run, model, tools=[real.delegate(name, real.model("inner")) for name in "ab"]), "Done")


@pytest.mark.parametrize("failure", [Failure(400), Failure(429, {"retry-after": 120}), Failure(503)], ids=str)
def test_caught_http_error(real, compare, failure):
    assert compare(partial(caught, real.http_error, partial(real.run, real.model(failure))), "")[1] == failure.status


def test_caught_token_limit(real, compare):
    compare(partial(caught, real.cut_error, partial(real.run, real.model(Cut))), "")


def test_caught_broken_connection(real, compare):
    compare(partial(caught, Exception, partial(real.run, real.model(Broken))), "")


def is_useless(response: pydantic_ai.ModelResponse) -> bool:
    return "Sorry" in response.text


@only_pydantic
@pytest.mark.parametrize("way", ["model", "wrapped", "capability"])
@pytest.mark.parametrize(
    ("first", "second"),
    [("Sorry, no.", "Paris"), (Failure(400), "Paris"), (Broken, "Paris"), (Failure(503), "Sorry.")],
    ids=str,
)
def test_fallback_model(real, compare, way, first, second):
    models, rule = [real.model(first), real.model(second)], [pydantic_ai.ModelAPIError, is_useless]
    chain = FallbackModel(*models, fallback_on=rule)
    run = partial(real.run, chain if way == "model" else WrapperModel(chain))
    if way == "capability":
        run = partial(real.run, models[0], capabilities=[ModelFallback(models[1], fallback_on=rule)])
    compare(partial(caught, FallbackExceptionGroup, run), "Paris" if second == "Paris" else "")


@only_pydantic
@pytest.mark.parametrize(("second", "text"), [("You get 9.", "You get 9."), ("Still 900.", "")])
def test_text_that_a_validator_rejects(real, compare, lab, second, text):
    def check(answer: str) -> str:
        if "900" in answer:
            raise pydantic_ai.ModelRetry("the amount is wrong")
        return answer

    run = partial(real.run, real.model("You get 900.", second), output_type=pydantic_ai.TextOutput(check))
    compare(partial(caught, pydantic_ai.UnexpectedModelBehavior, run), text)
    assert sum(piece.rollback for piece in lab.queue.stream(lab.id)) == (1 if text else 2)


@only_openai
def test_text_that_a_guardrail_rejects(real, compare):
    guard = agents.output_guardrail(lambda *_: agents.GuardrailFunctionOutput(None, tripwire_triggered=True))
    run = partial(real.run, real.model("You get 900."), output_guardrails=[guard])
    compare(partial(caught, agents.OutputGuardrailTripwireTriggered, run), "")


class Exclaiming(WrapperModel):
    async def request(self, *request):
        response = await super().request(*request)
        response.parts[0].content += "!"
        return response


class Exclaim(AbstractCapability):
    def get_wrapper_model(self, model):
        return Exclaiming(model)


@only_pydantic
def test_override_with_wrappers_of_plain_requests(real, compare):
    async def run():
        agent = real.agent(model, capabilities=[Exclaim()])
        with agent.override(model=Exclaiming(model)):
            return (await agent.run("go")).output

    model = real.model("Hello")
    assert compare(run, "Hello!") == "Hello!!"


def test_tool_that_waits(real, compare):
    async def refund(chat):
        chat.total += 1
        return await callboard.current_job().arun("saga", saga.bind()) if job_here() else saga()

    saga, model = as_job(lambda: "refunded"), real.model([("refund", {})], "Done")
    compare(lambda: real.run(model, Chat(), tools=[real.tool(refund, approval=True, waits=True)]), "Done")
