"""A crawl: jobs read lists and add a job for each page that they find; one more adds up what those return."""

from __future__ import annotations

import re
from http import HTTPStatus
from urllib.error import HTTPError
from urllib.parse import urljoin
from urllib.request import ProxyHandler, build_opener

import callboard
from callboard import Workflow, result

SITE = callboard.Limit("site", running=8, rate=200, per=1)
"""The limit of all jobs that ask the site."""
DIRECT = build_opener(ProxyHandler({}))


def get(url: str) -> str:
    """At a 429 nothing begins under the key for as long as the site says, and this job comes again, uncharged."""
    try:
        with DIRECT.open(url, timeout=30) as answer:
            return str(answer.read().decode())
    except HTTPError as error:
        with error:
            if error.code == HTTPStatus.TOO_MANY_REQUESTS:
                raise callboard.Throttled(after=int(error.headers["Retry-After"])) from error
            raise


@callboard.job(limit=SITE, max_attempts=3, retry_after=1)
def find_pages(url: str) -> None:
    """A later attempt adds only what it finds more."""
    links = re.findall(r'href="([^"]+)"', get(url))
    callboard.current_job().workflow.add("pages", [count_words.bind(urljoin(url, link)) for link in links])


@callboard.job(limit=SITE, max_attempts=3, retry_after=1)
def count_words(url: str) -> int:
    """Of one page."""
    return len(get(url).split())


@callboard.job
def add_up(counts: list[int]) -> str:
    """Runs once, when all pages are done."""
    return f"{sum(counts):,} words on {len(counts):,} pages"


def crawl(lists: list[str]) -> Workflow:
    """`pages` is empty at first."""
    flow = Workflow("crawl").add("pages", []).add("find", [find_pages.bind(url) for url in lists])
    return flow.add("total", add_up.bind(result("pages")), after="find")
