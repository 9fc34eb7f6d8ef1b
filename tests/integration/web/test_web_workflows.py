"""The board's pages of workflows: steps, what each waits for, results, and how to go on after a failure."""

from __future__ import annotations

import re

import pytest
from numberskit import read
from storesteps import claim, node_of, plan
from webkit import EVIL, Board, without_nodes

from callboard import Workflow, result
from callboard.actors.leader import workflows
from callboard.core.error_record import encode_error
from callboard.core.execution.result import encode_result
from callboard.core.records import ErrorRecord, Held, JobState, NewJob, Outcome, OutcomeKind
from callboard.web.access import Role

BOOM = encode_error(ErrorRecord(f"E{EVIL}", f"said {EVIL}"))


@pytest.fixture
def jobs():
    import flows_app  # noqa: PLC0415 - it defines jobs, which other modules' tests must not see

    return flows_app


@pytest.fixture
def board(monkeypatch):
    for url in without_nodes(monkeypatch):
        yield Board(url, "operate")


class Node:
    """A leader that runs jobs on demand."""

    def __init__(self, store):
        self.store = store
        self.epoch = store.begin_term(claim())
        self.session = node_of(store, capacity=100, queue="default")

    def run(self, fails=(), returns=42):
        """All that is ready, once; then what comes of it."""
        workflows.settle(self.store, self.epoch, 500)
        self.store.assign(self.epoch, plan(self.session, 100, "default"))
        for one in self.store.take(self.session, ["default"]):
            held = Held(one.ref, one.id, one.token)
            outcome = (
                Outcome(held, OutcomeKind.FAILED, error=BOOM)
                if one.id.partition("~")[2] in fails
                else (Outcome(held, OutcomeKind.COMPLETED, result=encode_result(returns)))
            )
            self.store.finish(self.session, [outcome])
        workflows.settle(self.store, self.epoch, 500)


def shop(jobs):
    flow = Workflow("shop").add("photos", [jobs.fetch.bind(page) for page in range(3)])
    flow.add("captions", jobs.fetch.bind(7), max_attempts=1)
    flow.add("search", jobs.total.bind(numbers=result("photos")), after="captions")
    return flow.add("publish", jobs.fetch.bind(9), after="search")


def heading(page):
    return re.search("<h1>(.*?)</h1>", page)[1]


def test_workflow_page_shows_failed_and_blocked_steps_and_resumes(board, jobs):
    flow_id = board.client.queue.push(shop(jobs))
    assert heading(board.page("workflow", id=flow_id)) == "shop: photos and captions are in progress."
    node = Node(board.client.store)
    node.run(fails={"captions", "photos~1"})
    board.site._reads.renew()
    page = board.page("workflow", id=flow_id)
    assert heading(page) == "shop: photos and captions failed, and search and publish wait for them."
    assert "Retry 2 steps and go on" in page
    assert page.count(">Retry photos and go on<") == 1
    assert "held by captions" in page
    assert board.confirm("retry-step", flow=flow_id, step="captions", steps="1").headers["location"] == (
        f"/workflow?id={flow_id}"
    )
    node.run()
    assert "Retry photos and go on" in board.page("workflow", id=flow_id)
    board.confirm("retry-step", flow=flow_id, step="", steps="1")
    for _ in range(3):
        node.run()
    page = board.page("workflow", id=flow_id)
    assert heading(page) == "shop: completed."
    assert "4 of 4 steps are done" in page
    assert "returned 42" in page
    assert "<form method" not in page
    assert board.confirm("retry-step", flow=flow_id, step="", steps="1").status_code == 404


@pytest.mark.ci
def test_cancel_the_rest(board, jobs):
    flow_id = board.client.queue.push(shop(jobs))
    assert "Cancel every step that is not done?" in board.give("cancel-flow", flow=flow_id).text
    board.give("cancel-flow", flow=flow_id, sure="yes")
    Node(board.client.store).run()
    assert heading(board.page("workflow", id=flow_id)) == "shop: cancelled."
    assert {record.id for record in board.client.store.jobs(JobState.CANCELLED, None, 10)} >= {
        flow_id,
        f"{flow_id}~search",
        f"{flow_id}~photos~0",
    }


def test_a_step_of_many_jobs_has_a_page(board, jobs):
    flow = Workflow().add("pages", [jobs.fetch.bind(page) for page in range(120)], max_attempts=1)
    flow_id = board.client.queue.push(flow)
    node = Node(board.client.store)
    for _ in range(2):
        node.run(fails={"pages~100"})
    assert f"/workflow?id={flow_id}&amp;step=pages" in board.page("workflow", id=flow_id)
    page = board.page("workflow", id=flow_id, step="pages")
    assert "pages: 119 of 120 jobs are done, 1 did not complete." in page
    shown = re.findall(r"/job\?id=[^\"]*?pages~(\d+)", page)
    assert (len(shown), shown[0]) == (50, "100"), "the one that failed first"
    rest = board.page("workflow", id=flow_id, step="pages", **{"from": "100"})
    assert len(re.findall("<li>", rest)) == 20
    assert "more</a>" not in rest
    for step, start, code in (("none", "0", 404), ("pages", "x", 400), ("pages", "9" * 5000, 400)):
        assert board.http.get("/workflow", params={"id": flow_id, "step": step, "from": start}).status_code == code


def test_the_list_has_those_under_way_failed_and_done(board, jobs):
    assert "There are no workflows." in board.page("workflows")
    queue = board.client.queue
    ended = [queue.push(Workflow(f"w{number:02}").add("a", jobs.fetch.bind(1), max_attempts=1)) for number in range(40)]
    Node(board.client.store).run(fails={"a"})
    going = queue.push(shop(jobs))
    board.site._reads.renew()
    page = board.page("workflows")
    assert "In progress 1 Failed 15+" in read(page)
    assert f'<a href="/workflow?id={going}">shop<small>{going}</small></a>' in page
    assert " failed a failed: step a failed" in read(page)
    assert "0 of 4" in page
    seen = []
    link = "/workflows?state=failed"
    while link:
        page = board.http.get(link.replace("&amp;", "&")).text
        seen += re.findall(r'/workflow\?id=(\w+)"', page)
        older = re.search(r'class="more"><a href="([^"]*)"', page)
        link = older and older[1]
    assert sorted(seen) == sorted(ended)
    for query, code in (({"state": "odd"}, 404), ({"state": "completed", "after": "x"}, 400)):
        assert board.http.get("/workflows", params=query).status_code == code


def test_waiting_jobs_are_apart_from_delayed_ones(board, jobs):
    queue = board.client.queue
    queue.push(shop(jobs))
    queue.push(jobs.fetch.bind(1), delay=60)
    queue.push(jobs.by_turns.bind("x"))
    page = board.page("jobs", q="state:waiting")
    assert re.findall(r"</i>(waiting|delayed)[^<]* <b>(\d+)</b>", page) == [("delayed", "1"), ("waiting", "4")]
    assert "4 jobs match." in page
    assert "~workflow" not in page
    assert [page.count(f">{why}</td>") for why in ("its steps", "other steps", "the limit of one")] == [1, 2, 1]
    assert "1 job matches." in board.page("jobs", q="state:delayed")
    assert "<small>3 wait for other steps; 1 waits for one</small>" in board.page("queue", name="default")
    (status,) = board.client.status().queues
    assert status.apart == ("3 wait for other steps", "1 waits for one")
    assert (status.delayed, status.waiting, status.in_line) == (5, 3, 1)


@pytest.mark.ci
def test_each_job_leads_to_its_workflow(board, jobs):
    flow_id = board.client.queue.push(shop(jobs))
    board.client.store.push([NewJob("lone", "j", "default", b"\x81\xa1a\x80")])
    link = f'<a href="/workflow?id={flow_id}">'
    assert link in board.page("job", id=f"{flow_id}~photos~1")
    assert link in board.page("job", id=flow_id)
    assert "/workflow?" not in board.page("job", id="lone")
    for job_id in ("lone", "none", f"{flow_id}~search", ""):
        assert board.http.get("/workflow", params={"id": job_id}).status_code == 404


@pytest.mark.ci
def test_user_text_is_escaped_and_hidden_by_role(board, jobs):
    flow_id = board.client.queue.push(shop(jobs))
    Node(board.client.store).run(fails={"captions"}, returns=EVIL)
    page = board.page("workflow", id=flow_id)
    assert page.count("<script") == page.count('<script src="/static/')
    assert "said &lt;script&gt;" in page
    assert "returned &#34;&lt;script&gt;" in board.page("workflow", id=flow_id, step="photos")
    hiding = Board(board.client.url, "read", seeing=Role.OPERATE)
    for query in ({}, {"step": "photos"}):
        page = hiding.page("workflow", id=flow_id, **query)
        assert "said " not in page
        assert "returned" not in page
        assert "<form method" not in page
    assert hiding.give("retry-step", flow=flow_id, step="", steps="1", sure="yes").status_code == 403
