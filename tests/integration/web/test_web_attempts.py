"""A job's attempts on its page, in a real browser."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from browser import PHONE, board, browsers
from clikit import Place

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a browser on a busy machine
APP = """
import callboard, os, time

@callboard.job(max_attempts=3, retry_after=0)
def send(failures: int, until: str = "."):
    if (attempt := callboard.current_job().attempt) <= failures:
        time.sleep(0.02)
        raise ConnectionError(f"<b>refused</b> {attempt} " + "x" * 200)
    while not os.path.exists(until):
        time.sleep(0.02)
"""


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    place = Place(tmp_path_factory.mktemp("attempts"))
    (place.folder / "mails.py").write_text(APP)
    with place.node("--queue", "default:1", "--stop-grace", "0", app="mails"):
        yield place


@pytest.fixture(scope="module")
def window(place):
    with browsers(place.folder / "browser") as make:
        yield make()


def fits(window, name):
    for width, height in (PHONE, (1440, 900)):
        window.size(width, height)
        assert window.run("return document.documentElement.scrollWidth <= innerWidth")
        if folder := os.environ.get("CALLBOARD_LOOK"):
            window.picture(Path(folder) / f"{name}-{width}.png")


@pytest.mark.parametrize(("failures", "end"), [(2, "It completed"), (3, "It failed")])
def test_the_page_has_the_errors_of_earlier_attempts(place, window, failures, end):
    job_id = place.client.push_named("send", {"failures": failures})
    with board(place) as url:
        window.open(f"{url.rstrip('/')}/job?id={job_id}")
        window.until("#why", end)
        messages = window.run("return [...document.querySelectorAll('.said')].map(one => one.innerText.slice(0, 16))")
        assert messages == [f"<b>refused</b> {number}" for number in range(failures, 0, -1)]
        window.click("#earlier-errors .error:last-child summary")
        window.until("#earlier-errors .error:last-child", "in send")
        fits(window, f"attempts-{failures}")


def test_earlier_errors_are_hidden_with_the_jobs_data(place, window):
    job_id = place.client.push_named("send", {"failures": 1})
    with board(place, "--role", "read", "--arguments", "operate") as url:
        window.open(f"{url.rstrip('/')}/job?id={job_id}")
        window.until("#why", "It completed")
        window.until("#earlier-errors", "Run 1: ConnectionError")
        assert "refused" not in window.run("return document.body.innerHTML")


def test_a_running_attempt_counts_and_a_ready_job_waits_for_a_slot(place, window):
    job_id = place.client.push_named("send", {"failures": 0, "until": "go"})
    place.client.push_named("send", {"failures": 0}, queue="unserved")
    with board(place) as url:
        window.open(f"{url.rstrip('/')}/job?id={job_id}")
        window.until("#why", "(attempt 1)")
        window.until(".summary", "1 of 3")
        assert "attempts  1 of 3" in place.ok("job", job_id)
        window.open(f"{url.rstrip('/')}/jobs?q=state:running")
        window.until("tbody", "1 of 3")
        window.until(".states", "ready 1")
        fits(window, "states")
    (place.folder / "go").touch()
