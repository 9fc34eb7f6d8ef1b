"""Redaction of jobs: payloads are hidden from lower roles, and secrets are masked for everyone."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.core.body import carried, encode_body
from callboard.core.celery_broker.messages import summary
from callboard.core.celery_broker.names import ADMIN_JOB
from callboard.core.codec import FRAME_MAX_BYTES, decode, encode
from callboard.core.definitions.options import JobOptions
from callboard.core.error_record import encode_error
from callboard.core.errors import CodecError, QueueError, Unserialisable
from callboard.core.monitoring.causes import place_of
from callboard.core.monitoring.previews import MASK, MASKED, is_secret
from callboard.core.records import ErrorRecord
from callboard.core.registry import registry
from callboard.reads.jobs import view_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.client import Client
    from callboard.core.records import JobRecord

__all__ = ["HIDDEN", "MASK", "MASKED", "Masks", "NodeNames", "local_names", "redacted"]

HIDDEN: Final = "hidden"
"""The placeholder for hidden arguments."""
_KEEP_NAMES_S: Final = 60.0
_TASKS_MAX: Final = 1_000


def local_names(task: str) -> Sequence[str]:
    """Return the names of a task's positional parameters; none if this process does not have its code."""
    definition = registry.find(task)
    return () if definition is None else definition.positional


class NodeNames:
    """A cache of the tasks' positional parameters, for a process that may not have their code."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[float, Sequence[str]]] = {}

    def get(self, client: Client, task: str) -> Sequence[str]:
        """Return the names as this process or a live node has them, else none."""
        if registry.find(task) is not None:
            return local_names(task)
        until_s, names = self._known.get(task, (0.0, ()))
        if until_s <= time.monotonic() and (task in self._known or len(self._known) < _TASKS_MAX):
            with suppress(QueueError):  # no node defines it now: keep the last answer
                names = client.job_spec(task).positional
            self._known[task] = time.monotonic() + _KEEP_NAMES_S, names
        return names


class Masks(NamedTuple):
    """Redaction of arguments and headers by their names. A task's positional argument of unknown name is masked.

    Attributes:
        patterns: The names to mask.
        names_of: returns the names of a task's positional parameters.
    """

    patterns: tuple[str, ...]
    names_of: Callable[[str], Sequence[str]] = local_names

    def masked(self, record: JobRecord) -> JobRecord:
        """Return the job with MASK in place of its secret arguments and headers."""
        try:
            body: Any = decode(record.body, array_max=FRAME_MAX_BYTES)
        except CodecError:  # pages say that it can't be read
            return record
        if not isinstance(body, dict):
            return record
        parts = cast("dict[str, Any]", body)
        positional = self._mask_task(record.name, parts, parts.get("a"))
        if not (self.mask_in([parts.get("a"), parts.get("h")]) or positional):
            return record
        # `i` has the arguments once more, and `z` counts their datetimes
        kept = {key: value for key, value in parts.items() if key not in {"i", "z"}}
        try:
            return record._replace(body=encode(kept, max_bytes=4 * FRAME_MAX_BYTES))
        except Unserialisable:  # nested too deeply to be shown anyway
            return record._replace(body=encode({"a": {}}))

    def mask_arguments(self, record: JobRecord, arguments: dict[str, Any]) -> set[str]:
        """Mask the arguments that were read from a job's body, in place; return the names of those that changed."""
        parts: Any = decode(record.body, array_max=FRAME_MAX_BYTES)
        changed = set[str]()
        if self._mask_task(record.name, parts, arguments):
            changed = arguments.keys() & {"celery", "preview"}
            if isinstance(args := arguments.get("args"), list) and MASK in args:
                changed.add("args")
        for name, value in arguments.items():
            if self.mask_in(one := {name: value}):
                arguments[name] = one[name]
                changed.add(name)
        return changed

    def mask_call(self, task: str, call: dict[str, Any]) -> bool:
        """Mask a dict with the `args` and `kwargs` of a task, in place; return whether it had a secret."""
        return self._mask_args(task, call.get("args")) | self.mask_in(call)

    def mask_in(self, value: object) -> bool:
        """Mask by the keys of dicts at any depth, in place; return whether there was a secret."""
        found, left = False, [value]
        while left:
            one = left.pop()
            if isinstance(one, list):
                left += cast("list[object]", one)
            elif isinstance(one, dict):
                named = cast("dict[object, object]", one)
                secret = [name for name in named if is_secret(name, self.patterns)]
                found |= ("task" in named and self._mask_signature(named)) or bool(secret)
                named.update(dict.fromkeys(secret, MASK))
                left += named.values()
        return found

    def _mask_task(self, job: str, parts: dict[str, Any], arguments: Any) -> bool:
        """Mask `args` if the job is a task of Celery or Django, or the job of a cron entry that pushes one."""
        match arguments, parts:
            case {"args": args, "task": str(task)}, _ if job == ADMIN_JOB:
                return self._mask_args(task, args)
            case {"celery": {"headers": {"task": _}, "properties": _}}, _:
                return self._mask_message(job, arguments, parts.get("p"))
            case {"args": args, "kwargs": _, "more": dict(more)}, _:  # in a chain, the last result comes first
                return self._mask_args(job, args, parts.get("p"), int(more.get("takes") is not None))
            case {"args": args}, {"h": {"task-backend": _}}:
                return self._mask_args(job, args, parts.get("p"))
            case _:
                return False

    def _mask_message(self, job: str, arguments: dict[str, Any], names: Any) -> bool:
        """Mask a task of the package celery. Of its message, only what can't repeat the arguments stays."""
        if shown := summary(arguments.pop("celery")):
            arguments["celery"] = shown
        call = arguments.get("preview") or arguments
        if isinstance(call, dict):
            self._mask_args(job, call.get("args"), names)
        return True

    def _mask_signature(self, value: Any) -> bool:
        """Mask a Celery signature (a link, the body of a chord), or the items of a map, starmap or chunks."""
        match value:
            case {"task": str(task), "args": args, "immutable": immutable}:
                # A mutable one is yet to get a result in front, or an errback's request, error and traceback.
                return sum(self._mask_args(task, args, None, skip) for skip in self._shifts(task, args, immutable)) > 0
            case {"task": {"task": str(task), "immutable": _}, "it": list(items)}:
                if self._mask_args(task, [None]):  # of a map, the whole item is the first argument
                    items[:] = [MASK] * len(items)
                    return True
                return sum(self._mask_args(task, item) for item in items) > 0
            case _:
                return False

    def _shifts(self, task: str, args: Any, immutable: object) -> range:
        """Return how many arguments may yet be put in front of a signature's."""
        if immutable or not args or not isinstance(args, list):
            return range(1)
        names = self.names_of(task)
        return range(max(1, len(names) if names and names[-1].startswith("*") else len(names) - len(args) + 1))

    def _mask_args(self, task: str, args: Any, stored: Any = None, skip: int = 0) -> bool:
        """Mask positional arguments that follow `skip` others, by the names that the push stored or else the task's."""
        if not args or not isinstance(args, list):
            return False
        names = [one for one in stored if isinstance(one, str)] if isinstance(stored, list) else self.names_of(task)
        secret = [is_secret(name.removeprefix("*"), self.patterns) for name in names]
        beyond = secret[-1] if names and names[-1].startswith("*") else True
        positions = [at for at in range(len(args)) if (secret[at + skip] if at + skip < len(secret) else beyond)]
        for at in positions:
            args[at] = MASK
        return bool(positions)


def redacted(record: JobRecord) -> JobRecord:
    """Return the job without application data, which includes error messages and the unique key.

    Tags remain, as do the error's kind and code location.
    """
    view = view_of(record)
    body = encode_body(record.name, {}, carried(JobOptions(tags=view.tags)) if view.tags else {})
    error = None
    if record.error is not None:
        error = encode_error(ErrorRecord(view.error_kind, place_of(view.traceback)))
    progress = None if record.progress is None else record.progress._replace(message="")
    return record._replace(body=body, error=error, progress=progress, unique=None, result=None)
