"""In a real browser, an operator finds why an agent's tool failed, and forks the job from there."""

import os
from pathlib import Path
from urllib.parse import unquote

import agentkit
import pytest
from browser import PHONE, WIDE, board, browsers
from clikit import Place
from kit import ROOT, eventually

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
PICTURES = os.environ.get("CALLBOARD_PICTURES")
ERROR = "the bank's certificate has expired"


def fail_a_turn(client):
    job_id = client.push_named("answer", {"message": "My teapot arrived broken"})
    client.queue.send(job_id, next(iter(client.queue.stream(job_id, timeout=120))).value["approve"], value=True)
    eventually(lambda: client.queue.job(job_id).state == "failed", 120, "the failure")
    return job_id


def check_widths(browser):
    for width, height in ((PHONE[0], 1_700), (1_440, 1_000), (WIDE[0], 850)):
        browser.size(width, height)
        assert browser.run("scrollTo(0, 0); return document.documentElement.scrollWidth") <= width
        if folder := os.environ.get("CALLBOARD_LOOK"):
            browser.picture(Path(folder, f"waterfall-{width}.png"))
    if PICTURES:
        browser.run(
            "held = true; for (const frame of document.querySelectorAll('.own')) "
            "frame.textContent = frame.textContent.replace(/File .*[/]/g, 'File \"/srv/shop/')"
        )
        browser.picture(ROOT / PICTURES / "board-waterfall.png")


def test_three_clicks_lead_to_a_tools_error_and_a_fork_repairs_the_job(tmp_path, tmp_path_factory):
    place = Place(tmp_path)
    with (
        place.node(
            "--executor",
            "asyncio",
            "--lease-ttl",
            "30",
            "--session-ttl",
            "60",
            app="refund_agent",
            program=("-m", "callboard"),
            PACE_S="0.4" if PICTURES else "",
            **agentkit.variables(),
        ),
        board(place, "--role", "operate", "--user-header", "X-User") as url,
        browsers(tmp_path_factory.mktemp("browser")) as make,
    ):
        job_id, queue, browser = fail_a_turn(place.client), place.client.queue, make()
        browser.devtools("Network.enable")
        browser.devtools("Network.setExtraHTTPHeaders", headers={"X-User": "oncall"})
        browser.open(url)
        browser.click(".totals a", "Failed")
        browser.click(".causes tbody a", "ConnectionError")
        browser.click(".waterfall .failed > summary", "refund(order=60, cents=500)")
        browser.until(".waterfall .error", ERROR)
        assert ("in refund" in browser.text, "agents/runs.py" in browser.text) == (True, False)
        browser.until("#steps h2", "tokens in")
        check_widths(browser)

        (tmp_path / "bank-is-up").touch()
        browser.click(".waterfall [open] a", "Fork from here")
        browser.click("main button", "Fork")
        browser.until("#steps", "I have refunded")
        old, new = (queue.steps(one) for one in (job_id, unquote(browser.url.partition("id=")[2])))
        assert [new[name].label for name in old if new[name].started_ms != old[name].started_ms] == ["refund"]
        assert queue.job(job_id).state == "failed"
        assert browser.complaints() == []
