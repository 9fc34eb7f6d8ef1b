"""The board in a real browser, for work that waits: a person answers, and the work goes on."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from browser import board, browsers
from clikit import Place

pytestmark = pytest.mark.slow

APP = """
import callboard
from callboard import Workflow, event

@callboard.job
def browsed_order():
    job = callboard.current_job()
    job.step("charge", int)
    job.sleep("a moment", 0.1)
    return job.receive("approved", timeout=14 * 86_400)

@callboard.job
def browsed_nap():
    callboard.current_job().sleep("embargo", 3 * 86_400)

@callboard.job
def browsed_article():
    flow = Workflow("article").add("chief", event("approved")).add("embargo", browsed_nap.bind())
    callboard.driver().push(flow.add("publish", browsed_nap.bind(), after=["chief", "embargo"]), id="article")
"""


def keep(browser, name):
    """For a person to look at."""
    if folder := os.environ.get("CALLBOARD_PICTURES"):
        browser.picture(Path(folder, f"{name}.png"))


@pytest.mark.timeout(300)
def test_a_person_answers_on_the_page_of_a_job_and_of_a_workflow(tmp_path, tmp_path_factory):
    (tmp_path / "browsed.py").write_text(APP)
    place = Place(tmp_path)
    with place.node("--executor", "thread", app="browsed"), board(place, "--role", "operate") as url, \
            browsers(tmp_path_factory.mktemp("browser")) as make:
        client = place.client
        order = client.push_named("browsed_order", {})
        client.queue.send(order, "aproved", {"by": "ada"})
        client.queue.result(client.push_named("browsed_article", {}), timeout=60)
        browser = make()
        browser.open(f"{url}job?id={order}")
        browser.until("h1", "It has waited for the event approved")
        browser.until(".deeds", "is not awaited so far")
        keep(browser, "job")
        browser.click("main button", "approved: no")
        browser.click("dialog button", "approved: no")
        assert client.queue.result(order, timeout=60) is False
        browser.open(f"{url}workflow?id=article")
        browser.until(".step.asks", "awaits approved")
        browser.until(".step.asleep", "sleeps")
        keep(browser, "workflow")
        browser.click("main button", "approved: yes")
        browser.click("dialog button", "approved: yes")
        browser.until(".steps", "returned true")
        assert browser.complaints() == []
