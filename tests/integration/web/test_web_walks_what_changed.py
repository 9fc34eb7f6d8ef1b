"""In a real browser, from the board's first page: who paused it, what changed at a minute, today against yesterday."""

from __future__ import annotations

from contextlib import closing

import pytest
from browser import ELEMENT, PHONE, WIDE, board, browsers
from changekit import a_bad_night
from clikit import Place
from kit import eventually

from callboard.backends.clock import SystemClock
from callboard.config.stores import open_store
from callboard.core.limits.stored_admission import read_key_limits
from callboard.core.records import KeyLimit

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a browser on a busy machine


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    made = Place(tmp_path_factory.mktemp("changes"))
    with closing(open_store(made.client.url, SystemClock())) as store:
        a_bad_night(store)
        for view in store.sessions():  # nobody would answer for them
            store.close_session(view.session)
    return made


@pytest.fixture(scope="module")
def url(place):
    with board(place, "--role", "operate") as found:
        yield found


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with browsers(tmp_path_factory.mktemp("browser")) as make:
        yield make()


@pytest.fixture
def window(browser, url):
    browser.open(url)
    yield browser
    assert not browser.complaints()


def point(window, minutes_ago, *then):
    """Move the pointer to a minute of the first line."""
    cell, width = window.run(
        "const one = document.querySelector('tbody .past:has(svg[data-v])');"
        "one.scrollIntoView({block: 'center'}); return [one, one.clientWidth]"
    )
    move = {
        "type": "pointerMove",
        "origin": {ELEMENT: cell[ELEMENT]},
        "y": 0,
        "x": round((30.5 - minutes_ago) / 60 * width),
    }
    window.ask(
        "POST",
        "/actions",
        actions=[
            {"type": "pointer", "id": "mouse", "actions": [move, *({"type": kind, "button": 0} for kind in then)]}
        ],
    )


def test_author_of_a_pause_is_shown_a_day_later(window):
    window.click("tbody a", "exports")
    window.until("li", "linus")
    assert "paused it" in window.one("li", "linus").text


def test_minute_links_to_its_changes_and_back(window, place):
    point(window, 12, "pointerDown", "pointerUp")
    window.until("h1", "charge began to fail: 3 minutes after version 2.14.0 came.")
    assert "changes?at=" in window.url
    assert "Only jobs that ran there fail." in window.one("#before li").text
    window.click("button", "Set it back to 30")
    window.click("dialog button", "Set it back to 30")
    window.until("#rest", "was 60 in 10 s")
    assert [row.limit for row in read_key_limits(place.client.store)] == [KeyLimit(None, 30, 10.0)]
    window.open(window.run("return document.querySelector('a[data-copy]').href"))
    window.until("h1", "charge began to fail")


def test_today_against_yesterday(window):
    window.click("nav a", "Changes")
    window.until(".next", "% against yesterday")
    window.click(".ranges a", "Day")
    window.until(".ranges [aria-current]", "Day")
    assert window.all("path.ghost")
    window.size(*PHONE)
    sideways = window.run("return document.documentElement.scrollWidth - innerWidth")
    window.size(*WIDE)
    assert sideways <= 0


def test_numbers_of_a_minute_survive_a_refresh(window, place):
    point(window, 30)
    numbers = "return [...document.querySelectorAll('.all .n, .ruler')].map((one) => one.textContent)"
    eventually(lambda: window.all(".ruler"), 30, "the ruler is there")
    place.client.limit("weekly", max_depth=5)
    window.until("tbody a", "weekly")
    *_, rate, _ = window.run(numbers)
    assert int(rate.replace(",", "")) > 1_200, "the last minutes had fewer"
