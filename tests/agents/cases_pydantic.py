"""Features specific to Pydantic AI, and its own suite for durable engines."""

import asyncio
from functools import partial

import pytest
from pydantic import BaseModel
from pydantic_ai import AbstractToolset, Agent, FunctionToolset, ModelRetry, RunContext, Tool, UserError
from pydantic_ai.capabilities import HandleDeferredToolCalls
from pydantic_ai.durable_exec import conformance
from pydantic_ai.exceptions import ApprovalRequired
from pydantic_ai.messages import ModelRequest
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.test import TestModel
from pydantic_ai.toolsets import DynamicToolset
from scripted_pydantic import DENIED, Scripted, model

import callboard
from callboard.pydantic_ai import CallboardDurability
from callboard.reads.histories import read_history

LOOK_UP, REFUND = ("look_up", {"order": 7}), ("refund", {"order": 7})


class Verdict(BaseModel):
    cents: int


class Own(AbstractToolset):
    id = "own"

    def __init__(self, *tools):
        self.inner = FunctionToolset(tools)

    async def get_tools(self, ctx):
        return await self.inner.get_tools(ctx)

    async def call_tool(self, *call):
        return await self.inner.call_tool(*call)


def agent_of(lab, *script, capabilities=(), **options):
    return Agent(model(lab.do, *script), name="support", capabilities=[CallboardDurability(), *capabilities], **options)


async def output(agent, **options):
    return (await agent.run("go", **options)).output


def steps_of(lab):
    (record,) = lab.queue.store.records([lab.id])
    return [entry.name for entry in read_history(lab.queue.store, record).entries if entry.what == "step"]


def test_steps_keep_the_names_by_which_sleeping_jobs_find_them(lab):
    lab.twice(Scripted(lab.do, [LOOK_UP], [LOOK_UP], "done", tools=[lab.look_up]).run)
    assert sorted(steps_of(lab)) == [
        f"support.1 {name}" for name in ("model 1", "model 2", "model 3", "tool look_up 1.c0 1", "tool look_up 2.c0 1")
    ]


def test_retries_of_tools_and_of_structured_output_are_replayed(lab):
    def check():
        raise ModelRetry(lab.do("check"))

    agent = agent_of(
        lab,
        [("check", {})],
        [("final_result", {"cents": "x"})],
        [("final_result", {"cents": 5})],
        tools=[check],
        output_type=Verdict,
    )

    async def job():
        result = await agent.run("go")
        return [result.output.cents, len(result.new_messages())]

    lab.twice(job)
    assert (lab.finish(), len(lab.did)) == ([5, 7], 4)


@pytest.mark.parametrize("way", ["run_stream", "iter", "run_stream_events"])
def test_the_other_ways_to_run(lab, way):
    agent = Scripted(lab.do, [REFUND], "It is {results}", guarded=[lab.refund]).agent

    async def job():
        async with getattr(agent, way)("go") as run:
            if way == "run_stream":
                return await run.get_output()
            last = [one async for one in run][-1]
            return (run if way == "iter" else last).result.output

    lab.twice(job, max_attempts=1)
    lab.answer([True])
    assert lab.finish() == lab.text == "It is refund 7"
    assert len(lab.did) == 3


def test_a_handler_gets_each_event_once(lab):
    seen = []

    async def handler(_ctx, events):
        seen.extend([event.event_kind async for event in events])

    lab.twice(Scripted(lab.do, [LOOK_UP], "a b", tools=[lab.look_up], event_stream_handler=handler).run)
    assert lab.finish() == lab.text == "a b"
    assert seen.count("function_tool_result") == seen.count("part_delta") == 1


def test_a_capability_that_answers_approvals_goes_first(lab):
    approver = HandleDeferredToolCalls(lambda _ctx, requests: requests.build_results(approve_all=True))
    lab.twice(
        partial(
            output,
            agent_of(
                lab, [REFUND], "{results}", capabilities=[approver], tools=[Tool(lab.refund, requires_approval=True)]
            ),
        )
    )
    assert (lab.finish(), lab.questions) == ("refund 7", [])


def test_a_rule_that_changes_in_a_sleep_lets_no_denied_call_through(lab):
    suspect = {7}
    tools = FunctionToolset([lab.refund], id="t").approval_required(lambda _ctx, _tool, args: args["order"] in suspect)
    lab.twice(partial(output, agent_of(lab, [REFUND], "{results}", toolsets=[tools])))
    suspect.clear()
    lab.answer([False])
    assert lab.finish() == DENIED


def test_a_tool_may_ask_for_approval_itself(lab):
    def refund(ctx: RunContext, order: int):
        if order == 7 and not ctx.tool_call_approved:
            raise ApprovalRequired
        return lab.do(f"refund {order}")

    lab.twice(partial(output, agent_of(lab, [REFUND], [("refund", {"order": 8})], "{results}", tools=[refund])))
    lab.answer([True])
    assert (lab.finish(), len(lab.did)) == ("refund 7, refund 8", 5)


def test_a_prompt_in_the_history_identifies_the_run_too(lab):
    agent, prompts = agent_of(lab, "for {prompt}"), ["ada", "bob"]
    lab.twice(lambda: agent.run(message_history=[ModelRequest.user_text_prompt(prompts.pop())]))
    lab.refused("had another prompt")


def test_a_tool_that_is_no_step_may_run_an_agent_that_waits(lab):
    inner = Scripted(lab.do, [REFUND], "{results}", guarded=[lab.refund])

    async def delegate(_ctx: RunContext) -> str:
        return await inner.run("inner")

    lab.twice(partial(output, agent_of(lab, [("delegate", {})], "{results}", tools=[Tool(delegate, durable=False)])))
    lab.answer([True])
    assert (lab.finish(), lab.text, len(lab.did)) == ("refund 7", "refund 7", 5)


def test_toolsets_that_would_run_again_are_refused_and_the_remedy_works(lab):
    own = Own(lab.look_up)
    lab.twice(partial(output, agent_of(lab, "no"), toolsets=[own.inner]))
    lab.refused("FunctionToolset")
    lab.twice(partial(output, agent_of(lab, "no", toolsets=[own])))
    lab.refused("tools of Own can't be steps")
    lab.twice(partial(output, agent_of(lab, [LOOK_UP], "{results}", toolsets=[DynamicToolset(lambda _: own, id="o")])))
    assert (lab.finish(), len(lab.did)) == ("look_up 7", 3)


def test_a_tool_whose_result_cannot_be_stored_is_not_called_again(lab):
    def odd():
        return lab.do("odd") and object()

    lab.twice(partial(output, agent_of(lab, [("odd", {})], tools=[odd])))
    lab.refused("can't be stored")
    assert lab.did.count("odd") == 1


@pytest.mark.parametrize("other", ["test", TestModel()], ids=["name", "instance"])
def test_override_replaces_a_named_model_and_the_deps(lab, other):
    def account(ctx: RunContext) -> str:
        return ctx.deps

    agent = Agent(
        "openai:unused", name="a", tools=[account], capabilities=[CallboardDurability()], defer_model_check=True
    )
    with agent.override(model=other, deps="savings"):
        lab.twice(partial(output, agent))
        assert lab.finish() == lab.text == '{"account":"savings"}'


def test_outside_a_job_the_model_need_not_stream(lab):
    agent = Agent(FunctionModel(model(lab.do, "whole").function), name="a", capabilities=[CallboardDurability()])
    assert agent.run_sync("go").output == "whole"


class Engine:
    name = "callboard"

    def __init__(self, lab, *, stream):
        self.lab, self.output = lab, None
        self.durability = partial(CallboardDurability, stream=stream)

    async def run(self, agent, prompt):
        async def job():
            try:
                self.output = (await agent.run(prompt)).output
            except UserError as error:
                self.output = error
            await callboard.current_job().asleep("replay", 5)

        return await self._after(partial(self.lab.start, job))

    async def recover(self, _run):
        return await self._after(self.lab.finish)

    async def _after(self, work):
        self.output = None
        await asyncio.to_thread(work)
        return conformance.EngineRun(
            self.lab.id, self.output or self.lab.queue.job(self.lab.id).error, steps_of(self.lab)
        )


class TestConformance(conformance.DurableEngineSuite):
    @pytest.fixture
    def anyio_backend(self):
        return "asyncio"

    @pytest.fixture
    def can_fork_mid_run(self):
        return False

    @pytest.fixture
    def engine(self, lab, request):
        return Engine(lab, stream="concurrent_units" not in request.node.name)  # its model can't stream
