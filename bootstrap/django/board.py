"""The dashboard inside the admin: a view that calls its ASGI application, so that it also works under WSGI."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import asyncio
from functools import cache
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from asgiref.sync import async_to_sync
from django.conf import settings
from django.http import HttpResponse

import callboard.web
from callboard.django import conf
from callboard.web.request_origin import ARRIVAL, RequestOrigin

if TYPE_CHECKING:
    from starlette.applications import Starlette
    from starlette.requests import Request

_PERSON: Final = "callboard.person"


def answer(request: Any, root: str, role: str) -> HttpResponse:
    """Pass a request to the dashboard and return its response.

    Args:
        request: The Django request.
        root: The dashboard's base path, without a trailing slash.
        role: The user's dashboard role.
    """
    headers = [(name.lower().encode("latin-1"), value.encode("latin-1")) for name, value in request.headers.items()]
    scope = {
        "type": "http",
        "asgi": {"version": "3.0"},
        "http_version": "1.1",
        "method": request.method,
        "scheme": request.scheme,
        "path": request.path,
        "raw_path": request.path.encode(),
        "root_path": root,
        "query_string": request.META.get("QUERY_STRING", "").encode("latin-1"),
        "headers": headers,
        _PERSON: (request.user.get_username(), role),
        ARRIVAL: RequestOrigin(root, hosts=_hosts(request)),
    }
    return async_to_sync(_ask)(scope, request.body)


def _hosts(request: Any) -> tuple[str, ...]:
    """Return the site's public host names according to its settings, such as USE_X_FORWARDED_HOST."""
    origins: list[str] = settings.CSRF_TRUSTED_ORIGINS
    return (request.get_host(), *(urlsplit(origin).netloc for origin in origins))


async def _ask(scope: dict[str, Any], body: bytes) -> HttpResponse:
    given = [{"type": "http.request", "body": body, "more_body": False}]
    sent: list[dict[str, Any]] = []

    async def receive() -> dict[str, Any]:
        if not given:  # block: reporting a disconnect would cut a download short
            await asyncio.Event().wait()
        return given.pop()

    async def send(message: Any) -> None:
        sent.append(message)

    await _board()(scope, receive, send)
    start, *parts = sent
    response = HttpResponse(b"".join(part.get("body", b"") for part in parts), status=start["status"])
    del response["Content-Type"]  # the dashboard's own is among its headers
    for name, value in start["headers"]:
        response[name.decode("latin-1")] = value.decode("latin-1")
    return response


@cache
def _board() -> Starlette:
    """Build the dashboard application, once per process."""
    given = conf.given()
    return callboard.web.app(
        conf.store().url,
        given.get("cluster"),
        login=_login,
        cluster_key=given.get("cluster_key"),
        arguments=given.get("web_arguments", "read"),
        masks=given.get("web_masks", ()),
        name=given.get("web_name"),
        colour=given.get("web_colour"),
    )


def _login(request: Request) -> tuple[str, str]:
    found: tuple[str, str] = request.scope[_PERSON]
    return found
