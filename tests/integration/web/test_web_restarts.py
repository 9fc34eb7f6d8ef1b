"""The dashboard's search by step, and its previews of forks, reruns and cancels."""

from __future__ import annotations

import html
import re

import pytest
from webkit import EVIL, Board

import callboard
from callboard import testing
from callboard.config.settings import DEFAULT_STORE
from callboard.core.monitoring.changes import read_changes
from callboard.web import restarts
from callboard.web.access import Role

WRONG = "step:Amount result:cents<0"


@callboard.job(name="web_restarts.credit")
def credit(cents, waits):
    job = callboard.current_job()
    job.step(EVIL, int)
    job.step("Amount", lambda: {"cents": cents * 1111, "password": "hunter2"})
    return waits and job.receive("approved")


@pytest.fixture
def queue(monkeypatch):
    monkeypatch.setattr("callboard.web.bulk.SOON_S", 60)
    with testing.as_default(queue := testing.memory_queue(cron=False)):
        for job_id, cents in {"done-1": -1, "done-2": -1, "asleep": -1, "right": 1}.items():
            queue.push(credit.bind(cents, job_id == "asleep"), id=job_id, tenant=job_id)
        testing.drain(queue)
        yield queue


def form_of(page):
    return {name: html.unescape(value) for name, value in re.findall(r'"hidden" name="(\w+)" value="([^"]*)"', page)}


@pytest.mark.usefixtures("queue")
def test_search_lists_results_and_neither_shows_nor_matches_secrets():
    board, blind = Board(DEFAULT_STORE), Board(DEFAULT_STORE, "operate", seeing=Role.DELETE)
    page = board.page("jobs", q=f"{WRONG} since:1h")
    assert ("3 jobs match" in page, page.count(": -1111"), "hunter2" in page) == (True, 3, False)
    assert "Fork all…" in page
    assert "1 job matches" in board.page("jobs", q="tenant:asleep step:approved step_state:open")
    assert "No job matches" in board.page("jobs", q="step:Amount result:password=h*")
    assert "-1111" not in blind.page("jobs", q="step:Amount")
    assert blind.http.get("/jobs", params={"q": WRONG}).status_code == 400


def test_search_says_if_a_condition_is_also_a_tag(queue):
    queue.push(credit.bind(1, waits=False), tags=["step:3"])
    board = Board(DEFAULT_STORE)
    assert ["search for tag:" in board.page("jobs", q=text) for text in ("step:3", "step:4")] == [True, False]
    assert "1 job matches" in board.page("jobs", q="tag:step:3")


@pytest.mark.ci
def test_fork_is_previewed_and_a_form_sent_twice_makes_one(queue):
    board = Board(DEFAULT_STORE, "operate", "ada")
    assert "action=fork&amp;job=done-1&amp;step=Amount" in board.page("job", id="done-1")
    page = board.page("restart", action="fork", job="done-1", step=EVIL)
    assert ("<script>alert" in page, "new id" in page, len(queue.jobs())) == (False, True, 4)
    (target,) = {board.give(**form_of(page)).headers["location"] for _ in range(2)}
    assert target.endswith(fork := queue.jobs()[0].id)
    assert fork in board.page("job", id="done-1")
    assert [(one.by, one.number) for one in read_changes(queue.store).changes] == [("ada", 1)]


@pytest.mark.ci
@pytest.mark.parametrize(("action", "jobs"), [("fork", 2), ("rerun", 1), ("cancel", 1)])
def test_bulk_action_applies_to_the_previewed_jobs_once(queue, action, jobs):
    board = Board(DEFAULT_STORE, "operate", "ada")
    form = form_of(board.page("restart", action=action, q=WRONG))
    for _ in range(2):
        assert board.give(**form, typed=str(jobs)).status_code == 303
    assert f"{jobs} of {jobs} done" in board.page("jobs", q=WRONG)
    assert [(one.by, one.number) for one in read_changes(queue.store).changes] == [("ada", jobs)]
    assert "None of these jobs" in board.page("restart", action=action, q=WRONG)


@pytest.mark.usefixtures("queue")
def test_preview_says_if_it_leaves_matches_out(monkeypatch):
    monkeypatch.setattr(restarts, "_PREVIEWED_MAX", 1)
    assert "More jobs may match" in Board(DEFAULT_STORE).page("restart", action="fork", q=WRONG)


@pytest.mark.ci
def test_readers_and_other_sites_cannot_fork(queue):
    board, reader = Board(DEFAULT_STORE), Board(DEFAULT_STORE, "read")
    form = form_of(board.page("restart", action="fork", job="done-1"))
    answers = [
        reader.give(**form),
        reader.http.get("/restart", params=form),
        board.give(**form, headers={"sec-fetch-site": "cross-site"}),
    ]
    assert ([one.status_code for one in answers], len(queue.jobs())) == ([403] * 3, 4)
    assert "restart?" not in reader.page("jobs", q=WRONG) + reader.page("job", id="done-1")


def test_selection_without_a_single_meaning_cancels_nothing(queue):
    board = Board(DEFAULT_STORE)
    for text in (
        'version:""',
        '""',
        "state:ready state:waiting",
        "queue:default queue:b",
        "since:6M",
        "",
        "tenant:Asleep",
        "step:Amount result:cents!='1'",
        "* " * 250 + "tenant:right",
    ):
        assert board.give(order="cancel", q=text, sure="yes").status_code == 400, text
    assert board.http.get("/restart?action=cancel&q=tenant:right&q=queue:default").status_code == 400
    assert board.http.get("/restart?action=cancel&q=tenant:Asleep").status_code == 400
    with pytest.raises(callboard.InvalidArgument, match="queue is empty"):
        queue.cancel_all(queue="", name="web_restarts.credit")
    assert queue.job("asleep").state == "delayed"
