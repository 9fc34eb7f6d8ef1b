"""A support agent whose refund fails until the file `bank-is-up` exists. With PACE_S its calls take time."""

import asyncio
import os
from pathlib import Path

from pydantic_ai import Agent, ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel

import callboard
from callboard.pydantic_ai import CallboardDurability

PACE_S = float(os.environ.get("PACE_S") or 0)
TURNS = [
    [ToolCallPart("look_up", {"order": 60}), ToolCallPart("track", {"parcel": "JD0146"})],
    [ToolCallPart("refund", {"order": 60, "cents": 500})],
    [TextPart("I have refunded 5.00 euros.")],
]
OUTAGES = [TimeoutError("the provider is overloaded")]


async def respond(messages, _info):
    await asyncio.sleep(3 * PACE_S)
    if len(messages) > 1 and OUTAGES:
        raise OUTAGES.pop()
    return ModelResponse(TURNS[sum(message.kind == "response" for message in messages)])


agent = Agent(
    FunctionModel(respond, model_name="scripted"),
    name="support",
    capabilities=[CallboardDurability(stream=False, model_step={"retry_after": PACE_S})],
)


@agent.tool_plain
async def look_up(order: int) -> dict:
    await asyncio.sleep(PACE_S)
    return {"order": order, "item": "teapot", "cents": 500}


@agent.tool_plain
async def track(parcel: str) -> str:
    await asyncio.sleep(2 * PACE_S)
    return f"{parcel} was damaged in transit"


@agent.tool_plain(requires_approval=True)
async def refund(order: int, cents: int) -> str:
    await asyncio.sleep(2 * PACE_S)
    if not await asyncio.to_thread(Path("bank-is-up").exists):
        raise ConnectionError("the bank's certificate has expired")
    return f"{cents} cents for order {order}"


@callboard.job(max_attempts=1, strict=True)
async def answer(message: str) -> str:
    return (await agent.run(message)).output
