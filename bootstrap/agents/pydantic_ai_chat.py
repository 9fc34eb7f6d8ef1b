"""A Pydantic AI conversation in the state of a serial key."""

from __future__ import annotations

import uuid
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from pydantic_ai import ModelMessagesTypeAdapter, capture_run_messages
from pydantic_ai import messages as ai
from pydantic_core import to_json

from callboard.backends.durable.job_steps import steps_of_run
from callboard.core.errors import InvalidArgument
from callboard.core.job import current_job

if TYPE_CHECKING:
    from collections.abc import Generator

_KEY: Final = "history"
_TURN: Final = "callboard_turn"
_HISTORY_BYTES: Final = range(1_000, 250_001)
"""The state holds the history and one more turn."""
_PART_MAX_BYTES: Final = 4_000
_UNFINISHED: Final = "(This turn ended without an answer. A tool call without a result may have had its effect.)"


@contextmanager
def chat_history(max_bytes: int = 200_000) -> Generator[list[ai.ModelMessage]]:
    """Yield a chat's latest turns, and add the agent run within the block to them.

    They are kept in `job.state["history"]`, so the job needs a serial key. A turn that has called a tool is kept even
    if the job fails.

    Args:
        max_bytes: The most JSON that the agent gets, from 1,000 to 250,000. Older turns are deleted, and a larger turn
            is shortened.

    Yields:
        The messages for `message_history=`.

    Raises:
        InvalidArgument: `max_bytes` is out of range.
    """
    if type(max_bytes) is not int or max_bytes not in _HISTORY_BYTES:
        raise InvalidArgument(f"max_bytes must be an integer from 1,000 to 250,000, not {max_bytes!r}")
    steps = steps_of_run(current_job())
    history = ModelMessagesTypeAdapter.validate_json(steps.state().get(_KEY, b"[]"))
    entity = steps.load_state()
    steps.load()
    turn_id = steps.history.chat_turn.get() or uuid.uuid4().hex
    steps.history.chat_turn.set(turn_id)
    if _KEY not in entity.kept:  # this job's earlier runs are replayed
        history = [one for one in history if (one.metadata or {}).get(_TURN) != turn_id]
    history, is_finished = _latest(history, max_bytes), False
    with capture_run_messages() as messages:
        try:
            yield list(history)
            is_finished = True
        finally:
            earlier = {None, *(one.run_id for one in history)}
            turn = [one for one in messages if one.run_id not in earlier]
            turn = [
                replace(one, metadata={**(one.metadata or {}), _TURN: turn_id})
                for one in (turn if is_finished else _closed(turn))
            ]
            if fitted := _fitted(turn, max_bytes):
                entity.keep(_KEY, ModelMessagesTypeAdapter.dump_json(history + fitted))
            elif turn:
                steps.add_warning(
                    "chat_turn_dropped",
                    _KEY,
                    "this turn is not in the chat's history: even when "
                    f"shortened, its {len(turn):,} messages are larger than max_bytes={max_bytes}",
                )


def _size_bytes(messages: list[ai.ModelMessage]) -> int:
    return len(ModelMessagesTypeAdapter.dump_json(messages))


def _latest(history: list[ai.ModelMessage], max_bytes: int) -> list[ai.ModelMessage]:
    """Return the last whole turns that fit, with the system prompt, which only a chat's first message has."""
    system = [part for one in history[:1] for part in one.parts if isinstance(part, ai.SystemPromptPart)]
    left_bytes = _size_bytes(history)
    if left_bytes <= max_bytes:
        return history
    for start, message in enumerate(history):
        kinds = {part.part_kind for part in message.parts}
        if (
            isinstance(message, ai.ModelRequest)
            and left_bytes <= max_bytes
            and (kinds & {"user-prompt", "tool-return", "retry-prompt"} == {"user-prompt"})
        ):
            latest = [replace(message, parts=[*system, *message.parts]), *history[start + 1 :]]
            if _size_bytes(latest) <= max_bytes:
                return latest
        left_bytes -= _size_bytes([message]) - 1
    return []


def _closed(turn: list[ai.ModelMessage]) -> list[ai.ModelMessage]:
    """Return what an unfinished turn did. Its large parts are cut: they may be why the provider refused it."""
    if not any(isinstance(one, ai.ModelResponse) and one.tool_calls for one in turn):
        return []
    ending = ai.ModelResponse([ai.TextPart(_UNFINISHED)], run_id=turn[0].run_id)
    return [*ai.repair_messages(_shortened(turn, _PART_MAX_BYTES)), ending]


def _fitted(turn: list[ai.ModelMessage], max_bytes: int) -> list[ai.ModelMessage]:
    if _size_bytes(turn) <= max_bytes:
        return turn
    shorter = (_shortened(turn, max_bytes // share) for share in (4, 32, 256))
    return next((one for one in shorter if _size_bytes(one) <= max_bytes), [])


def _shortened(turn: list[Any], part_max_bytes: int) -> list[ai.ModelMessage]:
    def short(part: Any) -> Any:
        kind: type = part.__class__
        if kind not in (ai.UserPromptPart, ai.TextPart, ai.ToolCallPart, ai.ToolReturnPart):
            return part
        is_call = part.part_kind == "tool-call"
        data = to_json(part.args if is_call else part.content, bytes_mode="base64", fallback=str)
        if len(data) <= part_max_bytes:
            return part
        text = f"{data[:part_max_bytes].decode(errors='ignore')} (the rest is cut)"
        return replace(part, args={"cut": text}) if is_call else replace(part, content=text)

    return [replace(one, parts=[short(part) for part in one.parts]) for one in turn]
