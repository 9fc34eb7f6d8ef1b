"""Refusals, and the translation of exceptions into them."""

from __future__ import annotations

import logging
import re
import time
from functools import lru_cache
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from starlette.responses import Response

from callboard.api.bodies import FieldError, Problem, to_json
from callboard.core import errors

if TYPE_CHECKING:
    from collections.abc import Mapping

LOG: Final = logging.getLogger("callboard.api")
PROBLEM_JSON: Final = "application/problem+json"
TEMPORARY: Final = (429, 503)
_DETAIL_MAX_CHARS: Final = 1_000
FIELDS_MAX: Final = 20
_NAMED_FIELD: Final = re.compile(r"Object (?:missing required|contains unknown) field `(.*)`")


class Refusal(Exception):
    """An error response."""

    def __init__(
        self, status: int, error: str, detail: str, headers: Mapping[str, str] | None = None, **members: Any
    ) -> None:
        """Build the problem; `members` are its optional ones."""
        super().__init__(detail)
        self.problem = Problem(
            "about:blank", HTTPStatus(status).phrase, status, error, detail[:_DETAIL_MAX_CHARS], **members
        )
        self.headers = dict(headers or {})
        if status in TEMPORARY:
            self.headers["Retry-After"] = "1"
        if status == HTTPStatus.UNAUTHORIZED:
            self.headers["WWW-Authenticate"] = "Bearer"

    def response(self) -> Response:
        """Return it as `application/problem+json`."""
        return Response(to_json(self.problem), self.problem.status, self.headers, PROBLEM_JSON)


def no_such_job() -> Refusal:
    """Return the one refusal for unknown jobs and for other people's, so that callers can't tell them apart."""
    return Refusal(
        404, "NotFound", "no such job: it was never pushed, was removed, or is not covered by this token or link"
    )


def invalid(*fields: FieldError) -> Refusal:
    """Return the refusal that names invalid fields."""
    shown = [FieldError(one.field[:_DETAIL_MAX_CHARS], one.detail[:_DETAIL_MAX_CHARS]) for one in fields[:FIELDS_MAX]]
    return Refusal(422, "InvalidArgument", "; ".join(f"{one.field}: {one.detail}" for one in shown), errors=shown)


def field_errors(root: str, error: Exception) -> list[FieldError]:
    """Return the fields below `root` that a validation error of msgspec names."""
    detail, found, path = str(error).rpartition(" - at `$")
    detail, field = (detail, root + path.removesuffix("`")) if found else (path, root)
    if named := _NAMED_FIELD.fullmatch(detail):
        field += f".{named[1]}"
    return [FieldError(field.removeprefix(".") or "body", detail)]


def refusal_of(error: Exception) -> Refusal:
    """Return the response for an exception. Messages that may name the store or other jobs are only logged."""
    name = type(error).__name__
    match error:
        case Refusal():
            return error
        case errors.NotFound():
            return no_such_job()
        case errors.QueueFull():
            return Refusal(429, name, "the job's queue is at its maximum depth: try again later")
        case errors.InvalidArgument():
            return Refusal(413 if isinstance(error, errors.PayloadTooLarge) else 422, name, error.message)
        case _:
            return _server_error(error)


@lru_cache(maxsize=16)
def _warn(name: str, message: str, _second: int) -> None:
    """Log the same error once a second: in an outage, every open stream meets it."""
    LOG.warning("a request failed: %s: %s", name, message)


def _server_error(error: Exception) -> Refusal:
    name = type(error).__name__
    if not isinstance(error, errors.QueueError):
        LOG.error("a request failed", exc_info=error)
        return Refusal(500, "InternalError", "the request failed: the server's log has the cause")
    _warn(name, error.message, int(time.monotonic()))
    if isinstance(error, errors.PushOutcomeUnknown):
        return Refusal(
            503,
            name,
            "the job may have been written: repeat the request with the same Idempotency-Key, or else with this id",
            id=error.job_id,
        )
    return Refusal(503, name, "the job store can't serve this request: try again; the server's log has the cause")
