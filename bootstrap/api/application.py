"""The ASGI application: routing, authentication and scopes."""

from __future__ import annotations

import re
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Literal, NamedTuple
from urllib.parse import unquote

from starlette.middleware.cors import CORSMiddleware
from starlette.requests import ClientDisconnect, Request

from callboard.api import handlers, openapi, sse
from callboard.api.limits import RATE_PER_S, STREAMS_MAX, Quotas
from callboard.api.link_pages import POLICY, page
from callboard.api.offers import Offers
from callboard.api.problems import TEMPORARY, Refusal, refusal_of
from callboard.api.scopes import KeyScopes
from callboard.api.service import TICK_S, ApiCall, Service, mask_credentials_in_logs
from callboard.api.webhooks import is_probe
from callboard.client import Client
from callboard.config.api_tokens import api_keys, base_url
from callboard.config.settings import DEFAULT_STORE, Unnamed
from callboard.core.checks import several, whole
from callboard.core.errors import InvalidArgument
from callboard.core.grants import ApiToken, Link, matches

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from starlette.responses import Response
    from starlette.types import ASGIApp, Message, Receive, Scope, Send

    from callboard.core.grants import Grant

_HEADERS: Final = (
    (b"cache-control", b"no-store"),
    (b"referrer-policy", b"no-referrer"),
    (b"x-content-type-options", b"nosniff"),
    (b"content-security-policy", POLICY.encode()),
)
_ORIGIN: Final = re.compile(r"[a-z][a-z0-9+.-]*://[a-z0-9_.:\[\]-]+")
_LIMIT_MAX: Final = 1_000_000
_ROUTE_MAX_SEGMENTS: Final = 5


class _Route(NamedTuple):
    handler: Callable[[ApiCall], Awaitable[ASGIApp]]
    needs: Literal["token", "push", "read", "send", "post", "cancel", "reschedule", "why", "question", "approvals"]


class _Path(NamedTuple):
    """The routes of a path by method, and its variable segments."""

    routes: dict[str, _Route]
    link: str = ""
    job_id: str = ""
    event: str = ""


_STATUS: Final = _Route(handlers.status, "read")
_JOB: Final = {"GET": _STATUS, "HEAD": _STATUS}
_LINK: Final = {**_JOB, "POST": _Route(handlers.answer, "question")}
_EVENT: Final = {"POST": _Route(handlers.send, "send")}
_NAMED: Final = {
    "events": _EVENT,
    "approvals": {"POST": _Route(handlers.decide, "send")},
    "values": {"GET": _Route(handlers.published_value, "read")},
}
_BELOW_JOB: Final = {
    "result": {"GET": _Route(handlers.result, "read")},
    "stream": {"GET": _Route(sse.stream, "read")},
    "messages": {"POST": _Route(handlers.post, "post")},
    "cancel": {"POST": _Route(handlers.cancel, "cancel")},
    "reschedule": {"POST": _Route(handlers.reschedule, "reschedule")},
    "approvals": {"GET": _Route(handlers.job_approvals, "approvals")},
    "why": {"GET": _Route(handlers.why, "why")},
}


def api(  # noqa: PLR0913 - one keyword per setting
    store: str = DEFAULT_STORE,
    cluster: str | None = None,
    *,
    jobs: Iterable[object] | None = None,
    origins: Iterable[str] = (),
    rate_per_s: int = RATE_PER_S,
    streams_max: int = STREAMS_MAX,
    cluster_key: str | None = None,
    shared_keys: Iterable[str] = (),
    masks: Iterable[str] = (),
) -> Api:
    """Return the HTTP API as an ASGI application, to mount or to serve. It needs `CALLBOARD_API_KEY`.

    Args:
        store: The store's address; by default that of `callboard.connect()`. It is opened at the first request.
        cluster: The cluster backend's address, if it is not the store.
        jobs: The jobs that tokens can push: functions, classes or names. By default, all that this process defines.
        origins: Other sites whose pages may call it (CORS), such as "https://shop.example.org".
        rate_per_s: Requests a second for each token name.
        streams_max: Streams and waiting requests that may be open at once.
        cluster_key: The key of the nodes' messages, if it is not in the environment.
        shared_keys: Patterns of keys and tags, as in the jobs' definitions, that any token may fill in with any
            arguments, such as "host:{host}".
        masks: Names of details to mask in approvals, such as "iban", besides the built-in ones and those of
            `web_masks`.

    Returns:
        The application. It runs on asyncio, and needs no lifespan events.

    Raises:
        UsageError: The key is missing or too short, an argument is invalid, or a listed job can't be offered.

    Example:
        Mount it in FastAPI or Starlette: `app.mount("/api", callboard.web.api(jobs=[send_receipt]))`.
    """
    named = None if isinstance(store, Unnamed) else Client(store, cluster, cluster_key=cluster_key)
    return Api(
        lambda: named or Client(store, cluster, cluster_key=cluster_key),
        jobs,
        origins,
        rate_per_s,
        streams_max,
        shared_keys,
        masks,
    )


class Api:
    """The HTTP API of one store."""

    def __init__(
        self,
        client: Callable[[], Client],
        jobs: Iterable[object] | None,
        origins: Iterable[str],
        rate_per_s: int,
        streams_max: int,
        shared_keys: Iterable[str] = (),
        masks: Iterable[str] = (),
    ) -> None:
        """Check the settings, as `api` describes them."""
        self._keys = api_keys()
        base_url()
        allowed = several(origins, "origins")
        for origin in allowed:
            if not _ORIGIN.fullmatch(origin):
                raise InvalidArgument(
                    "an origin is a scheme and a host in lower case, without a path or a wildcard, "
                    f"such as https://shop.example.org, not {origin[:100]!r}"
                )
        quotas = Quotas(whole(rate_per_s, "the rate", 1, _LIMIT_MAX), whole(streams_max, "streams_max", 1, _LIMIT_MAX))
        scopes = KeyScopes(several(shared_keys, "shared_keys"))
        self._service = Service(client, Offers(jobs), quotas, scopes, several(masks, "masks"))
        self._app: ASGIApp = (
            self._serve
            if not allowed
            else CORSMiddleware(
                self._serve,
                allow_origins=allowed,
                allow_methods=("GET", "POST"),
                expose_headers=("Retry-After",),
                allow_headers=("*",),
            )
        )  # tracing and HTTP libraries add their own
        mask_credentials_in_logs()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        if scope["type"] == "http":
            await self._app(scope, receive, send)
        elif scope["type"] == "websocket":
            await send({"type": "websocket.close"})

    def close(self) -> None:
        """End open streams and waiting requests, and complete the audit trail. Blocks: call it outside the loop."""
        self._service.closing = True
        deadline_s = time.monotonic() + 3 * TICK_S
        while self._service.quotas.open and time.monotonic() < deadline_s:
            time.sleep(TICK_S / 20)
        self._service.changes.close()

    async def _serve(self, scope: Scope, receive: Receive, send: Send) -> None:
        started = False

        async def with_headers(message: Message) -> None:
            nonlocal started
            if message["type"] == "http.response.start":
                started, message["headers"] = True, [*message["headers"], *_HEADERS]
            await send(message)

        request, path = Request(scope, receive), _parse_path(_segments(scope))
        try:
            with suppress(ClientDisconnect):  # nobody is left to answer
                await (await self._dispatch(request, path))(scope, receive, with_headers)
        except Exception as error:
            if started:
                raise
            await _refuse(request, path, refusal_of(error))(scope, receive, with_headers)

    async def _dispatch(self, request: Request, path: _Path) -> ASGIApp:
        if not path.routes:
            raise Refusal(
                404, "NoSuchRoute", "no such route: /v1/openapi.json lists them; write a slash in an id or name as %2F"
            )
        method = "POST" if path.routes is _EVENT and is_probe(request) else request.method
        if (route := path.routes.get(method)) is None:
            methods = ", ".join(path.routes)
            raise Refusal(405, "MethodNotAllowed", f"this route takes {methods}", {"Allow": methods})
        grant = self._authenticate(request, path.link)
        await self._service.check_valid(grant)
        self._service.quotas.count_request(grant)
        if isinstance(grant, Link):
            path = path._replace(job_id=grant.job_id, event=path.event or grant.question or "")
            is_page = _accepts(request, "text/html") or (grant.question and not grant.read)
            if route is _STATUS and grant.send and is_page:
                route = _Route(handlers.ask, "question")
        _authorise(grant, route, path.event)
        return await route.handler(ApiCall(self._service, request, grant, path.job_id, path.event))

    def _authenticate(self, request: Request, link: str) -> Grant:
        if link:
            if (found := self._keys.verify(link, Link)) is None:
                raise Refusal(
                    401, "InvalidLink", "this link is not valid: check that it is complete, or ask for a new one"
                )
            return found
        scheme, _, signed = request.headers.get("authorization", "").partition(" ")
        if scheme.lower() != "bearer" or (token := self._keys.verify(signed.strip(), ApiToken)) is None:
            raise Refusal(
                401,
                "InvalidToken",
                "send `Authorization: Bearer TOKEN`, with a token that `callboard api "
                "token` made with this server's key",
            )
        return token


def _authorise(grant: Grant, route: _Route, event: str) -> None:
    match route.needs:
        case "token":
            return
        case "push" | "reschedule":  # no link has these
            may = isinstance(grant, ApiToken) and bool(grant.push if route.needs == "push" else grant.reschedule)
            needs = f"the permission `{route.needs}`"
        case "read":
            may, needs = grant.read, "the permission `read`"
        case "send" | "post":
            name, what = (event, "this event") if route.needs == "send" else ("messages", "the name `messages`")
            may, needs = matches(name, grant.send), f"the permission `send` for {what}"
        case "cancel":
            may, needs = grant.cancel, "the permission `cancel`"
        case "why":  # the reason may name other jobs, keys and tenants
            may = isinstance(grant, ApiToken) and grant.read and grant.tenant is None
            needs = "a token with the permission `read` that is not bound to a tenant"
        case "question":
            may, needs = bool(grant.send), "a link that may send an event"
        case "approvals":
            may = bool(grant.send) or (isinstance(grant, ApiToken) and grant.read)
            needs = "the permission `send`, or a token with `read`"
    if not may:
        raise Refusal(403, "Forbidden", f"this request needs {needs}")


def _segments(scope: Scope) -> list[str]:
    """Return the decoded segments below the mount point. Only the raw path tells `%2F` from `/`."""
    path, root = scope["path"], scope.get("root_path", "").rstrip("/")
    below: str = path.removeprefix(root) if path.startswith(f"{root}/") else path
    raw = (scope.get("raw_path") or b"").partition(b"?")[0].decode("latin-1")
    # Litestar takes the mount point off the path without setting root_path, merges slashes, and adds one at the end.
    segments = [unquote(one) for one in raw.removesuffix("/").split("/")]
    wanted = list(filter(None, below.split("/")))
    for count in range(1, _ROUTE_MAX_SEGMENTS + 1):
        if list(filter(None, "/".join(segments[-count:]).split("/"))) == wanted:
            return segments[-count:]
    return below.removesuffix("/").split("/")[1:]


def _parse_path(segments: list[str]) -> _Path:
    match segments:
        case ["v1", "openapi.json"]:
            return _Path({"GET": _Route(openapi.serve, "token")})
        case ["v1", "approvals"]:
            return _Path({"GET": _Route(handlers.list_approvals, "approvals")})
        case ["v1", "jobs"]:
            return _Path({"POST": _Route(handlers.push, "push")})
        case ["v1", "jobs" | "links" as kind, subject, *rest] if all(segments):
            path = _Path(_JOB, job_id=subject) if kind == "jobs" else _Path(_LINK, link=subject)
            if routes := _NAMED.get("/".join(rest[:-1])):
                return path._replace(routes=routes, event=rest[-1])
            return path._replace(routes=_BELOW_JOB.get("/".join(rest), {})) if rest else path
        case _:
            return _Path({})


def _accepts(request: Request, media_type: str) -> bool:
    return media_type in request.headers.get("accept", "")


def _refuse(request: Request, path: _Path, refusal: Refusal) -> Response:
    problem = refusal.problem
    if path.routes is _LINK and _accepts(request, "text/html"):
        sentence = f"{problem.detail[:1].upper()}{problem.detail[1:]}."
        return page("This link can't be used", sentence, problem.status, refusal.headers)
    reconnects = "last-event-id" in request.headers and _accepts(request, sse.EVENT_STREAM)
    if path.routes is _BELOW_JOB["stream"] and reconnects and problem.status in TEMPORARY:
        return sse.retry_later(refusal)
    return refusal.response()
