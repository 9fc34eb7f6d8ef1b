"""The board in a real browser, for work that waits: a person answers, and the work goes on."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
from browser import board, browsers
from clikit import Place
from kit import eventually

pytestmark = pytest.mark.slow

APP = """
import os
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

@callboard.job(max_attempts=1)
def page(number, mended):
    if number == 7 and not os.path.exists(mended):
        raise ValueError("the page can't be read")

@callboard.job(max_attempts=1)
def document(mended):
    job = callboard.current_job()
    try:
        job.step("guess the size", int, "many")
    except ValueError:
        job.run("pages", callboard.group([page.bind(number, mended) for number in range(12)]))
    job.compensate("clean up", page.bind(0, mended))
    job.wait_first("review", {"yes": event("approved"), "no": event("withdrawn"), "nap": browsed_nap.bind()}, 86_400)
    raise callboard.PermanentError("it was withdrawn")
"""


def keep(browser, name):
    """Save a screenshot, if asked to."""
    if folder := os.environ.get("CALLBOARD_PICTURES"):
        browser.picture(Path(folder, f"{name}.png"))


@pytest.mark.timeout(300)
def test_a_person_answers_on_the_page_of_a_job_and_of_a_workflow(tmp_path, tmp_path_factory):
    (tmp_path / "browsed.py").write_text(APP)
    place = Place(tmp_path)
    with (
        place.node("--executor", "thread", app="browsed"),
        board(place, "--role", "operate") as url,
        browsers(tmp_path_factory.mktemp("browser")) as make,
    ):
        client = place.client
        order = client.push_named("browsed_order", {})
        client.queue.send(order, "aproved", {"by": "ada"})
        client.queue.result(client.push_named("browsed_article", {}), timeout=60)
        browser = make()
        browser.open(f"{url}job?id={order}")
        browser.until("#why", "It has waited for the event approved")
        browser.until("#steps", "is not awaited so far")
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


@pytest.mark.timeout(300)
def test_a_person_follows_a_bad_child_to_its_parent_and_on_to_the_compensations(tmp_path, tmp_path_factory):
    (tmp_path / "browsed.py").write_text(APP)
    place = Place(tmp_path)
    with (
        place.node("--executor", "thread", app="browsed"),
        board(place, "--role", "operate") as url,
        browsers(tmp_path_factory.mktemp("browser")) as make,
    ):
        doc = place.client.push_named("document", {"mended": str(tmp_path / "mended")})
        eventually(lambda: place.client.queue.job(doc).state == "failed", 60, "the failure")
        assert "11 of 12 jobs done, 1 did not complete" in place.ok("job", doc)
        assert f"`callboard failed retry {doc}`" in place.run("failed", "list").err
        (child,) = json.loads(place.ok("job", doc, "--json"))["children"]
        assert f"parent    {doc}" in place.ok("job", child["id"])
        browser = make()
        browser.open(f"{url}failures")
        browser.until("h1", "2 jobs failed permanently, for 1 reason.")
        keep(browser, "family-failures")
        browser.click(".causes tbody a", "ValueError")
        browser.until(".relative", doc)
        keep(browser, "family-child")
        (tmp_path / "mended").touch()
        browser.click("main button", "Retry parent document")
        browser.click("dialog button", "Retry parent document")
        browser.until("#why", "the event approved, the event withdrawn and its run 'review/nap'")
        browser.until("#children", "12 of 12 jobs done")
        keep(browser, "family-parent")
        assert f"awaits    withdrawn: callboard send {doc} withdrawn" in place.ok("job", doc)
        browser.click("main button", "Send withdrawn")
        browser.click("dialog button", "Send withdrawn")
        browser.until(".relative", "No retry helps")
        keep(browser, "family-compensated")
        browser.click(".relative a", f"undo.{doc}")
        browser.until("h1", "compensations: completed")
        assert browser.complaints() == []
