"""Workflows on real nodes: each store, and each executor."""

from __future__ import annotations

import os
import re
import shutil
from contextlib import nullcontext
from pathlib import Path

import pytest
from browser import board
from clikit import Place
from kit import eventually
from servers import shared
from webkit import ask

import callboard
from callboard import Workflow, chain, chord, event, result

APP = Path(__file__).parents[2] / "support" / "flows_app.py"


@pytest.fixture
def place(tmp_path):
    shutil.copy(APP, tmp_path)
    return Place(tmp_path)


@pytest.fixture
def jobs():
    import flows_app  # noqa: PLC0415 - it defines jobs, which other modules' tests must not see

    return flows_app


@pytest.mark.slow
@pytest.mark.parametrize("store", ["sqlite", "redis", "postgresql", "mariadb", "mysql"])
def test_a_chord_and_a_chain_on_each_store(place, jobs, store):
    database = {"sqlite": lambda: nullcontext(f"sqlite:///{place.folder}/jobs.db"), "redis": shared.redis_database}.get(
        store, lambda: shared.database(store, lambda url: callboard.connect(url).close())
    )
    with database() as url, place.node(app="flows_app", CALLBOARD_STORE=url):
        queue = callboard.connect(url)
        first = queue.push(chord([jobs.fetch.bind(page) for page in (1, 2, -3)], jobs.total.bind(numbers=result())))
        second = queue.push(chain(jobs.pages.bind(3), jobs.fetch.bind(page=result()), jobs.fetch.bind(page=result())))
        assert queue.result(first, 60) == 0
        assert queue.result(second, 60) == 3
        assert queue.steps(second)["found"].result() == [0, 1, 2]
        found = Workflow().add("pages", [jobs.fetch.bind(0)]).add("find", [jobs.finds_pages.bind()] * 2)
        third = queue.push(found.add("all", jobs.total.bind(numbers=result("pages")), after="find"))
        assert queue.result(third, 60) == 12, "both found 1, 2 and 3"
        assert queue.steps(third)["pages"].jobs == 7
        log_file = place.folder / "notes.txt"
        queue.results(queue.push_many([jobs.by_turns.bind(str(log_file)) for _ in range(6)]), 60)
        assert [line[0] for line in log_file.read_text().splitlines()] == ["+", "-"] * 6, "one at a time"
        queue.close()


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["thread", "asyncio"])
def test_results_reach_jobs_of_each_executor(place, jobs, executor):
    with place.node("--executor", executor, app="flows_app"):
        flow = Workflow().add("a", [jobs.fetch.bind(1), jobs.fetch.bind(2)])
        flow.add("b", [jobs.total.bind(numbers=result()), jobs.total.bind(numbers=result("a"))])
        queue = place.client.queue
        assert queue.result(queue.push(flow), 60) == [3, 3]
        found = Workflow().add("pages", []).add("find", jobs.finds_pages.bind())
        found.add("all", jobs.total.bind(numbers=result("pages")), after="find")
        assert queue.result(queue.push(found), 60) == 6
        asked = queue.push(chain(event("page"), jobs.fetch.bind(page=result())))
        queue.send(asked, "page", 7)
        assert queue.result(asked, 60) == 7, "no app defines the job that waits"


@pytest.mark.slow
def test_the_commands_name_steps_and_what_each_waits_for(place, jobs):
    with place.node("--node-id", "n1", app="flows_app") as node:
        node.wait_event("dispatcher.term_begun")
        place.ok("pause", "default")
        flow = Workflow("import").add("pages", [jobs.fetch.bind(page) for page in range(30)])
        flow_id = place.client.queue.push(flow.add("total", jobs.total.bind(numbers=result("pages"))))
        assert re.search(r"^pages +open +0 of 30 +0 +0$", place.ok("job", flow_id), re.MULTILINE)
        assert [step["after"] for step in place.run("job", flow_id, "--json").json["steps"]] == [[], ["pages"]]
        assert "waiting: it waits for step pages (0 of 30 jobs are done)" in place.ok("why", f"{flow_id}~total")
        assert place.client.queue.job(f"{flow_id}~total").due_at is None
        assert place.run("job", f"{flow_id}~total", "--json").json["due_ms"] is None
        assert f"{flow_id}~total" in place.ok("jobs", "--state", "waiting")
        assert place.run("why", f"{flow_id}~pages", "--json").json["code"] == "jobs"
        assert f"callboard why {flow_id}~pages~0" in place.ok("why", f"{flow_id}~pages")
        assert "and 10 more" in place.ok("job", f"{flow_id}~pages")
        assert len(place.run("job", f"{flow_id}~pages", "--json").json["jobs"]) == 30
        assert place.run("job", f"{flow_id}~other").code != 0
        assert "2 wait for other steps" in place.ok("status")
        place.ok("resume", "default")
        assert place.client.queue.result(flow_id, 60) == sum(range(30))
        assert "all of its 30 jobs are done" in place.ok("why", f"{flow_id}~pages")


@pytest.mark.ci
def test_a_workflow_s_own_job_needs_no_node(place, jobs):
    with place.node("--queue", "slow:1", app="flows_app") as node:
        node.wait_event("dispatcher.term_begun")
        place.client.queue.push(Workflow().add("a", jobs.fetch.bind(1), queue="slow", delay=60))
        assert "no node serves" not in place.ok("status")


@pytest.mark.slow
def test_the_page_of_a_job_says_its_key_and_when_that_has_room(place, jobs, tmp_path):
    client = place.client
    os.mkfifo(pipe := tmp_path / "pipe")  # the first job holds its key until this is read
    with place.node("--node-id", "n1", app="flows_app") as node, board(place) as url:
        node.wait_event("dispatcher.term_begun")
        client.limit_key("hourly", running=None, rate=1, per=3_600)
        _, second = client.queue.push_many([jobs.by_turns.bind(str(path)) for path in (pipe, tmp_path / "x")])
        for _ in range(2):
            last = client.queue.push(jobs.fetch.bind(1), limit="hourly")

        def says(job_id: str, text: str) -> None:
            eventually(lambda: text in ask(f"{url}job?id={job_id}")[2], 20, f"{text!r} on the page of the job")

        says(second, ">Key one lets 1 run at once, and is at that limit; 0 wait before it.</p>")
        assert pipe.read_text() == "+\n-\n"
        says(last, "Key hourly lets 1 begin in 3600 s; the next one begins in")
        assert "key hourly lets 1 begin" in place.ok("why", last)
