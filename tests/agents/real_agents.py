"""Agents of both libraries behind one interface, with their real clients and the mock provider.

Outside a job they use nothing of callboard, and approve all calls.
"""

import inspect
from functools import wraps

import agents
import openai
import pydantic_ai
from agents.usage import serialize_usage
from pydantic_ai.capabilities import HandleDeferredToolCalls
from pydantic_ai.models.openai import OpenAIChatModel, OpenAIResponsesModel
from pydantic_ai.providers.openai import OpenAIProvider

from callboard.core.job import job_here
from callboard.openai_agents import CallboardRunner, may_wait
from callboard.pydantic_ai import CallboardDurability

agents.set_tracing_disabled(disabled=True)
agents.set_trace_processors([])


def with_context(function, annotation, attribute):
    """Return a tool that passes the run's context as the first argument."""

    def plain(ctx, *args, **kwargs):
        return function(getattr(ctx, attribute), *args, **kwargs)

    async def awaited(ctx, *args, **kwargs):
        return await plain(ctx, *args, **kwargs)

    tool = wraps(function)(awaited if inspect.iscoroutinefunction(function) else plain)
    tool.__annotations__ = {**function.__annotations__, next(iter(inspect.signature(function).parameters)): annotation}
    return tool


class Pydantic:
    http_error, cut_error = pydantic_ai.ModelHTTPError, pydantic_ai.UnexpectedModelBehavior
    wait_remedy = "durable=False"

    def __init__(self, provider):
        self.provider = provider

    def model(self, *turns):
        kind = OpenAIChatModel if self.provider.api == "chat" else OpenAIResponsesModel
        return kind(self.provider.script(*turns), provider=OpenAIProvider(openai_client=self.provider.client))

    def tool(self, function, *, approval=False, waits=False):
        return pydantic_ai.Tool(
            with_context(function, pydantic_ai.RunContext, "deps"),
            takes_ctx=True,
            requires_approval=approval,
            **{"durable": False} if waits else {},
        )

    def delegate(self, name, model):
        async def ask(ctx: pydantic_ai.RunContext, input: str) -> str:  # noqa: A002 - as in the other library
            return (await self.agent(model).run(input, usage=ctx.usage)).output

        return pydantic_ai.Tool(ask, name=name)

    def agent(self, model, model_step=None, capabilities=(), **options):
        ours = (
            CallboardDurability(model_step=model_step)
            if job_here()
            else HandleDeferredToolCalls(lambda _ctx, requests: requests.build_results(approve_all=True))
        )
        return pydantic_ai.Agent(model, name="support", capabilities=[ours, *capabilities], **options)

    async def run(self, model, context=None, **options):
        result = await self.agent(model, **options).run("go", deps=context)
        return result.output, result.usage, context


class OpenAI:
    http_error, cut_error = openai.APIStatusError, agents.ModelBehaviorError
    wait_remedy = "may_wait"

    def __init__(self, provider):
        self.provider = provider

    def model(self, *turns):
        kind = agents.OpenAIChatCompletionsModel if self.provider.api == "chat" else agents.OpenAIResponsesModel
        return kind(self.provider.script(*turns), self.provider.client)

    def tool(self, function, *, approval=False, waits=False):
        tool = agents.function_tool(
            with_context(function, agents.RunContextWrapper, "context"), needs_approval=approval
        )
        return may_wait(tool) if waits else tool

    def delegate(self, name, model):
        return agents.Agent(name, model=model).as_tool(name, "")

    async def run(self, model, context=None, model_step=None, **options):
        agent = agents.Agent(
            "support", model=model, model_settings=agents.ModelSettings(preserve_raw_usage=True), **options
        )
        if job_here():
            result = await CallboardRunner.run(agent, "go", context=context, model_step=model_step)
        else:
            result = await agents.Runner.run(agent, "go", context=context)
        while result.interruptions:
            state = result.to_state()
            for item in result.interruptions:
                state.approve(item)
            result = await agents.Runner.run(agent, state, context=context)
        usage = serialize_usage(result.context_wrapper.usage), result.raw_responses[-1].raw_usage
        return result.final_output, usage, context
