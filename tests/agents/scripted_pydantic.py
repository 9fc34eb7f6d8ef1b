"""Agents of Pydantic AI whose model follows a script.

A script has one entry for each turn: a text, in which {prompt} and {results} are filled in, or a list of (tool,
arguments). The model calls `did("model PROMPT TURN")` in the middle of its answer. Each turn reuses the calls' ids.
"""

import json
import os
import re

from pydantic_ai import Agent, ModelResponse, TextPart, Tool, ToolCallPart, models
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from callboard.pydantic_ai import CallboardDurability

os.environ.update(PYDANTIC_AI_NO_BANNER="1", PYDANTIC_AI_NO_VERSION_CHECK="1")
models.ALLOW_MODEL_REQUESTS = False
DENIED = "The tool call was denied."


def model(did, *script):
    def turn_of(messages):
        parts = [part for message in messages for part in message.parts]
        prompt = [part.content for part in parts if part.part_kind == "user-prompt"][-1]
        results = sorted(str(part.content) for part in parts if part.part_kind in ("tool-return", "retry-prompt"))
        number = sum(message.kind == "response" for message in messages)
        turn = script[number]
        return f"model {prompt} {number + 1}", (
            turn.format(prompt=prompt, results=", ".join(results)) if isinstance(turn, str) else turn
        )

    async def whole(messages, _info):
        name, turn = turn_of(messages)
        did(name)
        return ModelResponse(
            [TextPart(turn)]
            if isinstance(turn, str)
            else [ToolCallPart(tool, arguments, f"c{n}") for n, (tool, arguments) in enumerate(turn)]
        )

    async def streamed(messages, _info):
        name, turn = turn_of(messages)
        first, *rest = (
            re.findall(r"\S+\s*", turn)
            if isinstance(turn, str)
            else [
                {n: DeltaToolCall(tool, json.dumps(arguments), tool_call_id=f"c{n}")}
                for n, (tool, arguments) in enumerate(turn)
            ]
        )
        yield first
        did(name)
        for part in rest:
            yield part

    return FunctionModel(whole, stream_function=streamed)


class Scripted:
    """`guarded` are the tools that need approval."""

    def __init__(self, did, *script, tools=(), guarded=(), **options):
        self.agent = Agent(
            model(did, *script),
            name="support",
            capabilities=[CallboardDurability(**options)],
            tools=[*tools, *(Tool(tool, requires_approval=True) for tool in guarded)],
        )

    async def run(self, prompt="go", deps=None, **named):
        return (await self.agent.run(prompt, deps=deps, metadata=named)).output

    def run_sync(self, prompt="go"):
        return self.agent.run_sync(prompt).output
