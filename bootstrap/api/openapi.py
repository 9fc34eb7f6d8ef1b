"""The OpenAPI 3.1 document."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from callboard.api import bodies
from callboard.api.arguments import custom_schema
from callboard.api.handlers import json_response
from callboard.api.limits import WAIT_MAX_S
from callboard.api.problems import PROBLEM_JSON, TEMPORARY
from callboard.api.pushes import KEY_MAX_CHARS
from callboard.api.sse import EVENT_STREAM
from callboard.config.api_tokens import base_url
from callboard.config.version import VERSION
from callboard.core.checks import NAME_MAX
from callboard.core.durable.events import REASON_MAX
from callboard.core.kv.values import NUMBER_MAX

if TYPE_CHECKING:
    from collections.abc import Sequence

    from starlette.responses import Response

    from callboard.api.offers import Offer
    from callboard.api.service import ApiCall
    from callboard.core.grants import ApiToken

Json = dict[str, Any]
_REF: Final = "#/components/schemas/"
_TEXT: Final = {"type": "string"}
_NAME: Final = {**_TEXT, "minLength": 1, "maxLength": NAME_MAX}
_HTML: Final = {"text/html": {"schema": _TEXT}}
_BODY_ERRORS: Final = (400, 408, 413, 422)
_ERRORS: Final = {
    400: "The body can't be parsed.",
    401: "The token or link is missing, invalid, expired or revoked.",
    403: "The token or link does not permit this.",
    404: "The job does not exist, or the token or link does not cover it.",
    408: "The body did not arrive in time.",
    409: "The job failed, was cancelled, is being debounced or can't be rescheduled; or its id or unique key is taken.",
    410: "The job has ended, or its result is not retained.",
    413: "The body is too large.",
    422: "A value is invalid. `errors` names the fields.",
    429: "A limit of the token, the link or the queue is reached.",
    503: "The store is unavailable, or the server is full or stopping.",
}
_EVENT_BODY: Final = "Any value of up to 64 KiB. Forms, XML and text are accepted too, and no body means null."
_EVENTS: Final = (
    "Server-sent events with JSON data. Unnamed events are pieces, `{step, value}`. The others are "
    "`rollback` `{step}`, `waiting` (a Wait), `reset`, `problem` (a Problem) and `end` `{state}`."
)


async def serve(call: ApiCall) -> Response:
    """Return the document with the jobs that the token may push."""
    server = base_url() or call.request.scope.get("root_path") or "/"
    token = cast("ApiToken", call.grant)
    return await call.service.run(lambda: json_response(document(call.service.offers.of(token), server)))


def document(offers: Sequence[Offer], server: str) -> Json:
    """Return the document of a server that offers these jobs."""
    own = (
        bodies.Push,
        bodies.Pushed,
        bodies.JobStatus,
        bodies.JobResult,
        bodies.CurrentState,
        bodies.Sent,
        bodies.Why,
        bodies.ApprovalPage,
        bodies.Decision,
        bodies.NewTime,
        bodies.Due,
        bodies.Posted,
        bodies.Problem,
    )
    schemas = msgspec.json.schema_components(own, ref_template=_REF + "{name}")[1]
    pushes = _push_schemas(offers, schemas.pop("Push"), schemas)
    paths = {"/v1/jobs": {"post": _push_operation(pushes)}} if pushes else {}
    for suffix, (method, operation) in _job_operations().items():
        paths["/v1/jobs/{id}" + suffix] = {method: _with_path_parameter(operation, "id", "The job's id.")}
    paths |= _link_paths()
    first = _parameter(
        "from", "query", "The last page's `next`.", {"type": "integer", "minimum": 0, "maximum": NUMBER_MAX}
    )
    paths["/v1/approvals"] = {
        "get": _operation(
            "listApprovals",
            "List the open approvals that the token covers",
            {200: _json(bodies.ApprovalPage, "A page.")},
            (403, 422),
            parameters=[first],
        )
    }
    paths["/v1/openapi.json"] = {
        "get": _operation(
            "getOpenApi",
            "Get this document",
            {200: {"description": "The document.", "content": {"application/json": {"schema": {"type": "object"}}}}},
        )
    }
    return {
        "openapi": "3.1.0",
        "info": {"title": "callboard", "version": VERSION},
        "servers": [{"url": server}],
        "security": [{"token": []}],
        "paths": paths,
        "components": {"schemas": schemas, "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}}},
    }


def _push_schemas(offers: Sequence[Offer], push: Json, schemas: Json) -> dict[str, str]:
    """Add a schema for each job and for the types of its arguments; return the references by job name."""
    models: dict[type, str] = {}

    def custom(kind: type) -> Json:
        if kind not in models:
            name = models[kind] = _free_name(f"Model.{kind.__name__}", schemas)
            schemas[name] = custom_schema(kind, f"{_REF}{name}.{{model}}")
            schemas.update({f"{name}.{inner}": one for inner, one in schemas[name].pop("$defs", {}).items()})
        return {"$ref": _REF + models[kind]}

    kinds = [kind for offer in offers for alternatives in offer.types.values() for kind in alternatives]
    found, types = msgspec.json.schema_components(kinds, schema_hook=custom, ref_template=_REF + "Type.{name}")
    schemas.update({f"Type.{name}": schema for name, schema in types.items()})
    each, references = iter(found), dict[str, str]()
    for offer in offers:
        spec = offer.spec
        fields = {
            name: next(each) if len(alternatives) == 1 else {"anyOf": [next(each) for _ in alternatives]}
            for name, alternatives in offer.types.items()
        }
        args = {
            "type": "object" if spec.required else ["object", "null"],
            "properties": fields,
            "required": spec.required,
            "additionalProperties": False,
        }
        name = _free_name(f"Push.{spec.name}", schemas)
        schemas[name] = {
            **push,
            "title": name,
            "description": spec.doc,
            "required": ["job", "args"] if spec.required else ["job"],
            "properties": {**push["properties"], "job": {**_TEXT, "const": spec.name}, "args": args},
        }
        references[spec.name] = _REF + name
    return references


def _free_name(wanted: str, schemas: Json) -> str:
    name = re.sub(r"[^A-Za-z0-9._-]", "_", wanted)
    while name in schemas:
        name += "_"
    return name


def _json(kind: type, description: str, media_type: str = "application/json") -> Json:
    return {"description": description, "content": {media_type: {"schema": {"$ref": _REF + kind.__name__}}}}


def _parameter(name: str, where: str, description: str, schema: Json) -> Json:
    return {"name": name, "in": where, "required": where == "path", "description": description, "schema": schema}


def _with_path_parameter(operation: Json, name: str, description: str) -> Json:
    first = _parameter(name, "path", description, {**_TEXT, "minLength": 1})
    return {**operation, "parameters": [first, *operation.get("parameters", ())]}


def _body(schema: Json, media_type: str = "application/json") -> Json:
    return {"required": True, "content": {media_type: {"schema": schema}}}


def _operation(name: str, summary: str, answers: dict[int, Json], errors: Sequence[int] = (), **more: Any) -> Json:
    problems = {code: _json(bodies.Problem, _ERRORS[code], PROBLEM_JSON) for code in (401, *TEMPORARY, *errors)}
    for code in TEMPORARY:
        problems[code]["headers"] = {"Retry-After": {"required": True, "schema": {"type": "integer"}}}
    responses = {str(code): response for code, response in sorted((answers | problems).items())}
    return {"operationId": name, "summary": summary, **more, "responses": responses}


def _push_operation(pushes: dict[str, str]) -> Json:
    key = _parameter(
        "Idempotency-Key",
        "header",
        "Repeating a push with this key makes no second job. Not with `id`.",
        {**_NAME, "maxLength": KEY_MAX_CHARS},
    )
    links = {
        "links": {
            operation["operationId"]: {
                "operationId": operation["operationId"],
                "parameters": {"id": "$response.body#/id"},
            }
            for _, operation in _job_operations().values()
        }
    }
    schema = {
        "oneOf": [{"$ref": one} for one in pushes.values()],
        "discriminator": {"propertyName": "job", "mapping": pushes},
    }
    return _operation(
        "pushJob",
        "Enqueue a job",
        {200: _json(bodies.Pushed, "The job existed."), 201: _json(bodies.Pushed, "Enqueued.") | links},
        (*_BODY_ERRORS, 403, 409),
        parameters=[key],
        requestBody=_body(schema),
    )


def _job_operations() -> dict[str, tuple[str, Json]]:
    wait = _parameter(
        "wait", "query", "Seconds to wait; 0 unless given.", {"type": "number", "minimum": 0, "maximum": WAIT_MAX_S}
    )
    return {
        "": ("get", _operation("getJob", "Get a job", {200: _json(bodies.JobStatus, "The job.")}, (403, 404))),
        "/result": (
            "get",
            _operation(
                "getResult",
                "Get the result of a job or step",
                {200: _json(bodies.JobResult, "The result."), 202: _json(bodies.CurrentState, "Not yet: ask again.")},
                (403, 404, 409, 410, 422),
                parameters=[wait, _parameter("step", "query", "Tokens only.", _NAME)],
            ),
        ),
        "/values/{name}": (
            "get",
            _operation(
                "getValue",
                "Get a value that a job has published",
                {
                    200: _json(bodies.JobResult, "The latest value."),
                    202: _json(bodies.CurrentState, "Not yet: ask again."),
                },
                (403, 404, 409, 422),
                parameters=[_parameter("name", "path", "The value's name.", _NAME), wait],
            ),
        ),
        "/stream": (
            "get",
            _operation(
                "getStream",
                "Follow a job's stream",
                {200: {"description": _EVENTS, "content": {EVENT_STREAM: {}}}, 204: {"description": "After `end`."}},
                (403, 404, 422),
                parameters=[
                    _parameter("after", "query", "The id of the last event received.", _TEXT),
                    _parameter("Last-Event-ID", "header", "Overrides `after`.", _TEXT),
                ],
            ),
        ),
        "/events/{name}": (
            "post",
            _operation(
                "sendEvent",
                "Send an event to a job",
                {200: _json(bodies.Sent, "Whether this answer holds.")},
                (*_BODY_ERRORS, 403, 404, 409, 410),
                parameters=[_parameter("name", "path", "The event's name.", _NAME)],
                requestBody=_body({"description": _EVENT_BODY}) | {"required": False},
            ),
        ),
        "/messages": (
            "post",
            _operation(
                "postMessage",
                "Add a message to a job's inbox",
                {200: _json(bodies.Posted, "It is stored.")},
                (*_BODY_ERRORS, 403, 404, 409, 410),
                requestBody=_body({"description": _EVENT_BODY}) | {"required": False},
                parameters=[_parameter("Idempotency-Key", "header", "For a day, a repeat adds nothing.", _NAME)],
            ),
        ),
        "/approvals": (
            "get",
            _operation(
                "getApprovals",
                "List a job's open approvals",
                {200: _json(bodies.ApprovalPage, "With its descendants'.")},
                (403, 404),
            ),
        ),
        "/approvals/{name}": (
            "post",
            _operation(
                "answerApproval",
                "Answer an open approval",
                {200: _json(bodies.Sent, "Whether this answer holds.")},
                (*_BODY_ERRORS, 403, 404, 409),
                parameters=[_parameter("name", "path", "The event's name.", _NAME)],
                requestBody=_body({"$ref": _REF + "Decision"}),
            ),
        ),
        "/cancel": (
            "post",
            _operation(
                "cancelJob", "Cancel a job", {202: _json(bodies.CurrentState, "A running job stops soon.")}, (403, 404)
            ),
        ),
        "/reschedule": (
            "post",
            _operation(
                "rescheduleJob",
                "Give a waiting job a new time",
                {200: _json(bodies.Due, "It has the new time.")},
                (*_BODY_ERRORS, 403, 404, 409),
                requestBody=_body({"$ref": _REF + "NewTime"}),
            ),
        ),
        "/why": (
            "get",
            _operation("getWhy", "Explain a job's state", {200: _json(bodies.Why, "The reason.")}, (403, 404)),
        ),
    }


def _link_paths() -> Json:
    def by_link(operation: Json) -> Json:
        return {
            **_with_path_parameter(operation, "link", "The last segment of a signed link."),
            "security": [],
            "operationId": operation["operationId"] + "ByLink",
        }

    paths = {
        "/v1/links/{link}" + suffix: {method: by_link(operation)}
        for suffix, (method, operation) in _job_operations().items()
        if suffix not in {"/why", "/reschedule"}
    }
    form = {
        "type": "object",
        "required": ["answer"],
        "properties": {
            "answer": {**_TEXT, "enum": ["yes", "no"]},
            "approval": _TEXT,
            "reason": {**_TEXT, "maxLength": REASON_MAX},
        },
    }
    root = paths["/v1/links/{link}"]
    root["post"] = by_link(
        _operation(
            "answer",
            "Answer the link's event from its page",
            {200: {"description": "A page.", "content": {}}},
            (403, 404, 408, 409, 410, 413, 422),
            requestBody=_body(form, "application/x-www-form-urlencoded"),
        )
    )
    root["get"]["responses"]["410"] = root["post"]["responses"]["410"]
    for operation in root.values():
        for response in operation["responses"].values():
            response["content"] |= _HTML
    return paths
