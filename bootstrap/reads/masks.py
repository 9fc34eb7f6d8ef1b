"""The mask over all that people see of a job, in commands, on the dashboard and in Django's admin."""

from __future__ import annotations

import json
import time
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.core.celery_broker.messages import summary
from callboard.core.celery_broker.names import ADMIN_JOB
from callboard.core.codec import FRAME_MAX_BYTES, decode, encode
from callboard.core.error_record import encode_error, error_record, read_error
from callboard.core.errors import CodecError, QueueError, ResultLost, Unserialisable
from callboard.core.execution.result import decode_result, encode_typed, lost_result
from callboard.core.monitoring.previews import MASK, is_secret, preview, without_passwords
from callboard.core.registry import registry
from callboard.core.text.printable import json_text
from callboard.reads.jobs import shown_value

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.monitoring.family import ChildView
    from callboard.core.monitoring.step_views import StepView
    from callboard.core.records import JobRecord, NewJob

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

    def get(self, ask_nodes: Callable[[str], JobSpec], task: str) -> Sequence[str]:
        """Return the names as this process or a live node has them, else none."""
        if registry.find(task) is not None:
            return local_names(task)
        until_s, names = self._known.get(task, (0.0, ()))
        if until_s <= time.monotonic() and (task in self._known or len(self._known) < _TASKS_MAX):
            with suppress(QueueError):  # no node defines it now: keep the last answer
                names = ask_nodes(task).positional
            self._known[task] = time.monotonic() + _KEEP_NAMES_S, names
        return names


class Masks(NamedTuple):
    """Masks secrets by their names, also within addresses and JSON.

    A Celery or Django task's positional argument of unknown name is masked.

    Attributes:
        patterns: The names to mask. Without any, all is shown as it is.
        names_of: Returns the names of a task's positional parameters.
    """

    patterns: tuple[str, ...]
    names_of: Callable[[str], Sequence[str]] = local_names

    def masked(self, record: JobRecord) -> JobRecord:
        """Return the job with MASK in place of the secrets in its arguments, headers, progress, result and errors."""
        if not self.patterns:
            return record
        return record._replace(
            body=self._body(record),
            progress=record.progress and record.progress._replace(message=self.text(record.progress.message)),
            result=record.result and self._result(record.result),
            error=self._error(record.error),
            history=tuple(run._replace(error=self._error(run.error)) for run in record.history),
        )

    def child(self, child: ChildView) -> ChildView:
        """Return a job's child with its progress message masked."""
        return replace(child, progress=child.progress and (child.progress[0], self.text(child.progress[1])))

    def value(self, value: Any, name: str = "") -> Any:
        """Return plain data for display, such as an event's or a state. It is masked in place, and by its own name."""
        named = {name: value}
        self.mask_in(named)
        return shown_value(named[name])

    def text(self, text: str) -> str:
        """Mask free text, such as an error or a printed line."""
        return without_passwords(text, self.patterns)

    def step_result(self, job: str, step: StepView, limit: int) -> Any:
        """Return about `limit` characters of what a step of a job of this name returned."""
        if step.name.startswith("celery:") and step.kind == "step" and step.large_result_bytes is None:
            with suppress(CodecError, ResultLost):  # the preview says why
                call: Any = step.result()  # a retry or a replacement, with a task's positional arguments
                self.mask_call(job, call if call.__class__ is dict else {"": call})
                return preview(call, limit, self.patterns)
        return step.preview(limit, self.patterns)

    def mask_arguments(self, record: JobRecord | NewJob, arguments: dict[str, Any]) -> set[str]:
        """Mask the arguments that were read from a job's body, in place; return the names of those that changed."""
        parts: Any = decode(record.body, array_max=FRAME_MAX_BYTES)
        changed = set[str]()
        if self.patterns and self._mask_task(record.name, parts, arguments):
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
        """Mask within dicts and lists at any depth, in place; return whether there was a secret."""
        found, left = False, [value] if self.patterns else []
        while left:  # no recursion: stored data may be nested more deeply than Python allows
            one: Any = left.pop()
            if one.__class__ is dict:
                secret = [name for name in one if is_secret(name, self.patterns)]
                found |= ("task" in one and self._mask_signature(one)) or bool(secret)
                one.update(dict.fromkeys(secret, MASK))
            elif one.__class__ is not list:
                continue
            for key, part in one.items() if one.__class__ is dict else enumerate(one):
                if not isinstance(part, str | bytes):
                    left.append(part)
                elif (shown := self._string(part)) != part:
                    one[key], found = shown, True
        return found

    def _string(self, text: str | bytes) -> str | bytes:
        """Mask a value that is text, which may be JSON or have an address."""
        if isinstance(text, bytes):  # such as a webhook's body
            return cast("str", self._string(text.decode(errors="surrogateescape"))).encode(errors="surrogateescape")
        if text.lstrip().startswith(("{", "[")):
            with suppress(ValueError, RecursionError):
                parsed = json.loads(text)
                return json_text(parsed) if self.mask_in(parsed) else text
        return self.text(text)

    def _body(self, record: JobRecord) -> bytes:
        try:
            body: Any = decode(record.body, array_max=FRAME_MAX_BYTES)
        except CodecError:  # pages say that it can't be read
            return record.body
        if not isinstance(body, dict):
            return record.body
        parts = cast("dict[str, Any]", body)
        positional = self._mask_task(record.name, parts, parts.get("a"))
        if not (self.mask_in([parts.get("a"), parts.get("h")]) or positional):
            return record.body
        # `i` has the arguments once more, and `z` counts their datetimes
        kept = {key: value for key, value in parts.items() if key not in {"i", "z"}}
        try:
            return encode(kept, max_bytes=4 * FRAME_MAX_BYTES)
        except Unserialisable:  # nested too deeply to be shown anyway
            return encode({"a": {}})

    def _result(self, data: bytes) -> bytes:
        try:
            result = [decode_result(data)]
        except CodecError, ResultLost:  # large, lost or unreadable: no value is shown
            return data
        if not self.mask_in(result):
            return data
        try:
            return encode_typed(result[0], "", "the result")
        except Unserialisable as error:  # nested too deeply to be shown anyway
            return lost_result(error)

    def _error(self, data: bytes | None) -> bytes | None:
        error = read_error(data)
        message, traceback = self.text(error.message), self.text(error.traceback)
        if (message, traceback) == (error.message, error.traceback):
            return data
        return encode_error(error_record(error.kind, message, traceback))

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
        if not self.patterns or not args or not isinstance(args, list):
            return False
        names = [one for one in stored if isinstance(one, str)] if isinstance(stored, list) else self.names_of(task)
        secret = [is_secret(name.removeprefix("*"), self.patterns) for name in names]
        beyond = secret[-1] if names and names[-1].startswith("*") else True
        positions = [at for at in range(len(args)) if (secret[at + skip] if at + skip < len(secret) else beyond)]
        for at in positions:
            args[at] = MASK
        return bool(positions)
