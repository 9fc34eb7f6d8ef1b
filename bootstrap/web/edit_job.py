"""Rerunning a finished job with edited arguments, as a new job. The original is marked as for a fork."""

from __future__ import annotations

import hashlib
import json
import logging
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.body import read_body
from callboard.core.codec import is_deep
from callboard.core.definitions.argument_keys import filled
from callboard.core.definitions.options import CARRIED, HEADERS_MAX, STORED, JobOptions, patterns_in
from callboard.core.definitions.typed_values import without_unset
from callboard.core.durable.restarts import digest_of, lineage_of, mark_as_fork
from callboard.core.errors import CodecError, Conflict, InvalidArgument, QueueError, UnknownJob
from callboard.core.lifecycle import FINISHED
from callboard.core.monitoring.changes import Changed, record
from callboard.core.registry import registry
from callboard.core.storage.ids import is_member
from callboard.core.storage.key_spec import Serial, as_stored, limit_option
from callboard.core.text.printable import json_text, truncated
from callboard.reads.workflows import is_flow
from callboard.web.access import Role
from callboard.web.commands import SHOWN, Ask, Command, bring, field
from callboard.web.job_commands import job_in, job_version
from callboard.web.job_texts import CALL_MAX, value_text

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.body import Body
    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.records import JobRecord
    from callboard.web.page_context import Links, PageContext

ORDER: Final = "run-edited"
ROLE: Final = Role.DELETE
"""The highest role, because arbitrary arguments can make a job do things that no program intended."""
TEXTS_MAX_BYTES: Final = 16 << 10
"""The total size of editable arguments. URL encoding can triple it, and forms have a size limit."""
FROM: Final = "edited-from"
"""The new job's header that holds the original's id."""
PREFIX: Final = "edited-"
"""The beginning of the new job's id."""
_FIELD: Final = "argument."
_TEXTS: Final = ("str", "str|None")
_LOG: Final = logging.getLogger("callboard.orders")


class Argument(NamedTuple):
    """An argument in the form.

    Attributes:
        field: The form field's name. Empty if the argument is read-only.
        kind: `text`, `JSON`, or the reason it can't be edited.
        is_default: The push left it out. So does the new one, if the field stays empty.
    """

    name: str
    text: str
    field: str
    kind: str
    is_default: bool = False


def refusal(context: PageContext, job: JobRecord) -> str:
    """Return the reason the user can't edit this job, or "" if they can."""
    if not (context.may(ROLE) and context.person.sees):
        return f"to edit a job needs the role {ROLE.name.lower()}"
    if is_member(job.id) or is_flow(job):
        return "a workflow and its jobs can't be edited: retry a step, or have it done once more by `callboard rerun`"
    if job.state not in FINISHED:
        return "a job is edited when it has ended, or it would run twice: cancel it first"
    try:
        read_body(job.body)
    except CodecError:
        return "the job's arguments are encrypted or no longer stored"
    return ""


def arguments_of(context: PageContext, job: JobRecord) -> list[Argument]:
    """Return the form fields of an editable job."""
    room_bytes, found = TEXTS_MAX_BYTES, list[Argument]()
    body = _original_body(read_body(job.body))
    secret = context.masks.mask_arguments(job, body.arguments)
    for name, value in body.arguments.items():
        text, kind = ("", "masked") if name in secret else _editable_text(value, body.unset.get(name))
        size_bytes = len(f"{_FIELD}{name}{text}".encode()) + text.count("\n")  # browsers send CRLF
        if kind in {"text", "JSON"} and size_bytes > room_bytes:
            kind = "too long"
        if kind in {"text", "JSON"} and name.isprintable():
            room_bytes -= size_bytes
            found.append(Argument(name, text, _FIELD + name, kind))
        else:
            text = value_text(value, CALL_MAX + 1)
            found.append(Argument(name, truncated(text, CALL_MAX), "", kind))
    with suppress(UnknownJob):  # the push will say so
        spec = context.reads.get(("spec", job.name), lambda: _spec_of(context, job.name))
        found += [
            Argument(name, "", _FIELD + name, "text" if spec.types.get(name) in _TEXTS else "JSON", is_default=True)
            for name in spec.fields
            if name not in body.arguments
        ]
    return found


def _spec_of(context: PageContext, name: str) -> JobSpec:
    return context.client.job_spec(name) if registry.find(name) is None else registry.spec(name)


def _original_body(body: Body) -> Body:
    """Return the constructor's original arguments, so that a class that transforms them does not do so twice."""
    return body.first or body


def _editable_text(value: Any, unset: object) -> tuple[str, str]:
    """Return a value's editable text and kind, provided that it survives a round trip."""
    if isinstance(value, str) and value.replace("\n", "").isprintable():
        return value, "text"
    if not is_deep(value):
        value = without_unset(value, unset)  # each field in the text of an edited argument counts as set
        text = json_text(value, indent=2)
        if json.loads(text) == value:
            return text, "JSON"
    return "", "not JSON"


def _read(one: Argument, typed: str) -> Any:
    text = typed.replace("\r\n", "\n")
    if one.kind == "text":
        return text
    try:
        return json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InvalidArgument(
            f'nothing was pushed: {one.name} must be JSON, such as 5, true, "a text" or [1, 2] ({error})'
        ) from None


def ask(fields: Mapping[str, str]) -> Ask:
    """Build the submit button. Filling in the form is confirmation enough."""
    return Ask(ORDER, "Run as a new job", "", {name: field(fields, name) for name in ("job", "drawn")}, tone="main")


def _new_id(fields: Mapping[str, str]) -> str:
    """Derive the new job's id from the form, so that a double submit is idempotent."""
    values = sorted(
        (name, text) for name, text in fields.items() if name in {"job", "drawn"} or name.startswith(_FIELD)
    )
    return f"{PREFIX}{hashlib.sha256(json.dumps(values).encode()).hexdigest()[:24]}"


def version_of(job: JobRecord, fork_id: str) -> str:
    """Return a version of a job that also changes when somebody edits or forks it."""
    return digest_of(job_version(job), fork_id)


def _version(context: PageContext, fields: Mapping[str, str]) -> str:
    job = job_in(context, fields)
    fork_id = lineage_of(context.client.store, job.id).fork
    is_repeated = fork_id == _new_id(fields)
    return fields.get(SHOWN, "") if is_repeated else version_of(job, fork_id)


def _run(context: PageContext, fields: Mapping[str, str]) -> str:
    job, new_id = job_in(context, fields), _new_id(fields)
    if why := refusal(context, job):
        raise InvalidArgument(why)
    body = read_body(job.body)
    changed = {
        one.name: _read(one, fields[one.field])
        for one in arguments_of(context, job)
        if one.field and fields.get(one.field, one.text).replace("\r\n", "\n") != one.text
    }
    pushed = context.client.push_named(
        job.name, changed, original=_original_body(body), id=new_id, **_options(context, job, body)
    )
    if pushed != new_id:
        raise Conflict(f"nothing was pushed: job {pushed} holds the unique key of these arguments", job=pushed)
    mark_as_fork(context.client.store, job.id, new_id)
    _LOG.info("job %s was edited, and pushed as %s, by %s", job.id, new_id, context.person.name)
    try:
        record(context.client.store, Changed("RunEdited", job.queue, context.person.name, number=1))
    except QueueError as error:  # the push has still succeeded
        _LOG.warning("the push of %s was not recorded in the list of changes: %s", new_id, error.message)
    return "The edited job was pushed."


def _options(context: PageContext, job: JobRecord, body: Body) -> dict[str, Any]:
    """Return the original's stored options, except keys and tags derived from arguments, which are recomputed."""
    headers = {**body.options.get("headers", {}), FROM: job.id}
    if len(headers) > HEADERS_MAX:
        del headers[FROM]
    made = _derived_options(context, job.name, body)
    carried = {
        option.name: value
        for option in CARRIED
        if (value := body.options.get(option.field)) != getattr(made, option.field)
    }
    if "limit" in carried or body.options.get("costs") != made.costs:
        carried["limit"] = limit_option(body.options.get("limit"), body.options.get("costs")) or None
    if body.options.get("holds") and ("serial" in carried or not made.holds):
        carried["serial"] = Serial(body.options["serial"], "hold")
    # A record has a unique key without its rule, so that comes from the definition, like what a record lacks.
    stored = {option.name: getattr(job, option.field, None) for option in STORED if option.name != "unique"}
    return {**stored, **{name: as_stored(value) for name, value in carried.items()}, "delay": 0, "headers": headers}


def _derived_options(context: PageContext, name: str, body: Body) -> JobOptions:
    """Return the options that the job's definition derives from its arguments. Raises UnknownJob."""
    spec = _spec_of(context, name)
    if (patterns := patterns_in(spec.options, JobOptions())) is not None:
        with suppress(InvalidArgument):  # the original push must have set them explicitly
            return filled(name, patterns, body, spec.key_defaults, spec.positional)
    return JobOptions()


def _to_new(to: Links, fields: Mapping[str, str]) -> str:
    return to.job(_new_id(fields))


bring({ORDER: Command(ROLE, ask, _run, _to_new, version=_version, inputs=(_FIELD.rstrip("."),))})
