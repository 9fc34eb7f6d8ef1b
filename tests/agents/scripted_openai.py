"""Agents of the OpenAI Agents SDK whose model follows a script, as in scripted_pydantic.py."""

import agents
from agents.testing import ScriptedModel, assistant_message, function_call

from callboard.openai_agents import CallboardRunner

agents.set_tracing_disabled(disabled=True)
agents.set_trace_processors([])
DENIED = "Tool execution was not approved."


class Model(agents.Model):
    """Finds its turn by the input, as a real one does: a replay skips calls."""

    def __init__(self, did, *script):
        self.did, self.script, self.inputs = did, script, []

    def _turn(self, items):
        self.inputs.append(items)
        prompt = [item["content"] for item in items if item.get("role") == "user"][-1]
        results = sorted(str(item["output"]) for item in items if item.get("type") == "function_call_output")
        number = len({item["call_id"].partition(".")[0] for item in items if "call_id" in item})
        turn = self.script[number]
        output = (
            [assistant_message(turn.format(prompt=prompt, results=", ".join(results)))]
            if isinstance(turn, str)
            else [function_call(*call, call_id=f"c{number}.{n}") for n, call in enumerate(turn)]
        )
        usage = agents.Usage(requests=1, input_tokens=3, output_tokens=2, total_tokens=5)
        return f"model {prompt} {number + 1}", ScriptedModel([output], default_usage=usage)

    async def get_response(self, **request):
        name, inner = self._turn(request["input"])
        self.did(name)
        return await inner.get_response(**request)

    async def stream_response(self, **request):
        name, inner = self._turn(request["input"])
        async for event in inner.stream_response(**request):
            if event.type == "response.completed":
                self.did(name)
            yield event


class Scripted:
    """`guarded` are the tools that need approval. A tool's error is raised, as in Pydantic AI."""

    def __init__(self, did, *script, tools=(), guarded=(), **options):
        self.options = options
        self.agent = agents.Agent(
            "support",
            model=Model(did, *script),
            tools=[
                agents.function_tool(tool, needs_approval=tool in guarded, failure_error_function=None)
                for tool in (*tools, *guarded)
            ],
        )

    async def run(self, prompt="go", deps=None, **named):
        return (await CallboardRunner.run(self.agent, prompt, context=deps, **self.options, **named)).final_output

    def run_sync(self, prompt="go"):
        return CallboardRunner.run_sync(self.agent, prompt, **self.options).final_output
