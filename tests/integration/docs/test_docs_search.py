"""`make site` builds the manual, and in a real browser its search leads from the field's words to the right pages."""

from __future__ import annotations

import re
import runpy
import shutil
import subprocess
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit

import pytest
from browser import PHONE, WAIT_S, WIDE, browsers
from kit import ROOT, eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

BUILD_S = 900
PAGE_OF = {
    "concurrency": "jobs/limits",
    "rate limit": "jobs/limits",
    "multi-tenant": "jobs/limits",
    "retry": "jobs/retries",
    "backoff": "jobs/retries",
    "dead letter": "jobs/retries",
    "priority": "jobs/(jobs|queues)",
    "idempotency": "guarantees",
    "periodic": "jobs/scheduling",
    "durable": "durable/durable",
    "saga": "durable/sagas",
    "signal": "durable/(durable|messages)",
    "webhook": "durable/durable",
    "fan-out": "durable/workflows",
    "batching": "integrations/models|durable/messages",
    "cancel in progress": "durable/messages|jobs/pushing",
    "graceful shutdown": "production/deployment",
    "streaming": "durable/messages",
    "push_many": "api/queue",
}
DIALOG = "[...document.body.children].find(one => one.shadowRoot)?.shadowRoot"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("manual") / "site"
    done = subprocess.run(
        ["make", "site", f"SITE={folder}"], cwd=ROOT, capture_output=True, text=True, timeout=BUILD_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return folder


@pytest.fixture(scope="module")
def address(site):
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=site)) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with browsers(tmp_path_factory.mktemp("browser")) as make:
        yield make()


def search(browser, address: str, words: str) -> list[str]:
    """Return the links that the search shows, best first."""
    browser.open(f"{address}/index.html")
    eventually(lambda: browser.run(f"return !!{DIALOG}?.querySelector('input')"), WAIT_S, "the search has loaded")
    browser.click(".md-search__button")
    eventually(lambda: browser.run(f"return {DIALOG}.activeElement?.tagName == 'INPUT'"), WAIT_S, "the search is open")
    browser.devtools("Input.insertText", text=words)  # at once, so that no results are those of half a word
    return eventually(
        lambda: browser.run(f"return [...{DIALOG}.querySelectorAll('ol a')].map(one => one.href)"),
        WAIT_S,
        f"results for {words}",
    )


def test_each_word_leads_to_its_page_first_or_second(browser, address):
    found = {words: [urlsplit(link).path for link in search(browser, address, words)[:2]] for words in PAGE_OF}
    assert {
        words: pages
        for words, pages in found.items()
        if not any(re.fullmatch(rf"/({PAGE_OF[words]})\.html", page) for page in pages)
    } == {}
    assert browser.complaints() == []


def test_pages_show_their_pictures_and_fit_a_phone(browser, address):
    browser.size(*PHONE)
    try:
        for page in ("production/dashboard", "index", "api/queue"):
            browser.open(f"{address}/{page}.html")
            assert browser.run("return [...document.images].every(one => one.naturalWidth)"), page
            assert browser.run("return document.documentElement.scrollWidth <= innerWidth"), page
    finally:
        browser.size(*WIDE)


def test_each_public_name_has_its_entry(site):
    subjects = runpy.run_path(str(ROOT / "tools" / "docs" / "make_site.py"))["subjects"](ROOT)
    entries = {name for page in (site / "api").glob("*.html") for name in re.findall(r' id="(.*?)"', page.read_text())}
    assert {"callboard.Queue.push", *(name for names in subjects.values() for name in names)} - entries == set()


def test_links_lead_somewhere_and_nothing_is_loaded_from_other_hosts(site):
    pages = {page: page.read_text() for page in site.rglob("*.html") if page.name != "404.html"}
    for page, text in pages.items():
        assert not re.findall(r'(?: src|<link[^>]* href)="(?:\w+:)?//', text), page
        for path, anchor in set(re.findall(r' (?:href|src)="(?!\w+:)([^"#]*)#?([^"]*)"', text)):
            target = (page.parent / unquote(path)).resolve() if path else page
            assert target.exists(), (page, path)
            assert not anchor or f'id="{unquote(anchor)}"' in pages[target], (page, path, anchor)
    assert all((site / path).is_file() for path in re.findall(r"\]\((.*?)\)", (site / "llms.txt").read_text()))


@pytest.mark.usefixtures("site")  # it installs the tools
@pytest.mark.parametrize(("anchor", "argument"), [("wrong", "job"), ("api", "wrong")])
def test_a_wrong_anchor_or_docstring_fails_the_build(anchor, argument, tmp_path):
    shutil.copytree(ROOT / "docs", tmp_path / "docs", ignore=shutil.ignore_patterns("*.md", "internals", "pictures"))
    (tmp_path / "docs" / "index.md").write_text(f"# Shop\n\nSee [the API](reference/api.md#{anchor}).\n")
    (tmp_path / "docs" / "reference/api.md").write_text("# API\n")
    shutil.copytree(ROOT / "tools/docs", tmp_path / "tools/docs")
    (tmp_path / "bootstrap").mkdir()
    (tmp_path / "bootstrap" / "__init__.py").write_text(
        f'def push(job: str):\n    """Push.\n\n    Args:\n        {argument}: A job.\n    """\n'
    )
    done = subprocess.run(
        [ROOT / ".venv/site/bin/python", "tools/docs/make_site.py", "site"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=BUILD_S,
        check=False,
    )
    assert done.returncode == 1
    assert "wrong" in done.stderr.replace(str(tmp_path), "")
    assert not (tmp_path / "site").exists()
