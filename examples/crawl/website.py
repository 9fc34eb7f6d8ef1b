"""A site to crawl, on this machine alone: lists of links, pages, and now and then "too many requests"."""

from __future__ import annotations

import threading
from collections import Counter
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import cast

LINKS = 100
"""On each list."""
BUSY_EVERY = 500
"""The first request for one of so many pages is refused."""


class Site(ThreadingHTTPServer):
    """Counts what it answers, by path."""

    request_queue_size = 128

    def __init__(self, pages: int) -> None:
        """Listen on a free port."""
        super().__init__(("127.0.0.1", 0), Answer)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.pages = pages
        self.lists = [f"{self.url}/list/{first}" for first in range(0, pages, LINKS)]
        self.served: Counter[str] = Counter()
        self.refused: set[str] = set()
        self._lock = threading.Lock()

    def answer(self, path: str) -> tuple[HTTPStatus, str]:
        """The status and the text."""
        kind, _, digits = path.lstrip("/").partition("/")
        if kind not in {"list", "page"} or not digits.isdecimal() or (number := int(digits[:9])) >= self.pages:
            return HTTPStatus.NOT_FOUND, ""
        if kind == "list":
            return HTTPStatus.OK, "".join(
                f'<a href="/page/{page}"></a>\n' for page in range(number, min(number + LINKS, self.pages))
            )
        with self._lock:
            if number % BUSY_EVERY == 0 and path not in self.refused:
                self.refused.add(path)
                return HTTPStatus.TOO_MANY_REQUESTS, ""
            self.served[path] += 1
        return HTTPStatus.OK, f"this is page {number}"


class Answer(BaseHTTPRequestHandler):
    """One request."""

    def do_GET(self) -> None:
        """Answer it."""
        status, text = cast("Site", self.server).answer(self.path)
        self.send_response(status)
        if status is HTTPStatus.TOO_MANY_REQUESTS:
            self.send_header("Retry-After", "1")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the base class's name
        """Say nothing."""
