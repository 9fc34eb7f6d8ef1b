"""The records of an agent's steps: names, arguments, results, errors, the model and its tokens."""

import pytest
from mock_provider import Failure


def look_up(_context, order: int, api_key: str) -> dict:
    return {"order": order, "access_token": api_key}


def broken(_context) -> str:
    raise ConnectionError("the bank is down")


def steps_of(lab, real, model, **options):
    async def job():
        return (await real.run(model, **options))[0]

    lab.start(job, max_attempts=1, record_arguments=True)
    return [step for step in lab.queue.steps(lab.id).values() if step.kind in ("model", "tool")]


def test_steps_have_names_values_and_tokens(lab, real, provider):
    model = real.model([("look_up", {"order": 7, "api_key": "sk-1"})], "It has shipped")
    steps = steps_of(lab, real, model, tools=[real.tool(look_up)])
    (name,), arguments = provider.scripts, {"order": 7, "api_key": "***"}
    assert [
        (one.label, one.arguments, one.preview(), one.model, one.input_tokens, one.output_tokens) for one in steps
    ] == [
        ("support, call 1", None, {"call": "look_up", "arguments": arguments}, name, 30, 20),
        ("look_up", arguments, {"order": 7, "access_token": "***"}, None, 0, 0),
        ("support, call 2", None, "It has shipped", name, 30, 20),
    ]


@pytest.mark.parametrize("provider", ["chat"], indirect=True)
def test_errors_of_model_and_tool_are_recorded_even_if_the_library_handles_them(lab, real):
    model = real.model([[("broken", {})], Failure(503)].pop, "Sorry")
    asked, tool, *_ = steps_of(lab, real, model, tools=[real.tool(broken)], model_step={"retry_after": 0})
    assert ["503" in error.message for error in asked.errors] == [True]
    assert [(*error[:3], "in broken" in error.traceback) for error in tool.errors] == [
        (1, "ConnectionError", "the bank is down", True)
    ]


@pytest.mark.parametrize("provider", ["chat"], indirect=True)
def test_tokens_of_an_agent_within_a_tool_count_once(lab, real, provider):
    steps = steps_of(
        lab,
        real,
        real.model([("expert", {"input": "why"})], "Done"),
        tools=[real.delegate("expert", real.model("Because"))],
    )
    assert sum(step.input_tokens for step in steps) == 30 * len(provider.requests) == 90
