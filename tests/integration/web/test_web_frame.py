"""The page frame: the viewer's time zone, the installation's name, static files and caching."""

from __future__ import annotations

import re

import pytest
from asgikit import Http
from webkit import OURS, Board, body, without_nodes

import callboard
import callboard.web
from callboard.config.sources import SETTINGS, Config
from callboard.core.errors import UsageError
from callboard.core.records import NewJob, ScheduleRow
from callboard.core.scheduling.schedule import tick_job_id
from callboard.core.scheduling.stored_cron import put_schedule
from callboard.web.application import COLOURS, PAGES
from callboard.web.graph import Step, graph
from callboard.web.standalone import site_of

RAIL = [path for path, (title, *_) in PAGES.items() if title]


@pytest.fixture
def url(monkeypatch):
    yield from without_nodes(monkeypatch)


@pytest.fixture
def board(url):
    board = Board(url, name="ada")
    tick = NewJob(tick_job_id("books", 0), "close", "emails", body())
    put_schedule(board.client.store, ScheduleRow("books", "0 3 1 1 *", "UTC", "skip", 60.0, tick, 0))
    return board


@pytest.mark.ci
@pytest.mark.parametrize(
    ("cookie", "says", "fires"),
    [
        ("Asia%2FTokyo", "Times are yours: Asia/Tokyo", "12:00"),
        ("Asia/Tokyo", "Times are yours: Asia/Tokyo", "12:00"),
        ("Etc%2FGMT%2B2", "Times are yours: Etc/GMT+2", "01:00"),
        ("UTC", "Times are yours: UTC", "03:00"),
        *(
            (wrong, "Times are in UTC", "03:00")
            for wrong in ("", "Mars%2FBase", "Europe", "..%2Fx", "%00", "x" * 3_000)
        ),
    ],
    ids=lambda value: value[:20],
)
def test_times_use_the_browser_zone_or_are_labelled_otherwise(board, cookie, says, fires):
    page = board.http.get("/schedule", headers={"cookie": f"callboard_zone={cookie}"}).text
    assert says in page
    assert re.search(rf"<h1>Next is books, at [^<]*{fires}\.", page)


@pytest.mark.ci
@pytest.mark.parametrize("form", ['"{}"', 'W/"{}"', '"{}-gzip"', '"other", W/"{}"'])
def test_compressing_proxy_causes_no_page_to_be_resent(board, monkeypatch, form):
    """Nor does a page differ because the store was read again, a moment later."""
    instants = iter([1_800_000_000_123, 1_800_000_002_456])

    def reread():
        now_ms = next(instants)
        monkeypatch.setattr(type(board.client.store), "store_now_ms", lambda _: now_ms)
        board.site._reads.renew()

    reread()
    marks = {path: board.http.get(path).headers["etag"].strip('"') for path in ("/schedule", "/nodes")}
    reread()
    for path, mark in marks.items():
        assert board.http.get(path, headers={"If-None-Match": form.format(mark)}).status_code == 304, path
        assert board.http.get(path, headers={"If-None-Match": form.format("0" * 32)}).status_code == 200


def test_each_page_is_under_one_of_seven_tabs(board):
    def links(page, index):
        return re.findall(r'<a href="/([^"]*)"( aria-current)?[^>]*>([^<]*)', re.split(r"</?nav\b", page)[index])

    tabs = {path: label for path, _, label in links(board.page(), 1)}
    assert list(tabs.values()) == ["Overview", "Jobs", "Failures", "Queues", "Workflows", "Cron", "Nodes"]
    for path in RAIL:
        (tab,) = (href for href, is_current, _ in links(board.page(path), 1) if is_current)
        assert path == tab or path in [href for href, _, _ in links(board.page(tab), 3)]


@pytest.mark.ci
def test_each_page_has_its_files(board):
    for path in RAIL:
        names = re.findall(r'(?:href|src)="(/static/[^"]*)"', board.page(path))
        assert [board.http.get(name).status_code for name in names] == [200] * len(names)
        own = f"/static/{PAGES[path][1].removesuffix('.html')}.css"
        assert any(name.startswith(own) for name in names) == (board.http.get(own).status_code == 200), path


@pytest.mark.ci
def test_the_installation_is_named_on_each_page_and_in_each_question(url, tmp_path):
    config = Config(
        {"web_hosts": ("board",), "web_role": "operate"},
        {"CALLBOARD_WEB_NAME": "<prod>", "CALLBOARD_WEB_COLOUR": "red"},
        tmp_path,
    )
    mounted = callboard.web.app(url, login=lambda _: ("ada", "operate"), name="<prod>", colour="red")
    for http in (Http(site_of(config, callboard.Client(url))[0]), Http(mounted)):
        asked = http.post("/order", data={"order": "pause", "queue": "emails"}, headers=OURS).text
        assert "&lt;prod&gt;" in asked.partition("<main")[2]
        for page in (asked, http.get("/").text, http.get("/job?id=none").text):
            assert "<title>&lt;prod&gt; · " in page
            assert 'data-colour="red"' in page
            assert "static/pin-red.svg" in page


def test_each_colour_has_a_style_and_an_icon(board):
    assert SETTINGS["web_colour"].choices == COLOURS
    styles = board.page("static/board.css")
    for colour in COLOURS[1:]:
        assert f'[data-colour="{colour}"]' in styles
        assert board.page(f"static/pin-{colour}.svg").startswith("<svg")


@pytest.mark.parametrize(
    ("how", "says"),
    [({"colour": "gray"}, "'grey'"), ({"name": "x" * 41}, "40 characters"), ({"name": "a\nb"}, "one line")],
)
def test_wrong_name_or_colour_is_reported_at_once(url, how, says):
    with pytest.raises(UsageError, match=says):
        callboard.web.app(url, login=lambda _: None, **how)


def test_a_workflow_s_drawing_is_open_to_screen_readers():
    """An image would hide its links from them."""
    drawn = graph({"fetch": Step((), "running", "runs", "/a"), "store": Step(("fetch",), "waits", "waits", "/b")})
    assert 'role="group"' in drawn
    assert re.findall("<title>(.*?)</title>", drawn) == ["fetch: runs", "store: waits; after fetch"]


@pytest.mark.ci
def test_buttons_name_their_subject_and_their_absence_is_explained(board, url):
    assert re.findall(r'<button[^>]*aria-label="([^"]*)"', board.page("schedule")) == [
        "Run now: books",
        "Pause: books",
        "Remove: books",
    ]
    assert "admin commands need the role operate" in Board(url, "read").page("schedule")
    assert "admin commands need the role" not in board.page("schedule")
