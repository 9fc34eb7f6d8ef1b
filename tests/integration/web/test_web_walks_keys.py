"""In a real browser, in four clicks from the first page: stop all that calls an API."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from browser import WIDE, board, browsers
from clikit import Place
from kit import eventually
from pasts import keys_minute, pools_minute, write

from callboard.core.monitoring.rollups import KeyUse

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a browser on a busy machine


def an_hour(store):
    now = store.store_now_ms() // 60_000
    write(
        store,
        [
            entry
            for ago in range(1, 60)
            for entry in (
                keys_minute(
                    now - ago, {"stripe": KeyUse(27 + ago * 5 % 7, 70 - ago), "account:*": KeyUse(11 + ago % 3, ago)}
                ),
                pools_minute(now - ago, [("default", "wait_for", 30, 9.0), ("emails", "send_email", 900, 0.05)]),
            )
        ],
    )


def test_stop_all_that_calls_an_api(tmp_path):
    place = Place(tmp_path)
    with (
        place.client as client,
        place.node("--executor", "thread", "--queue", "emails:2", "--queue", "default:2"),
        board(place, "--role", "operate") as url,
        browsers(tmp_path) as browser,
    ):
        an_hour(client.store)
        client.limit_key("account:*", running=0)
        runs = client.push_named("wait_for", {"path": "go"}, limit="stripe")
        eventually((tmp_path / "go.started").exists, 20, "one job has the key")
        ids = [client.push_named("wait_for", {"path": "go"}, limit="stripe")]
        ids += [client.push_named("send_email", {"to": to}, limit="stripe") for to in ("ada", "bob")]
        for key in ("account:17", "account:17", "account:4"):
            client.push_named("send_email", {"to": "eve"}, limit=key)
        window = browser()
        window.size(*WIDE)
        window.open(url)
        window.click("nav a", "Queues")
        window.click("nav a", "Limits")
        window.click('a[aria-label="Stop: stripe"]')
        window.one("input[name=reason]").type("503 from their side")
        pictures(window, "key")
        window.click("#stop button")
        window.until("#toast", "3 jobs wait")
        window.until("tr.stopped", "503 from their side")
        pictures(window, "work")
        (tmp_path / "go").touch()
        window.until("tr.stopped", "0 of 1")
        eventually(lambda: client.store.job(runs).state.name == "COMPLETED", 20, "what ran has ended")
        assert {state.name for state in client.store.job_states(ids).values()} == {"WAITING"}
        window.click("#toast button", "Undo")
        eventually(
            lambda: {state.name for state in client.store.job_states(ids).values()} == {"COMPLETED"}, 20, "all have run"
        )
        assert window.complaints() == []


def pictures(window, name):
    """Nothing scrolls sideways on a phone."""
    for width, height in ((390, 1_100), WIDE):
        window.size(width, height)
        assert window.run("return document.documentElement.scrollWidth <= innerWidth")
        if folder := os.environ.get("CALLBOARD_PICTURES"):
            window.picture(Path(folder, f"{name}{'-phone' * (width == 390)}.png"))
