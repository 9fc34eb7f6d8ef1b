"""Features specific to the OpenAI Agents SDK."""

import asyncio
import json
import sys
from datetime import date
from functools import partial

import agents
import httpx2
import openai
import pytest
from agents import Agent, function_tool
from agents.mcp import MCPServerStdio
from agents.testing import ModelStep, ScriptedModel, assistant_message
from pydantic import BaseModel
from scripted_openai import DENIED, Model, Scripted

from callboard.openai_agents import CallboardRunner

LOOK_UP, REFUND = ("look_up", {"order": 7}), ("refund", {"order": 7})
MCP_SERVER = """
import uuid
from mcp.server import MCPServer
server = MCPServer("dice")
server.tool("draw")(lambda: uuid.uuid4().hex)
server.run()
"""


class Verdict(BaseModel):
    day: date


async def output(agent, prompt="go", **options):
    return (await CallboardRunner.run(agent, prompt, **options)).final_output


@pytest.mark.parametrize("wrap", [lambda agent: agent, agents.handoff])
def test_handoffs_in_a_cycle_with_an_approval_and_a_second_run(lab, wrap):
    model = Model(lab.do, [("transfer_to_billing", {})], [REFUND], [("transfer_to_triage", {})], "bye")
    billing = Agent("billing", model=model, tools=[function_tool(lab.refund, needs_approval=True)])
    triage = Agent("triage", model=model, handoffs=[wrap(billing)])
    billing.handoffs.append(wrap(triage))

    async def job():
        first = await CallboardRunner.run(triage, "go")
        again = await output(first.last_agent, [*first.to_input_list(), {"role": "user", "content": "more"}])
        return [first.last_agent.name, first.context_wrapper.usage.total_tokens, again]

    lab.twice(job)
    lab.answer([True])
    assert (lab.finish(), lab.text) == (["triage", 20, "bye"], "byebye")
    assert len(lab.did) == len(set(lab.did)) == 6
    assert triage.model is billing.model is model


def test_the_model_gets_the_same_input_as_from_the_plain_runner(lab):
    def typed() -> Verdict:
        return Verdict(day=date(2030, 1, 2))

    def broken() -> Verdict:
        raise ConnectionError(lab.do("broken"))

    async def slow():
        lab.do("slow")
        await asyncio.Event().wait()

    values = [
        None,
        (1, b"\xff"),
        {1: date(2030, 1, 2)},
        object(),
        float("nan"),
        "\ud800",
        typed(),
        [agents.ToolOutputText(text="a"), agents.ToolOutputImage(file_id="f")],
        {"type": "text", "text": "b"},
    ]
    tools = [
        function_tool(typed),
        function_tool(broken),
        function_tool(slow, timeout=0.01),
        *(function_tool(one, name_override=f"schema_{one.__name__}", output_type=Verdict) for one in (typed, broken)),
    ]
    model = Model(
        lab.do, [*((tool.name, {}) for tool in tools), *(("value", {"n": n}) for n in range(len(values)))], "done"
    )

    def value(n: int):
        return values[n]

    agent = Agent("a", model=model, tools=[*tools, function_tool(value)])
    asyncio.run(agents.Runner.run(agent, "go"))
    lab.did.clear()
    lab.twice(partial(output, agent))
    assert (lab.finish(), len(lab.did)) == ("done", 5)
    assert model.inputs[3] == model.inputs[1]


@pytest.mark.parametrize("turn", ['{{"day": "2030-01-02"}}', [("decide", {})]])
def test_structured_output_of_the_model_or_of_a_tool_has_its_type(lab, turn):
    @function_tool
    def decide() -> Verdict:
        return Verdict(day=date(2030, 1, 2))

    async def job():
        return (
            await output(
                Agent(
                    "a",
                    model=Model(lab.do, turn),
                    tools=[decide],
                    output_type=Verdict,
                    tool_use_behavior="stop_on_first_tool",
                )
            )
        ).day.year

    lab.twice(job)
    assert lab.finish() == 2030


@pytest.mark.parametrize("guarded", [False, True])
def test_an_agent_as_a_tool_is_one_step(lab, guarded):
    class Provider(agents.ModelProvider):
        def get_model(self, name):
            return Model(lab.do, [REFUND if name == "inner" else ("ask", {"input": "sub"})], "{results}")

    inner = Agent("inner", model="inner", tools=[function_tool(lab.refund, needs_approval=guarded)])
    lab.twice(
        partial(
            output,
            Agent("outer", model="outer", tools=[inner.as_tool("ask", "")]),
            run_config={"model_provider": Provider()},
        )
    )
    if guarded:
        lab.refused("'refund' needs approval within the step 'ask'")
    else:
        assert (lab.finish(), lab.text, len(lab.did)) == ("refund 7", "refund 7", 5)


@pytest.mark.parametrize("order", [7, "7"])
def test_a_rule_for_approval_is_not_evaded_by_a_replay_or_by_coercion(lab, order):
    suspect = {7}

    async def rule(_context, arguments, _call_id):
        return arguments["order"] in suspect

    model = Model(lab.do, [("refund", {"order": order}), ("refund", {"order": 8})], "{results}")
    lab.twice(partial(output, Agent("a", model=model, tools=[function_tool(lab.refund, needs_approval=rule)])))
    suspect.clear()
    lab.answer([False])
    assert lab.finish() == f"{DENIED}, refund 8"


def test_a_session_gets_each_item_once(lab):
    session = agents.SQLiteSession("chat")
    lab.twice(partial(Scripted(lab.do, [REFUND], "done", guarded=[lab.refund]).run, session=session))
    lab.answer([True])
    assert lab.finish() == "done"
    assert [item.get("role") or item["type"] for item in asyncio.run(session.get_items())] == [
        "user",
        "function_call",
        "function_call_output",
        "assistant",
    ]


@pytest.mark.parametrize("verdict", ["fine", "bad"])
def test_a_guardrail_asks_its_agent_once(lab, verdict):
    @agents.input_guardrail
    async def guard(_context, _agent, _input):
        reply = await Scripted(lab.do, verdict).run("check")
        return agents.GuardrailFunctionOutput(reply, reply == "bad")

    async def job():
        try:
            return await output(Agent("a", model=Model(lab.do, "fine"), input_guardrails=[guard]))
        except agents.InputGuardrailTripwireTriggered as error:
            return error.guardrail_result.output.output_info

    lab.twice(job)
    assert lab.finish() == verdict
    assert lab.did.count("model check 1") == 1


def test_the_tools_of_an_mcp_server_are_steps(lab):
    async def job():
        async with MCPServerStdio(
            {"command": sys.executable, "args": ["-c", MCP_SERVER], "env": {"PYTHONPATH": ":".join(sys.path)}},
            client_session_timeout_seconds=500,
            require_approval="always",
        ) as server:
            drawn.append(
                await output(
                    Agent(
                        "a",
                        model=Model(lab.do, [("draw", {})]),
                        mcp_servers=[server],
                        tool_use_behavior="stop_on_first_tool",
                    )
                )
            )

    drawn = []
    lab.twice(job, max_attempts=1)
    lab.answer([True])
    lab.finish()
    assert drawn[0] == drawn[1]
    assert "error" not in drawn[0]


def test_unreplayable_features_are_refused_by_name(lab):
    agent = Agent("a", model=Model(lab.do, "hosted"), tools=[agents.WebSearchTool()])
    lab.twice(partial(output, agent.clone(tools=[agents.ShellTool(executor=lab.do)])))
    lab.refused("ShellTool 'shell'")
    lab.twice(partial(output, agent, run_config={"input_queue": agents.RunInputQueue()}))
    lab.refused(r"RunConfig\.input_queue")
    assert lab.did == []
    lab.twice(partial(output, agent))
    assert lab.finish() == "hosted"


def test_a_model_may_go_on_after_a_message_and_must_end_its_stream(lab):
    model = ScriptedModel(
        [ModelStep([assistant_message("Wait. ")], end_turn=False), [assistant_message("Done.")], ModelStep.stream([])]
    )
    lab.twice(partial(output, Agent("a"), run_config=agents.RunConfig(model=model)))
    assert (lab.finish(), lab.text) == ("Done.", "Wait. Done.")
    lab.twice(partial(output, Agent("a", model=model)), max_attempts=1)
    lab.refused("without a complete response")


@pytest.mark.parametrize("responses", [True, False])
def test_the_real_client_with_the_sdks_retries_over_a_transport_in_memory(lab, responses):
    message = assistant_message("Hello").to_dict()
    events = (
        [
            {"type": "response.output_text.delta", "delta": "Hello"},
            {
                "type": "response.completed",
                "response": {
                    "id": "r1",
                    "status": "completed",
                    "output": [{"type": "reasoning", "id": "t", "summary": []}, message],
                },
            },
        ]
        if responses
        else [{"id": "r", "choices": [{"index": 0, "delta": {"content": "Hello"}, "finish_reason": "stop"}]}]
    )

    def answer(request):
        lab.did.append(json.loads(request.content))
        return httpx2.Response(
            429 if len(lab.did) == 1 else 200,
            headers={"content-type": "text/event-stream"},
            text="".join(f"data: {json.dumps(event)}\n\n" for event in events),
        )

    client = openai.AsyncOpenAI(
        api_key="none",
        base_url="http://model.invalid",
        max_retries=0,
        http_client=httpx2.AsyncClient(transport=httpx2.MockTransport(answer)),
    )
    retry = agents.ModelRetrySettings(max_retries=1, backoff={"initial_delay": 0}, policy=lambda _: True)
    lab.twice(
        partial(
            output,
            Agent("a", model="gpt-5"),
            run_config=agents.RunConfig(
                model_provider=agents.OpenAIProvider(openai_client=client, use_responses=responses),
                model_settings=agents.ModelSettings(retry=retry),
            ),
        ),
        max_attempts=1,
    )
    assert (lab.finish(), lab.text, len(lab.did)) == ("Hello", "Hello", 2)
