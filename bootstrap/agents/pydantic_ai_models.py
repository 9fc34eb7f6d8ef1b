"""Streaming a Pydantic AI model's text while the agent makes a plain request.

In a streamed run the library checks less: a fallback model sees neither the response nor an error in its middle.
"""

from __future__ import annotations

from copy import copy
from typing import TYPE_CHECKING

from pydantic_ai import PartDeltaEvent, PartStartEvent, TextPart, TextPartDelta
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.wrapper import WrapperModel

from callboard.agents.runs import active_run, has_equal_stream

if TYPE_CHECKING:
    from collections.abc import AsyncIterable, AsyncIterator

    from pydantic_ai import AgentStreamEvent, ModelMessage, ModelResponse, ModelSettings
    from pydantic_ai.models import Model, ModelRequestParameters


class EmittingModel(WrapperModel):
    """A model whose plain requests emit their text: as it comes, or else once it is whole."""

    async def request(
        self,
        messages: list[ModelMessage],
        model_settings: ModelSettings | None,
        model_request_parameters: ModelRequestParameters,
    ) -> ModelResponse:
        """Return the response that the wrapped model would."""
        run, model, request = active_run.get(), self.wrapped, (messages, model_settings, model_request_parameters)
        if run is None or not run.is_in_model_step:
            return await model.request(*request)
        if type(model) is FallbackModel:
            chain = copy(model)
            chain.models = [EmittingModel(one) for one in model.models]
            return await chain.request(*request)
        run.restart_text()  # that of the model before it in a chain
        if not _can_stream(model):
            response = await model.request(*request)
            await run.emit_text("".join(part.content for part in response.parts if isinstance(part, TextPart)))
            return response
        async with model.request_stream(*request) as stream:
            async for _ in emitting(stream):
                pass
        return stream.get()


def _can_stream(model: Model) -> bool:
    if isinstance(model, FallbackModel) or (isinstance(model, FunctionModel) and model.stream_function is None):
        return False
    return has_equal_stream(model, "request", "request_stream") and (
        not isinstance(model, WrapperModel) or _can_stream(model.wrapped)
    )


async def emitting(events: AsyncIterable[AgentStreamEvent]) -> AsyncIterator[AgentStreamEvent]:
    """Pass the events on, and add their text to the job's stream."""
    run = active_run.get()
    async for event in events:
        if run is not None and isinstance(event, PartStartEvent) and isinstance(event.part, TextPart):
            await run.emit_text(event.part.content)
        elif run is not None and isinstance(event, PartDeltaEvent) and isinstance(event.delta, TextPartDelta):
            await run.emit_text(event.delta.content_delta)
        yield event
