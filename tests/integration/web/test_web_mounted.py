"""The board within other applications: below a path of theirs, with their login."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import uuid

import pytest
from asgikit import Http
from fastapi import FastAPI
from kit import ROOT
from starlette.applications import Starlette
from starlette.routing import Mount

import callboard
import callboard.web
from callboard.core.errors import UnknownOption
from callboard.core.records import NewJob
from callboard.web.application import PAGES

OURS = {"sec-fetch-site": "same-origin"}


@pytest.fixture
def url():
    address = f"memory://{uuid.uuid4().hex}"
    callboard.Client(address).store.push([NewJob("j", "any", "emails", b"\x81\xa1a\x80")])
    yield address
    callboard.connect(address).close()


def by_header(request):
    """An application's login."""
    name = request.headers.get("x-user")
    return (name, "operate") if name else None


async def by_header_later(request):
    return by_header(request)


def in_fastapi(board):
    app = FastAPI()
    app.mount("/ops/board", board)
    return app


def in_starlette(board):
    return Starlette(routes=[Mount("/ops", Starlette(routes=[Mount("/board", board)]))])


def in_litestar(board):
    """Imitate Litestar's `@asgi("/ops/board", is_mount=True)`: it takes the path away, and adds a slash."""

    async def app(scope, receive, send):
        path = scope["path"].removeprefix("/ops/board").rstrip("/") + "/"
        await board({**scope, "path": path}, receive, send)

    return app


@pytest.mark.ci
@pytest.mark.parametrize("mounted", [in_fastapi, in_starlette, in_litestar])
@pytest.mark.parametrize("login", [by_header, by_header_later])
def test_below_a_path_all_ways_lead_to_its_pages(url, mounted, login):
    http = Http(mounted(callboard.web.app(url, login=login)), {"x-user": "ada"})
    seen = {"/ops/board/"}
    for path in PAGES:
        if path != "job":
            seen |= set(re.findall(r'(?:href|src|action)="([^"?#]+)', http.get(f"/ops/board/{path}").text))
    assert len(seen) > len(PAGES)
    for place in seen:
        assert place.startswith("/ops/board/"), place
        assert http.get(place).status_code in {200, 404, 405}, place
        assert http.get(place).status_code == http.get(f"{place.rstrip('/')}/").status_code, place
    done = http.post("/ops/board/order", data={"order": "pause", "queue": "emails", "sure": "yes"}, headers=OURS)
    assert (done.status_code, done.headers["location"]) == (303, "/ops/board/queue?name=emails")
    assert http.get("/ops/board/", headers={"x-user": ""}).status_code == 403


def test_login_with_an_unknown_role_is_reported(url):
    http = Http(callboard.web.app(url, login=lambda _: ("ada", "admin")))
    with pytest.raises(UnknownOption, match="there is no role 'admin'"):
        http.get("/")


DJANGO = """
import django
from django.conf import settings
settings.configure(
    SECRET_KEY="x", ALLOWED_HOSTS=["*"], ROOT_URLCONF="urls", USE_TZ=True,
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "app.db"}},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions"])
django.setup()
from django.contrib.auth import BACKEND_SESSION_KEY, HASH_SESSION_KEY, SESSION_KEY
from django.contrib.auth.models import User
from django.contrib.sessions.backends.db import SessionStore
from django.core.management import call_command
call_command("migrate", verbosity=0)

def cookie(name, staff):
    user = User.objects.create_user(name, password="x", is_staff=staff)
    session = SessionStore()
    session[SESSION_KEY], session[HASH_SESSION_KEY] = str(user.pk), user.get_session_auth_hash()
    session[BACKEND_SESSION_KEY] = "django.contrib.auth.backends.ModelBackend"
    session.save()
    return {"sessionid": session.session_key}

known, stranger = cookie("ada", True), cookie("eve", False)
from asgikit import Http
import asgi
http = Http(asgi.application)
print(http.get("/hello").text)
for cookies in (known, stranger, {}):
    answer = http.get("/board/", headers={"cookie": "; ".join(map("=".join, cookies.items()))})
    print(answer.status_code, "ada <i>operator</i>" in answer.text)
"""


@pytest.mark.slow
def test_the_manual_s_way_into_django(tmp_path):
    page = (ROOT / "examples/frameworks/README.md").read_text()
    block = re.search(r"<!-- file: asgi.py -->\n```python\n(.*?)```", page, re.DOTALL)
    (tmp_path / "asgi.py").write_text(block[1])
    (tmp_path / "urls.py").write_text(
        "from django.http import HttpResponse\nfrom django.urls import path\n"
        "urlpatterns = [path('hello', lambda _: HttpResponse('hello from Django'))]\n"
    )
    (tmp_path / "program.py").write_text(DJANGO)
    done = subprocess.run(
        [sys.executable, "program.py"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
    )
    assert done.stdout.splitlines() == ["hello from Django", "200 True", "403 False", "403 False"], done.stderr
