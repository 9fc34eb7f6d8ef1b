"""One run of an AI agent within a job: its step names, its text in the stream, and its approvals.

`callboard.pydantic_ai` and `callboard.openai_agents` share this. `docs/internals/integrations.md` has the reasons.
"""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import json
import time
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn, Protocol

from callboard.backends.durable.job_steps import steps_of_run
from callboard.backends.durable.job_waits import wait_remedy
from callboard.backends.durable.run_state import current_step
from callboard.backends.durable.tool_context import tracker_of
from callboard.core.checks import from_now
from callboard.core.durable.approvals import Prompt
from callboard.core.durable.step_arguments import checksums, is_record, pack_checksums, record_fields
from callboard.core.errors import PayloadTooLarge, Unserialisable
from callboard.core.execution.error_groups import parts_of
from callboard.core.execution.retry_advice import attach_advice
from callboard.core.job import current_job
from callboard.core.monitoring.previews import preview_arguments
from callboard.core.text.printable import printable, storable
from callboard.decorators.steps import step

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
    from datetime import timedelta

    from callboard.core.durable.step_policy import StepOptions
    from callboard.core.execution.runs import WarningCode

_TOKENS_MAX: Final = 1 << 53
_LABEL_MAX: Final = 170
_TEXT_MAX: Final = 8_000
"""Characters that fit into a piece in any script."""

active_run: Final[ContextVar[AgentRun | None]] = ContextVar("callboard_agent_run", default=None)


class ToolCall(NamedTuple):
    """A call that needs approval. `arguments` is JSON, as the model wrote it."""

    tool: str
    call_id: str
    arguments: str


class Verdict(NamedTuple):
    """The answer to a call. `message` tells the model the reason for a denial, if one was given."""

    approved: bool
    message: str | None


class ToolUsage(Protocol):
    """The tokens that one call of a tool uses through other agents."""

    def dump(self) -> object:
        """Return them as JSON, or None if there are none."""

    def restore(self, stored: Any) -> None:
        """Add those of an earlier run to the agent's usage."""


@dataclass(frozen=True, slots=True)
class AgentOptions:
    """The options that both adapters take."""

    approval_timeout: float | timedelta | None = None
    model_step: StepOptions | None = None
    stream: bool = True

    def __post_init__(self) -> None:
        if self.approval_timeout is not None:
            from_now(self.approval_timeout, "approval_timeout")
        if self.model_step is not None:
            step(**self.model_step)  # a wrong option is raised where it is written


class AgentRun:
    """One run of an agent in the current job.

    Attributes:
        name: The prefix of its steps' names, such as `support.1`.
        streams: Whether its text is emitted. That of an agent within another's run is not the answer.
    """

    def __init__(self, options: AgentOptions) -> None:
        """Belong to the current job, and to the current step if there is one."""
        self.streams = options.stream and active_run.get() is None
        self._options = options
        self._job = current_job()
        self._steps = steps_of_run(self._job)
        self._outer = current_step.get()
        self._model_step = ""
        self._agent = "agent"
        self._delegating: set[str] = set()  # the tools whose agents have steps of their own, which count their tokens
        self._response_steps: list[str] = []
        self.name = "agent" if self._outer is None else self._outer.name

    @asynccontextmanager
    async def entered(self, agent: str, prompt: str, name: str | None, deps: object) -> AsyncGenerator[AgentRun]:
        """Take the given name, or that of the stored run with this prompt and context, and be the active run."""
        if not self._steps.history.is_read:
            await self._steps.with_retries_async(self._steps.history.read)
        self._agent = name or agent
        label = _short(("" if self._outer is None else f"{self._outer.name} ") + (name or agent))
        with self._steps.changed:  # threads may begin runs side by side
            self.name = label if name else self._numbered(label, digest_of(prompt).encode(), _checksums_of(deps))
            self._steps.claim(self.name)
        if self._outer is not None and (parent := active_run.get()) is not None:
            parent._delegating.update(call.name for call in (self._outer, *self._outer.outer_calls))  # noqa: SLF001 - same class
        mark = active_run.set(self)
        try:
            yield self
        finally:
            active_run.reset(mark)

    def _numbered(self, label: str, digest: bytes, deps: bytes) -> str:
        history, skipped, alike = self._steps.history, "", ""
        free = (name for number in itertools.count(1) if (name := f"{label}.{number}") not in self._steps.names)
        while (stored := history.prompts.get(name := next(free))) is not None:
            if stored != digest:
                skipped = skipped or name
            elif history.deps.get(name) in (deps, None):  # a stored run may lack them
                return name
            else:
                alike = alike or name
        if alike:  # a context may well have a new token or time, and a new run would repeat the tools
            self.add_warning(
                "arguments_changed",
                alike,
                f"the agent run {alike!r} had the same prompt and other deps or context when this job last ran, and "
                "keeps its stored answers: if it is for someone else, give each run a `run_name`",
            )
            return alike
        if skipped and self._outer is None:  # a step's next attempt may well ask something else
            self.refuse(
                f"the agent run {skipped!r} had another prompt when this job last ran, so its stored answers "
                "may not fit: take what changes in the prompt from a step, or give the run a `run_name` "
                f"({skipped!r} goes on with those answers)"
            )
        history.prompts.put(name, digest)
        history.deps.put(name, deps)
        return name

    @property
    def is_current(self) -> bool:
        """True if the caller belongs to this run, and is not within one of its steps."""
        return active_run.get() is self and current_step.get() is self._outer

    def refuse(self, why: str) -> NoReturn:
        """Fail the job permanently, even if the agent's library catches the error."""
        self._steps.refuse(why)

    def add_warning(self, code: WarningCode, name: str, message: str) -> None:
        """Give the job a warning, which fails no strict job."""
        self._steps.add_warning(code, name, message)

    def _free_name(self, label: str) -> str:
        """Return the label with its next number. A failed step frees its name, so a retry gets the same one."""
        label = _short(f"{self.name} {label}")
        return next(name for number in itertools.count(1) if (name := f"{label} {number}") not in self._steps.names)

    async def step(self, label: str, body: Callable[[], Awaitable[object]]) -> Any:
        """Run `body` as a step, and return its JSON value. Calls that may overlap need different labels."""
        return await self._step(self._free_name(label), body)

    async def _step(self, name: str, body: Callable[[], Awaitable[object]], policy: StepOptions | None = None) -> Any:
        async def call() -> str:  # as text, since JSON has no limit on integers or nesting
            _add_details(kind="agent", label=name.removeprefix(f"{self.name} ").removesuffix(" 1"), arguments=None)
            return json.dumps(await body(), separators=(",", ":"))

        return json.loads(await self._job.astep(name, call if policy is None else step(call, **policy)))

    async def model_step(self, label: str, body: Callable[[], Awaitable[object]], *, continues: bool = False) -> Any:
        """Do as `step` for a model's call. With `continues`, it adds to the response before it."""

        async def call() -> object:
            _add_details(kind="model", label=_short(f"{self._agent}, call {name.rpartition(' ')[2]}"))
            try:
                return await body()
            except Exception as error:
                for part in parts_of(error):
                    attach_advice(part, time.time())
                raise

        if not continues:
            self._response_steps.clear()
        name = self._model_step = self._free_name(label)
        response = await self._step(name, call, self._options.model_step)
        self._response_steps.append(name)
        return response

    async def tool_step(
        self, label: str, body: Callable[[], Awaitable[object]], context: object, usage: ToolUsage, remedy: str
    ) -> Any:
        """Do as `step` for a tool's call. A replay also restores its usage, and its changes to the context."""
        name, has_run = self._free_name(label), False
        tracker = tracker_of(self._job, context, self._steps.context_trackers)

        async def call() -> object:
            nonlocal has_run
            has_run = True
            mark = wait_remedy.set(f"{remedy}, and put its other side effects into steps")
            try:
                return await body()
            finally:
                wait_remedy.reset(mark)
                self._store_effects(name, tracker.changes(), used := usage.dump())
                if name not in self._delegating:
                    record_usage(used)

        def replay() -> None:
            if not has_run and (stored := self._steps.history.effects.get(name)):
                changes, used = json.loads(stored)
                if used is not None:
                    usage.restore(used)
                if lost := ["too much data"] if changes is None else tracker.restore(changes):
                    self._steps.report_divergence(
                        "context_not_restored",
                        name,
                        (
                            f"the step {name!r} changed the agent's context (deps), and this replay can't restore "
                            f"{', '.join(lost[:3])}: build the context within the job, from its arguments and steps, "
                            "and let tools put only small data into it"
                        ),
                    )

        with tracker.tool_call():
            try:
                result = await self._step(name, call)
            except Exception:
                replay()
                raise
            replay()
            return result

    def _store_effects(self, name: str, changes: object, usage: object) -> None:
        """Add an entry beside the step's result, whose stored form is fixed. It is written no later than that."""
        try:
            self._steps.history.effects.put(name, json.dumps([changes, usage]).encode() if changes or usage else b"")
        except PayloadTooLarge:  # a replay reports it
            self._steps.history.effects.put(name, json.dumps([None, usage]).encode())

    async def sleep(self, seconds: float) -> None:
        """Sleep without holding a slot, where the job can."""
        if seconds < 1 or self._outer is not None or self._job.at_most_once:
            await asyncio.sleep(seconds)
        else:
            await self._job.asleep(self._free_name("sleep"), seconds)

    async def emit_text(self, text: str) -> None:
        """Add the model's text to the job's stream."""
        if self.streams:
            for start in range(0, len(text), _TEXT_MAX):
                await self._job.aemit({"text": storable(text[start : start + _TEXT_MAX])})

    @property
    def is_in_model_step(self) -> bool:
        """True if the caller is within this run's call of its model."""
        return (running := current_step.get()) is not None and running.name == self._model_step

    def restart_text(self) -> None:
        """Roll back the text that the model's step has emitted so far."""
        if self._steps.stream is not None:
            self._steps.stream.step_failed(self._model_step, interrupted=False)

    def reject_response(self) -> None:
        """Roll back the text of the model's last response, which the agent has not accepted."""
        history, stream = self._steps.history, self._steps.stream
        for name in self._response_steps:
            if self.streams and stream is not None and not history.retracted.has(name):
                stream.retract(name)
                history.retracted.put(name, b"1")

    async def approvals(self, calls: Sequence[ToolCall]) -> list[Verdict]:
        """Ask about all calls at once, and return which are approved."""
        if self._outer is not None:
            self.refuse_nested_approval(calls[0].tool, self._outer.name)
        events = [await self._ask(call) for call in calls]
        return await asyncio.gather(*map(self._answer, events, calls, strict=False))

    def refuse_nested_approval(self, tool: str, outer: str) -> NoReturn:
        """Fail the job because a tool asks for approval within a step."""
        self.refuse(
            f"the tool {tool!r} needs approval within the step {outer!r}, and a step can't wait: require the "
            "approval for the outer tool, or run this agent outside steps and tools"
        )

    def was_asked(self, call: ToolCall) -> bool:
        """Return True if an earlier run of the job has asked about this call, and this one has not yet."""
        return self._steps.history.knows(self._question_name(call))

    def _question_name(self, call: ToolCall) -> str:
        return self._free_name(f"ask {call.tool} {digest_of(f'{call.call_id} {call.arguments}')}")

    async def _ask(self, call: ToolCall) -> str:
        # Any job of a workflow may take its events, and an approval must hold for these arguments only.
        name = self._question_name(call)
        job_id = self._steps.history.first_id.get() or self._job.job_id  # a fork keeps its approvals
        event = f"approve {printable(call.tool)[:64]} {digest_of(f'{job_id} {name}')}"

        async def ask() -> None:
            _add_details(kind="agent", label=_short(f"ask to approve {call.tool}"), arguments=None)
            question = {"approve": event, "tool": call.tool}
            for hook, more in ((None, {}), (_clipped, {"cut": True})):
                with suppress(ValueError, RecursionError, PayloadTooLarge, Unserialisable):  # show less
                    arguments = json.loads(call.arguments or "{}", object_hook=hook)
                    return await self._job.aemit({**question, "args": arguments, **more})
            return await self._job.aemit({**question, "args": None, "cut": True})

        await self._job.astep(name, ask)
        return event

    async def _answer(self, event: str, call: ToolCall) -> Verdict:
        question, details = _prompt_of(call)
        approved = (
            await self._job.areceive(event, self._options.approval_timeout, question=question, details=details) is True
        )
        await self._job.astep(f"{event} answered", self._job.aemit, {"answered": event, "approved": approved})
        reply = self._job.reply(event)
        reason = "" if approved or reply is None else reply.reason
        return Verdict(approved, f"The tool call was denied: {reason}" if reason else None)


def _checksums_of(deps: Any) -> bytes:
    """Return what tells the contexts of runs apart: their plain fields, without clients and connections."""
    fields: Any = record_fields(deps) if is_record(deps) else getattr(deps, "__dict__", None) or {"": deps}
    return b"+" + pack_checksums(checksums(fields))


def _prompt_of(call: ToolCall) -> Prompt:
    """Return the question about a call, which says so if its details are not the whole arguments."""
    tool = _short(call.tool) or "a tool"
    shortened = f"{tool} (its arguments are shortened here)"
    for hook, question in ((None, tool), (_clipped, shortened)):
        with suppress(ValueError, TypeError, RecursionError, PayloadTooLarge, Unserialisable):  # show less
            prompt = Prompt(question, {**json.loads(call.arguments or "{}", object_hook=hook)})
            prompt.pack()
            return prompt
    return Prompt(
        shortened if call.arguments[_TEXT_MAX:] else tool, {"arguments": storable(call.arguments[:_TEXT_MAX])}
    )


def record_tool(tool: str, arguments: Mapping[str, object] | str) -> None:
    """Add a tool's name and arguments, which may be JSON, to the record of the running step."""
    named: Any = arguments
    with suppress(TypeError, ValueError, RecursionError):  # a model may write anything
        named = json.loads(named)
    _add_details(
        kind="tool",
        label=_short(tool),
        arguments=preview_arguments(named if named.__class__ is dict else {"input": named}),
    )


def record_handled_error(error: Exception) -> None:
    """Add an error that the library keeps from the job to the record of the running step."""
    if (call := current_step.get()) is not None:
        call.handled_error = error


def record_model(name: object) -> None:
    """Add the model's name, if it has one, to the record of the running step."""
    if isinstance(name, str) and name:
        _add_details(model=_short(name))


def record_usage(usage: Any) -> None:
    """Add the tokens of a usage, as JSON of either library, to the record of the running step."""
    _add_details(
        **{
            name: count
            for name in ("input_tokens", "output_tokens")
            if usage and type(count := usage.get(name)) is int and 0 <= count <= _TOKENS_MAX
        }
    )


def _add_details(**details: Any) -> None:
    if (call := current_step.get()) is not None:
        call.details = call.details._replace(**details)


def has_equal_stream(model: object, plain: str, streamed: str) -> bool:
    """Return False if a model overrides its plain method alone, so that streaming would skip that code."""
    owners = (getattr(owner, "__dict__", ()) for owner in (model, *type(model).__mro__))
    return next((streamed in names for names in owners if plain in names or streamed in names), False)


def _clipped(fields: dict[str, object]) -> dict[str, object]:
    return {name: value[:_TEXT_MAX] if isinstance(value, str) else value for name, value in fields.items()}


def digest_of(text: str) -> str:
    """Return a short hash, for names."""
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:12]


def _short(label: str) -> str:
    label = printable(label)
    return label if len(label) <= _LABEL_MAX else f"{label[:_LABEL_MAX]} {digest_of(label)}"
