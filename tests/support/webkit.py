"""The board's pages on a store without nodes, and requests to one that is served."""

from __future__ import annotations

import re
import urllib.request
import uuid
from contextlib import contextmanager
from html import unescape
from urllib.error import HTTPError
from urllib.parse import urlencode

from asgikit import Http

import callboard
from callboard.core.body import encode_body
from callboard.web.application import Site
from callboard.web.server import WebServer

EVIL = "<script>alert('evil')</script><b onclick=\"evil()\">&amp;"
OURS = {"sec-fetch-site": "same-origin"}


def body(**arguments):
    """A job's body, as a program's push makes it."""
    return encode_body("any", arguments, {"t": [EVIL], "h": {EVIL: EVIL}})


@contextmanager
def served(app, address="127.0.0.1:0"):
    server = WebServer(app, address)
    server.start()
    try:
        yield server.url
    finally:
        server.stop()


def without_nodes(monkeypatch):
    """The address of a store whose nodes are made up: nobody is asked, as nobody would answer."""
    monkeypatch.setattr(callboard.Client, "_ask_each", lambda *_: {})
    address = f"memory://{uuid.uuid4().hex}"
    yield address
    callboard.connect(address).close()


class Board:
    """The pages for one who may do this."""

    def __init__(self, url, role="delete", name=EVIL, **how):
        self.client = callboard.Client(url)
        self.site = Site(self.client, lambda _: (name, role), **how)
        self.http = Http(self.site.application(()))

    def page(self, path="", **query):
        answer = self.http.get(f"/{path}", params=query)
        assert answer.status_code == 200, answer.text
        return answer.text

    def give(self, order, headers=None, **fields):
        return self.http.post("/order", data={"order": order, **fields}, headers=OURS if headers is None else headers)

    def confirm(self, order, **fields):
        """Press a button, and say yes to its question."""
        question = self.give(order, **fields)
        return self.give(**answer_to(question.text)) if question.status_code == 200 else question


def hidden_fields(form):
    return {name: unescape(value) for name, value in re.findall(r'type="hidden" name="([\w-]+)" value="([^"]*)"', form)}


def answer_to(question):
    """The fields that say yes on a question's page."""
    number = re.search(r"Type (\d+) to go on", question)
    return hidden_fields(question) | ({"typed": number[1]} if number else {})


class _Stays(urllib.request.HTTPRedirectHandler):
    """Follows no redirect."""

    def redirect_request(self, *_):
        return None


DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}), _Stays)


def ask(url, fields=None, **headers):
    """Status, headers and text of an answer."""
    data = None if fields is None else urlencode(fields).encode()
    request = urllib.request.Request(url, data, {name.replace("_", "-"): value for name, value in headers.items()})  # noqa: S310 - our own
    try:
        with DIRECT.open(request, timeout=30) as answer:
            return answer.status, answer.headers, answer.read().decode()
    except HTTPError as error:
        with error:
            return error.code, error.headers, error.read().decode()
