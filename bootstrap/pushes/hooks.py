"""A push within the program's `around_push` hooks."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING, Any

from callboard.core.definitions.definition import JobDefinition
from callboard.core.definitions.hooks import Push, hooks
from callboard.core.definitions.options import JobOptions, headers_of
from callboard.core.storage.push_errors import after_push

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.definitions.job_spec import JobSpec


def within_hooks(
    definitions: Callable[[], Sequence[JobDefinition | JobSpec]],
    queue: str,
    options: Mapping[str, Any],
    write: Callable[[Mapping[str, Any]], Sequence[str]],
) -> Sequence[str]:
    """Run a push inside the `around_push` hooks, and return the job ids.

    Args:
        definitions: Returns each job's definition. Called only if there is a hook.
        queue: The queue, unless the definitions or options name one.
        options: The push's options.
        write: Writes the jobs with the given options, to which hooks may have added headers.
    """
    if not hooks.around_push:
        return write(options)
    jobs = definitions()
    own = [job.own_options for job in jobs if isinstance(job, JobDefinition)] or [JobOptions()]
    shared_headers = own[0].headers if all(one.headers == own[0].headers for one in own) else None
    named = options.get("queue") or own[0].queue or next((job.options.queue for job in jobs), None) or queue
    given = options.get("headers")
    push = Push(
        tuple(dict.fromkeys(job.name for job in jobs)),
        str(named),
        len(jobs),
        (shared_headers or {}) | ({} if given is None else headers_of(given) or {}),
    )
    written: list[str] = []
    with after_push(written), ExitStack() as stack:  # a hook may use the store as it exits
        for hook in hooks.around_push:
            stack.enter_context(hook(push))
        push.ids = tuple(write({**options, "headers": push.headers} if push.headers else options))
        written += push.ids
    return push.ids
