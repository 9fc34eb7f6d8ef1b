"""`@callboard.on_approval`: a function that runs as a job of its own for each new approval."""

from __future__ import annotations

import inspect
from contextlib import suppress
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Unpack, overload

from callboard.backends.durable.step_history import store_of_jobs
from callboard.core.definitions.calls import called_by
from callboard.core.definitions.hooks import hooks
from callboard.core.durable.approvals import HOOK_PREFIX
from callboard.core.errors import Conflict, InvalidArgument
from callboard.core.registry import origin_of, registry
from callboard.core.storage.store_clock import instant

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.core.context import JobContext
    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.definitions.options import JobSettings
    from callboard.core.durable.approvals import Asked
    from callboard.reads.approvals import Approval


@overload
def on_approval[Hook: "Callable[[Approval], object]"](function: Hook, /) -> Hook: ...


@overload
def on_approval[Hook: Callable[[Approval], object]](**settings: Unpack[JobSettings]) -> Callable[[Hook], Hook]: ...


def on_approval[Hook: "Callable[[Approval], object]"](
    function: Hook | None = None, /, **settings: Unpack[JobSettings]
) -> Hook | Callable[[Hook], Hook]:
    """Register a function that notifies people of each new approval. Use it as `@on_approval` or `@on_approval(...)`.

    It runs as a job named `on_approval.NAME`, which is pushed once for each wait, however often the waiting job is
    replayed. Like any job it is retried, and may run twice after a crash. It is skipped once the approval is closed.

    Args:
        function: A function that takes the `Approval`, sync or async.
        **settings: Options of that job, as for `callboard.job`. Queue, tenant and tags default to the waiting job's.

    Returns:
        The function, unchanged, or a decorator that returns it.

    Raises:
        InvalidArgument: `function` is not callable or is a generator, or an option is invalid.

    Example:
        Decorate `def notify(approval)`, and mail `approval.summary` and `approval.link(by=address)` there.
    """

    def decorate(target: Hook) -> Hook:
        definition = _as_job(target, settings)
        hooks.approval[definition.name] = partial(_push, definition)
        return target

    return decorate if function is None else decorate(function)


def _as_job(function: Any, settings: Mapping[str, Any]) -> JobDefinition:
    if not callable(function) or inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise InvalidArgument("@on_approval takes a function without a yield, and options by name only")
    call: Callable[[Approval], Any] = function

    def notify(job_id: str, event: str, asked_ms: int) -> None:
        for approval in _still_open(job_id, event, asked_ms):
            call(approval)

    async def notify_async(job_id: str, event: str, asked_ms: int) -> None:
        from asyncio import to_thread  # noqa: PLC0415 - async hooks only

        for approval in await to_thread(_still_open, job_id, event, asked_ms):
            await call(approval)

    job = notify_async if any(map(inspect.iscoroutinefunction, called_by(function))) else notify
    job.__module__, job.__qualname__ = origin_of(function)  # so that two hooks of one name are refused
    return registry.add_function(job, HOOK_PREFIX + job.__qualname__.rpartition(".")[2].strip("<>"), None, settings)


def _still_open(job_id: str, event: str, asked_ms: int) -> list[Approval]:
    from callboard.reads.approvals import approvals_of  # noqa: PLC0415 - keeps the app's import fast

    return [
        one for one in approvals_of(store_of_jobs(), job_id) if (one.name, one.asked_at) == (event, instant(asked_ms))
    ]


def _push(definition: JobDefinition, asker: JobContext, asked: Asked) -> None:
    """Push the hook's job, under an id that a run after a crash gives it again."""
    from callboard.queue import Queue  # noqa: PLC0415 - as above

    arguments = asked.job_id, asked.name, asked.since_ms
    digest = sha256(ascii((definition.name, *arguments)).encode()).hexdigest()[:32]
    inherited: dict[str, Any] = {
        name: value
        for name in ("tenant", "tags")
        if (value := getattr(asker, name)) and not getattr(definition.options, name)
    }
    queue = Queue(store_of_jobs(), "", asker.queue)
    with suppress(Conflict):  # an earlier run has pushed it, and it was cancelled
        queue.push(definition.bind(arguments, {}), id=f"approval.{digest}", **inherited)
