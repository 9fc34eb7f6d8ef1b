"""Two tasks in a real browser, from the board's first page: the job of a customer, and what a running job prints."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from browser import PHONE, board, browsers
from clikit import Place
from kit import eventually

from callboard.core import tags
from callboard.core.body import encode_body
from callboard.core.execution import output
from callboard.core.records import NewBatch, NewJob, NewJobs
from callboard.pushes.job_template import new_batch_ids

pytestmark = [pytest.mark.slow, pytest.mark.timeout(500)]  # a browser on a busy machine
APP = """
import callboard, os, sys, time

@callboard.job(queue="billing", tags=["customer:{customer}"])
def charge(customer: int, note: str = "", password: str = ""):
    pass

@callboard.job(retry_after=0)
def load(path: str):
    if callboard.current_job().attempt == 1:
        print("no connection", file=sys.stderr)
        raise ConnectionError("away")
    for step in ("second", "over"):
        print(f"before <b>{step}</b>")
        while not os.path.exists(step):
            time.sleep(0.02)
    print("last words", end="")

@callboard.job(tags=["nightly"], cron="@every 5s")
def tick():
    pass
"""


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    place = Place(tmp_path_factory.mktemp("find"))
    (place.folder / "finds.py").write_text(APP)
    with place.node("--executor", "thread", "--stop-grace", "0", app="finds") as node:
        node.wait_event("dispatcher.term_begun")
        yield place


@pytest.fixture(scope="module")
def walk(place):
    with browsers(place.folder / "browser") as make, board(place, "--role", "delete") as url:
        yield make(), url


def fits(window, name):
    """Nothing scrolls sideways, and the sentence is in sight."""
    for width, height in (PHONE, (1440, 900)):
        window.size(width, height)
        assert window.run("return document.documentElement.scrollWidth <= innerWidth"), (name, width)
        assert window.run("return document.querySelector('h1').getBoundingClientRect().bottom + scrollY") < height
        if folder := os.environ.get("CALLBOARD_PICTURES"):
            window.picture(Path(folder) / f"{name}-{width}.png")


def test_the_job_of_a_customer(place, walk):
    window, url = walk
    other = encode_body("charge", {"customer": 1}, {})
    place.client.store.push(
        NewJobs([NewBatch(NewJob(head, "charge", "billing", other), [other] * 500) for head in new_batch_ids(24)])
    )
    wanted = place.client.push_named("charge", {"customer": 4711, "note": "Lorem" * 4_000, "password": "s3cret"})
    assert [one["id"] for one in place.run("jobs", "--tag", "customer:4711", "--json").json] == [wanted]
    window.open(url)
    window.one(".find input").type("customer:4711\n")
    window.until("h1", "1 job matches")
    fits(window, "found")
    window.click("tbody a", "charge")
    window.until(".summary", wanted)
    assert "s3cret" not in window.text
    fits(window, "job")
    place.ok("cancel", wanted)
    window.click("a", "Edit and run again")
    window.one("textarea").type("2")
    fits(window, "edit")
    window.click("button", "Run as a new job")
    window.until(".facts", "customer:47112")
    window.one(".find input").type("bill\n")
    window.until(".named", "billing")
    fits(window, "queue")
    assert window.complaints() == []


def test_running_jobs_output_is_shown(place, walk):
    window, url = walk
    job_id = place.client.push_named("load", {"path": "prices.csv"})
    eventually(lambda: len(output.read(place.client.store, job_id).lines) == 2, 60, "its lines are in the store")
    window.open(url)
    window.click("nav a", "Jobs")
    window.click(".states a", "running")
    window.click("tbody a", "load")
    window.until(".printed", "before <b>second</b>")
    (place.folder / "second").touch()
    window.until(".printed", "before <b>over</b>")
    fits(window, "printed")
    assert "attempt 1  no connection" in place.ok("job", job_id)
    (place.folder / "over").touch()
    window.until(".printed", "last words")
    lines = place.run("job", job_id, "--json").json["output"]["lines"]
    assert [(line["attempt"], line["stream"]) for line in lines] == [(1, "stderr"), *[(2, "stdout")] * 3]


def test_the_jobs_of_a_cron_entry_are_in_the_index_and_keep_no_output(place):
    store = place.client.store
    ids = eventually(lambda: tags.read(store, "nightly", tags.Mark(), 100)[0], 60, "a tick is in the index")
    eventually(lambda: store.job(ids[-1]), 60, "it is pushed")  # the index is written first
    assert place.client.queue.result(ids[-1], timeout=60) is None
    assert output.read(store, ids[-1]) == output.Printed()
