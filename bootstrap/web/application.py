"""The dashboard's ASGI application: routes, static files, and checks that apply to every request."""

from __future__ import annotations

import hashlib
import inspect
from functools import partial
from importlib.resources import files
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from urllib.parse import parse_qsl

from jinja2 import Environment, PackageLoader, StrictUndefined
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.middleware import Middleware
from starlette.responses import PlainTextResponse, RedirectResponse, Response, StreamingResponse
from starlette.routing import Route

from callboard.backends.executors.runs.django_db import django_connections, uses_django
from callboard.client import Client
from callboard.config.own_masks import own_masks
from callboard.config.settings import DEFAULT_STORE
from callboard.core.checks import did_you_mean, single_values
from callboard.core.cluster.command_check import BY_MAX
from callboard.core.errors import InvalidArgument, QueueError, UnknownOption
from callboard.core.monitoring.previews import patterns_with
from callboard.core.text.printable import printable
from callboard.web import (
    approvals,
    board,
    changes,
    entity,
    errors,
    failures,
    job_detail,
    job_stats,
    jobs,
    node,
    nodes,
    queues,
    restarts,
    schedule,
    work,
    workflow,
    workflows,
)
from callboard.web.access import (
    HEADERS,
    Person,
    RefusedError,
    Role,
    host_of,
    host_typed,
    is_ours,
    is_served,
    origin_error,
    role_of,
)
from callboard.web.axis import marks_of_minutes
from callboard.web.bulk import Tasks
from callboard.web.commands import COMMANDS, Ask, order_of, submit
from callboard.web.export import KINDS, export
from callboard.web.jobs import ElsewhereError
from callboard.web.page_context import Links, PageContext, Times
from callboard.web.reads import FRESH_S, Reads
from callboard.web.request_origin import RequestOrigin, without_slash
from callboard.web.signin import asked_for, goes_on
from callboard.web.snapshot import Kept
from callboard.web.users import ANYBODY, UsersFileError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection, Mapping

    from starlette.requests import Request
    from starlette.types import ASGIApp, Message, Receive, Scope, Send

    from callboard.web.signin import Passwords

    Who = tuple[str, str] | None
    Login = Callable[[Request], Who | Awaitable[Who]]

NAME_MAX: Final = 40
COLOURS: Final = ("green", "red", "amber", "blue", "violet", "grey")
"""Each colour has shades in the style sheet that keep the header's text legible, and an icon in `static/`."""
_MEDIA_TYPES: Final = {".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
_SHARED_FILES: Final = ("idiomorph", "board", "axis")
"""Base names of the styles and scripts that every page loads."""
PAGES: Final[dict[str, tuple[str, str, Callable[[PageContext], dict[str, Any]]]]] = {
    "": ("Overview", "board.html", board.page),
    "queue": ("Queues", "queue.html", queues.page),
    "jobs": ("Jobs", "jobs.html", jobs.page),
    "job-types": ("Job types", "jobtypes.html", job_stats.page),
    "work": ("Limits", "work.html", work.page),
    "failures": ("Failures", "failures.html", failures.page),
    "approvals": ("Approvals", "approvals.html", approvals.page),
    "changes": ("Changes", "changes.html", changes.page),
    "nodes": ("Nodes", "nodes.html", nodes.page),
    "schedule": ("Cron", "schedule.html", schedule.page),
    "workflows": ("Workflows", "workflows.html", workflows.page),
    "job": ("", "job.html", job_detail.page),
    "node": ("", "node.html", node.page),
    "entity": ("", "entity.html", entity.page),
    "workflow": ("", "workflow.html", workflow.page),
}
"""Pages by path: the navigation label, the template, and the function that builds its variables."""
TABS: Final = (
    ("", "changes"),
    ("jobs", "job-types"),
    ("failures",),
    ("queue", "work"),
    ("workflows", "approvals"),
    ("schedule",),
    ("nodes",),
)
"""The paths under each tab. The tab has the label of the first, and opens it."""
FORM_MAX_BYTES: Final = 64 << 10
COMMAND_MAX_BYTES: Final = 8 << 20
"""The size of an operator's form, which may have the ids of all jobs that a search has found."""
_CACHED_S: Final = 3_600
_NO_HOST: Final = (
    "no such host is served here: {!r}. If it is the dashboard's name, add it to its hosts (--host). If "
    "a proxy changed the Host header, have it pass on the browser's; in nginx: "
    "proxy_set_header Host $http_host;"
)


class Installation(NamedTuple):
    """The name and colour in each page's header. The name may be empty."""

    name: str = ""
    colour: str = COLOURS[0]

    @property
    def icon(self) -> str:
        """The favicon's file name."""
        return "pin.svg" if self.colour == COLOURS[0] else f"pin-{self.colour}.svg"


UNNAMED: Final = Installation()


def installation_of(name: str | None, colour: str | None) -> Installation:
    """Validate the settings, using defaults for None.

    Raises:
        UsageError: The name is too long or not printable, or the colour is unknown.
    """
    name, colour = (name or "").strip(), colour or UNNAMED.colour
    if len(name) > NAME_MAX or not name.isprintable():
        raise InvalidArgument(
            f"the installation's name is one line of {NAME_MAX} characters at most, such as "
            f"production, not {name[:100]!r}"
        )
    if colour not in COLOURS:
        raise UnknownOption(
            f"the dashboard has no colour {colour!r}{did_you_mean(colour, COLOURS)}; use {', '.join(COLOURS)}"
        )
    return Installation(name, colour)


class Files:
    """The static files, read once.

    Attributes:
        version: A hash of all files. It is part of their URLs, so that browsers can cache them.
    """

    def __init__(self) -> None:
        found = sorted((files("callboard.web") / "static").iterdir(), key=lambda one: one.name)
        self._bytes = {one.name: one.read_bytes() for one in found if PurePosixPath(one.name).suffix in _MEDIA_TYPES}
        self.version = hashlib.sha256(b"".join(self._bytes.values())).hexdigest()[:12]

    def get(self, name: str) -> tuple[bytes, str] | None:
        """Return a file's content and media type, or None if it does not exist."""
        return (self._bytes[name], _MEDIA_TYPES[PurePosixPath(name).suffix]) if name in self._bytes else None

    def of(self, template: str, suffix: str) -> list[str]:
        """Return the names of a page's styles (`.css`) or scripts (`.js`), shared ones first."""
        names = dict.fromkeys(f"{stem}{suffix}" for stem in (*_SHARED_FILES, PurePosixPath(template).stem))
        return [name for name in names if name in self._bytes]


def app(  # noqa: PLR0913 - one keyword per setting
    store: str = DEFAULT_STORE,
    cluster: str | None = None,
    *,
    login: Login,
    hosts: Collection[str] = (),
    cluster_key: str | None = None,
    arguments: str = "read",
    masks: Collection[str] = (),
    name: str | None = None,
    colour: str | None = None,
) -> Starlette:
    """Create the web dashboard, to mount in your own application or serve by itself.

    Args:
        store: The store's address, as for `callboard.Client`.
        cluster: The cluster backend's address, if it is not the store's own database.
        login: A function that takes a Starlette request and returns a user name and a role ("read", "operate" or
            "delete"), or None to deny access. It may be async. Otherwise it runs in a thread and may block.
        hosts: Allowed host names, such as "board.example.org". If empty, the enclosing application must check them. A
            host with a port ("board.example.org:8080") is also accepted as the origin of forms, which is needed behind
            a proxy that rewrites the Host header.
        cluster_key: The key that authenticates the nodes' messages, if they use one.
        arguments: The lowest role that may see job arguments, results, output and error messages.
        masks: Names of arguments, headers and fields to mask on every page, such as "iban" or "card_*". Passwords,
            secrets, tokens and the names in the setting `web_masks` are always masked.
        name: The installation's name, such as "production", shown on every page and confirmation. At most 40
            characters.
        colour: The header's colour: "green" (the default), "red", "amber", "blue", "violet" or "grey".

    Returns:
        An ASGI application.

    Raises:
        UsageError: An address, the role, the name or the colour is invalid.
    """
    seeing, installation = role_of(arguments), installation_of(name, colour)
    client = Client(store, cluster, cluster_key=cluster_key)
    return Site(client, login, seeing=seeing, masks=own_masks(masks), installation=installation).application(hosts)


class Site:
    """The dashboard of one cluster."""

    def __init__(
        self,
        client: Client,
        login: Login,
        passwords: Passwords | None = None,
        *,
        seeing: Role = Role.READ,
        masks: Collection[str] = (),
        installation: Installation = UNNAMED,
    ) -> None:
        """Set up the dashboard. The store is not read until the first request.

        Args:
            client: The cluster's client.
            login: See `app`.
            passwords: If given, unauthenticated users can sign in with a password.
            seeing: The lowest role that may see job payloads.
            masks: See `app`.
            installation: The name and colour in the header.
        """
        self._installation = installation
        self._client = client
        self._login = login
        self._payload_role = seeing
        self._masks = patterns_with(masks)
        self._passwords = passwords
        self._hosts: frozenset[str] = frozenset()
        self._reads = Reads()
        self._kept = Kept()
        self._tasks = Tasks(self._reads.renew)
        self._templates = Environment(
            loader=PackageLoader("callboard.web"),
            autoescape=True,
            trim_blocks=True,
            lstrip_blocks=True,
            undefined=StrictUndefined,
        )
        self._files = Files()

    def application(self, hosts: Collection[str]) -> Starlette:
        """Build the ASGI application with its middleware."""
        typed = frozenset(host_typed(host) for host in hosts)
        names = frozenset(host_of(host) for host in typed)
        self._hosts = typed - names  # those with a port
        page = partial(Route, name="page")  # an older Starlette fails to name a partial on Python 3.14
        routes = [page(f"/{path}", partial(self._page, path, self._answer)) for path in PAGES]
        routes += [page(f"/jobs.{kind}", partial(self._page, kind, self._export)) for kind in KINDS]
        routes.append(page(f"/{restarts.PAGE}", partial(self._page, restarts.PAGE, self._confirm)))
        return Starlette(
            routes=[
                *routes,
                Route("/order", self._command, methods=["POST"]),
                Route("/static/{name}", self._file),
                *(
                    [
                        Route("/sign-in", self._sign_in_form),
                        Route("/sign-in", self._sign_in, methods=["POST"]),
                        Route("/sign-out", self._sign_out, methods=["POST"]),
                    ]
                    if self._passwords
                    else []
                ),
            ],
            middleware=[Middleware(Rules, hosts=names)],
            exception_handlers={RefusedError: _refused, UsersFileError: _refused, InvalidArgument: _refused},
        )

    async def _file(self, request: Request) -> Response:
        found = self._files.get(request.path_params["name"])
        if found is None:
            return PlainTextResponse("there is no such file", 404)
        return Response(found[0], media_type=found[1], headers={"Cache-Control": f"public, max-age={_CACHED_S}"})

    def _call_login(self, request: Request) -> Any:
        """Call `login`. This is outside Django's request cycle, so broken connections must be closed here."""
        if not uses_django():
            return self._login(request)
        with django_connections(request):
            return self._login(request)

    async def _authenticate(self, request: Request) -> Person | None:
        found = await run_in_threadpool(self._call_login, request)  # it may query a database
        who = await found if inspect.isawaitable(found) else found
        if who is None:
            return None
        role = role_of(who[1])
        return Person(printable(who[0])[:BY_MAX], role, sees=role >= self._payload_role, masks=self._masks)

    def _unauthenticated(self, request: Request, query: Mapping[str, str]) -> Response:
        """Redirect an unauthenticated user to the sign-in page, remembering the requested page."""
        if self._passwords is None:
            raise RefusedError("you do not have permission to view this page")
        return RedirectResponse(Links.of(request).page("sign-in", **query), 303)

    def _check_origin(self, request: Request, what: str) -> None:
        """Raise RefusedError for a cross-origin request."""
        if not is_ours(request.headers, (*self._hosts, *RequestOrigin.of(request.scope).hosts)):
            raise RefusedError(origin_error(request.headers, what))

    def _context(self, request: Request, person: Person) -> PageContext:
        return PageContext(
            self._client,
            self._reads.round(),
            self._kept,
            self._tasks,
            person,
            Times.of(request),
            Links.of(request),
            single_values(request.query_params.multi_items()),
        )

    async def _page(
        self, path: str, answer: Callable[[str, Request, PageContext], Response], request: Request
    ) -> Response:
        person = await self._authenticate(request)
        if person is None:
            page = "jobs" if path in KINDS else path  # a download would leave the sign-in page on screen
            return self._unauthenticated(request, asked_for(page, request.query_params))
        context = self._context(request, person)
        try:
            return await run_in_threadpool(answer, path, request, context)
        except QueueError as error:
            variables = errors.of_page(context, error, "jobs" if path in KINDS else path, is_live=path in PAGES)
            return await run_in_threadpool(self._failed, context, error, variables)

    def _answer(self, path: str, request: Request, context: PageContext) -> Response:
        """Return the page, or 304 if the browser's copy is current."""
        key = (
            path,
            str(request.query_params),
            context.person,
            context.times.name,
            context.times.is_local,
            context.to.root,
        )
        try:
            body = context.reads.get(key, lambda: self._draw(path, context))
        except ElsewhereError as elsewhere:
            return RedirectResponse(str(elsewhere), 303)
        etag = hashlib.sha256(body).hexdigest()[:32]
        headers = {"ETag": f'"{etag}"', "Cache-Control": "private, no-cache"}
        # Compressing proxies change the ETag: nginx to W/"mark", Apache and Caddy to "mark-gzip".
        if etag in request.headers.get("if-none-match", ""):
            return Response(status_code=304, headers=headers)
        return Response(body, media_type="text/html", headers=headers)

    def _export(self, kind: str, _: Request, context: PageContext) -> Response:
        """Return the matching jobs as a download."""
        return StreamingResponse(
            export(context, kind),
            media_type=KINDS[kind],
            headers={"Content-Disposition": f'attachment; filename="jobs.{kind}"', "Cache-Control": "no-store"},
        )

    def _confirm(self, path: str, _: Request, context: PageContext) -> Response:
        """Return the preview of a fork or rerun. It is neither cached nor refreshed: its form has the fork's id."""
        return _uncached(self._render(f"{path}.html", context, **restarts.page(context)))

    def _draw(self, path: str, context: PageContext) -> bytes:
        title, template, page = PAGES[path]
        tab = {"job": "jobs", "entity": "jobs", "node": "nodes", "workflow": "workflows"}.get(path, path)
        frame: dict[str, object] = {"title": title, "tab": tab, "has_subtabs": bool(title), "snapshot": context.now}
        frame["outcomes"] = self._tasks.outcomes(path, context.query)
        return self._render(template, context, **{**frame, **page(context)})

    def _render(self, template: str, context: PageContext, **more: Any) -> bytes:
        base = {
            "signs": self._passwords is not None,
            "context": context,
            "to": context.to,
            "at": context.times.at,
            "tab": "-",
            "has_subtabs": False,
            "marks_of_minutes": partial(marks_of_minutes, context),
            "version": self._files.version,
            "every": FRESH_S,
            "snapshot": None,
            "retries": False,
            "outcomes": (),
            "may_ask": _may_ask,
            "Role": Role,
            "tabs": TABS,
            "labels": {path: page[0] for path, page in PAGES.items()},
            "styles": self._files.of(template, ".css"),
            "scripts": self._files.of(template, ".js"),
            "may_give": partial(_may_run, context),
            "installation": self._installation,
        }
        return self._templates.get_template(template).render({**base, **more}).encode()

    def _failed(self, context: PageContext, error: QueueError, variables: Mapping[str, Any]) -> Response:
        return _uncached(self._render("failed.html", context, **variables), errors.status_of(error))

    async def _sign_in_form(self, request: Request, target: str | None = None, name: str = "") -> Response:
        """Show the sign-in form. After a wrong password, `target` is the page that the user asked for."""
        wrong, query = target is not None, request.query_params
        body = self._render(
            "signin.html",
            self._context(request, ANYBODY),
            title="Sign in",
            wrong=wrong,
            name=name,
            place=query.get("to", "") if target is None else target,
            late=query.get("late") == "yes",
        )
        return _uncached(body, 403 if wrong else 200)

    async def _sign_in(self, request: Request) -> Response:
        self._check_origin(request, "you can sign in only")
        fields = await _form(request)
        target, name = fields.get("to", ""), fields.get("name", "").strip()
        cookie = await self._passwords.begin(name, fields.get("password", "")) if self._passwords else None
        if cookie is None:
            return await self._sign_in_form(request, target, name)
        to = Links.of(request)
        answer = RedirectResponse(goes_on(to, target, [*PAGES, restarts.PAGE]), 303)
        answer.set_cookie(*cookie, **_cookie(request, to))
        return answer

    async def _sign_out(self, request: Request) -> Response:
        self._check_origin(request, "you can sign out only")
        to = Links.of(request)
        answer = RedirectResponse(to.page("sign-in"), 303)
        for name in self._passwords.end(request) if self._passwords else ():
            answer.delete_cookie(name, **_cookie(request, to))
        return answer

    async def _command(self, request: Request) -> Response:
        """Run an admin command if the request is same-origin and the user is authorised."""
        self._check_origin(request, "admin commands are accepted only")
        person = await self._authenticate(request)
        fields = await _form(request, COMMAND_MAX_BYTES if person and person.role >= Role.OPERATE else FORM_MAX_BYTES)
        if person is None:
            page, _, query = errors.origin_of(Links(""), fields).lstrip("/").partition("?")
            return self._unauthenticated(request, {**asked_for(page, dict(parse_qsl(query))), "late": "yes"})
        return await run_in_threadpool(self._run_command, self._context(request, person), fields)

    def _run_command(self, context: PageContext, fields: Mapping[str, str]) -> Response:
        try:
            command = order_of(fields)
            if not context.may(command.role):
                return PlainTextResponse(
                    f"{context.person.name} may not do this: it needs the role {command.role.name.lower()}", 403
                )
            answer = submit(context, command, fields)
        except QueueError as error:
            self._reads.renew()  # the page may have been out of date
            return self._failed(context, error, errors.of_command(context, error, fields))
        if isinstance(answer, Ask):
            variables = {"ask": answer, "back": command.back(context.to, fields), "mistyped": fields.get("typed")}
            return _uncached(self._render("ask.html", context, title=answer.label, **variables))
        return RedirectResponse(answer, 303)


def _may_run(context: PageContext, command: str) -> bool:
    """Return True if the user may run the command. Every button checks this, so none offers what would be denied."""
    return context.may(order_of({"order": command}).role)


def _may_ask(button: Ask) -> bool:
    """Return True if a question may follow the button."""
    return bool(button.question) or COMMANDS[button.order].preview is not None


def _uncached(html: bytes, status: int = 200) -> Response:
    return Response(html, status, media_type="text/html", headers={"Cache-Control": "no-store"})


def _cookie(request: Request, to: Links) -> dict[str, Any]:
    """Return the cookie's attributes: the dashboard's path, and `secure` if the user came over TLS.

    If the path is unknown, the browser's default applies.
    """
    secure = request.url.scheme == "https" or request.headers.get("origin", "").startswith("https://")
    path = None if to.root.startswith(".") else to.root or "/"
    return {"path": path, "httponly": True, "samesite": "lax", "secure": secure}


def _refused(_: Request, why: Exception) -> Response:
    """Return the reason as plain text, so that an administrator can see what is wrong with a broken users file."""
    status = 503 if isinstance(why, UsersFileError) else 400 if isinstance(why, InvalidArgument) else 403
    return PlainTextResponse(str(why), status)


async def _form(request: Request, max_bytes: int = FORM_MAX_BYTES) -> dict[str, str]:
    """Parse a form's fields. An oversized body gives none."""
    body = bytearray()
    async for part in request.stream():
        body += part
        if len(body) > max_bytes:
            return {}
    pairs = parse_qsl(body.decode("utf-8", "replace"), keep_blank_values=True)
    fields = single_values((name, value) for name, value in pairs if name != "id")
    if ids := [value for name, value in pairs if name == "id"]:
        fields["id"] = " ".join(ids)
    return fields


class Rules:
    """Middleware that checks the Host header and adds security headers."""

    def __init__(self, app: ASGIApp, hosts: Collection[str]) -> None:
        """Wrap an application. An empty `hosts` allows any host."""
        self._app = app
        self._hosts = hosts

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass the request on, or reject it."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        async def with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [
                    *message["headers"],
                    *((name.lower().encode(), value.encode()) for name, value in HEADERS.items()),
                ]
            await send(message)

        scope = {**scope, "path": without_slash(scope["path"], scope.get("root_path", ""))}
        host = next((value.decode("latin-1") for name, value in scope["headers"] if name == b"host"), "")
        if is_served(host, self._hosts):
            await self._app(scope, receive, with_headers)
        else:
            await PlainTextResponse(_NO_HOST.format(printable(host[:200])), 421)(scope, receive, with_headers)
