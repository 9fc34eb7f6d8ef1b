"""A support agent. It streams its answers, asks a person before it refunds, and remembers each chat."""

import os
from datetime import timedelta

from pydantic_ai import Agent
from scripted import SCRIPTED, note

import callboard
from callboard.pydantic_ai import CallboardDurability, chat_history

agent = Agent(
    os.environ.get("CHAT_MODEL") or SCRIPTED,
    name="support",
    instructions="You help the customers of a tea shop. Look an order up before you refund it.",
    capabilities=[CallboardDurability(approval_timeout=timedelta(days=1))],
)


@agent.tool_plain
def look_up(order: int) -> str:
    """Return what was ordered."""
    note(f"look_up({order})")
    return "a cast-iron teapot for 48 euros, delivered on Tuesday"


@agent.tool_plain(requires_approval=True)
def refund(order: int, euros: int) -> str:
    """Pay an order back."""
    note(f"refund({order}, {euros})")
    return "refunded"


@callboard.job(serial="chat:{chat}", timeout=600)
async def answer(chat: str, text: str) -> str:  # noqa: ARG001 - the serial key uses it
    """Answer one message. A chat's messages are answered one by one, in order."""
    with chat_history() as history:
        result = await agent.run(text, message_history=history)
    return result.output
