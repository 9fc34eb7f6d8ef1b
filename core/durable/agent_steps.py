"""The readable part of what the agent adapters store for a step."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any


def readable_result(kind: str, stored: Any) -> Any:
    """Return a tool's output, or a model's text and tool calls, without the library's envelope."""
    value = _parsed(stored)
    match kind, value:
        case "tool", {"result": output} | {"value": output}:
            return output
        case "model", {"parts": [*parts]} | {"response": {"parts": [*parts]}} | {"output": [*parts]}:
            shown = [_part(part) for part in parts]
            return shown[0] if len(shown) == 1 else shown
        case _:
            return value


def _part(part: Any) -> Any:
    match part:
        case {"part_kind": "text", "content": text} | {"type": "message", "content": [{"text": text}]}:
            return text
        case {"tool_name": tool, "args": arguments} | {"name": tool, "arguments": arguments}:
            return {"call": tool, "arguments": _parsed(arguments)}
        case {"part_kind": "thinking", "content": text} | {"type": "reasoning", "summary": text}:
            return {"thinking": text}
        case _:
            return part


def _parsed(value: Any) -> Any:
    with suppress(TypeError, ValueError, RecursionError):  # a model may write anything
        return json.loads(value)
    return value
