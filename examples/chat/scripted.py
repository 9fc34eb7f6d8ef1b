"""A stand-in for a language model, and a log of the calls that were really made."""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from pathlib import Path

from pydantic_ai import ModelMessage
from pydantic_ai.models.function import AgentInfo, DeltaToolCall, FunctionModel

CALLS = Path("calls.log")
WORD_S = 0.12


def note(call: str) -> None:
    """Log a call outside the queue, so that the page can show what a crash repeats."""
    with CALLS.open("a", encoding="utf-8") as log:
        print(call, file=log)


def reply(messages: list[ModelMessage]) -> tuple[str, DeltaToolCall | None]:
    """Return what to say, and the tool to call."""
    said = [str(part.content) for message in messages for part in message.parts if part.part_kind == "user-prompt"]
    orders, last = re.findall(r"\d{1,9}", " ".join(said)), messages[-1].parts[-1]
    if not orders:
        return "I can look orders up and refund them. What is your order's number?", None
    order = int(orders[-1])
    if last.part_kind == "user-prompt":
        return f"Let me look at order {order}.", DeltaToolCall("look_up", json.dumps({"order": order}))
    if last.tool_name == "look_up" and "refund" in said[-1].lower():
        return (
            f"That was {last.content}. A refund needs approval.",
            DeltaToolCall("refund", json.dumps({"order": order, "euros": 48})),
        )
    if last.tool_name == "look_up":
        return f"Order {order} was {last.content}.", None
    if last.content != "refunded":
        return f"The refund was not approved, so order {order} stays as it is.", None
    return (
        f"Done: 48 euros for order {order} are on their way back to your card, and should arrive within three "
        "working days. You need not return the teapot. I hear that a cracked one makes a fine home for basil, "
        "as the water drains by itself. Is there anything else I can do for you?"
    ), None


async def stream(messages: list[ModelMessage], _info: AgentInfo) -> AsyncIterator[str | dict[int, DeltaToolCall]]:
    """Yield the reply word by word."""
    note(f"model, turn {1 + sum(message.kind == 'response' for message in messages)}")
    text, call = reply(messages)
    for word in re.findall(r"\S+\s*", text):
        yield word
        await asyncio.sleep(WORD_S)
    if call is not None:
        yield {0: call}


SCRIPTED = FunctionModel(stream_function=stream)
