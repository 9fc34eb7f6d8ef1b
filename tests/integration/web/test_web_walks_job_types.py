"""The costliest job type: found in a real browser, from the board's first page."""

from __future__ import annotations

import os

import pasts
import pytest
from browser import WIDE, board, browsers
from clikit import Place
from kit import ROOT

from callboard.web.job_stats import SHOWN

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a browser on a busy machine
EVIL = "<img src=x onerror=alert(1)>"


def two_days(store):
    """Since a quarter of an hour `charge` is slow, and fails; there are twice as many receipts as yesterday."""
    now = store.store_now_ms() // 60_000
    entries = [pasts.pools_minute(now - 300, [("night", f"report_{number}", 1, 1.0) for number in range(SHOWN)])]
    for ago in (*range(1, 55), *range(1_436, 1_501)):
        charge = (105, 10.0, 47, "TimeoutError") if ago < 15 else (152, 0.4)
        entries.append(
            pasts.pools_minute(
                now - ago,
                [
                    ("live-charges", "charge", *charge),
                    ("video", "render_video", 1, 200.0 + ago % 7 * 5),
                    ("emails", "send_receipt", 1_970 if ago < 60 else 985, 0.03),
                    ("imports", EVIL, 126, 0.7),
                ],
            )
        )
    pasts.write(store, entries)
    pasts.fold_all(store)


def keep(window, name, width):
    """For the manual: tests/README.md says how."""
    window.size(width, 700)
    assert window.run("return document.documentElement.scrollWidth <= innerWidth"), "it scrolls sideways"
    if folder := os.environ.get("CALLBOARD_PICTURES"):
        window.picture(ROOT / folder / f"board-{name}.png")
    window.size(*WIDE)


def test_two_clicks_show_the_costliest_job_type(tmp_path):
    place = Place(tmp_path)
    place.push("boom")  # which makes the store
    with place.client as client:
        two_days(client.store)
    with board(place) as url, browsers(tmp_path) as browser:
        window = browser()
        window.open(url)
        window.click("nav a", "Jobs")
        window.click("nav a", "Job types")
        window.until("h1", "charge takes 55 % of all job time")
        first = " ".join(window.one("#types tbody tr").text.split())
        assert first == "charge live-charges 55 % 152 9.4 s 8 % 23 times as long as yesterday fails with TimeoutError"
        assert ("twice as many as yesterday" in window.text, EVIL in window.text) == (True, True)
        assert len(window.all("#types .ghost")) == 4
        keep(window, "job-types", 1_440)
        keep(window, "job-types-narrow", 390)
        window.click(".ranges a", "Week")
        window.until("main", "Nothing is known of the week before")
        assert len(window.all("#types tbody tr")) == SHOWN
        window.click("a", "Show all job types")
        window.until("#types", "report_9")
        assert window.complaints() == []
