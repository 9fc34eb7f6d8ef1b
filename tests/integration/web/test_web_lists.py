"""Lists filter before they limit: a cut one says so and goes on, and an export is whole."""

from __future__ import annotations

import json
import re
from html import unescape
from urllib.parse import unquote

import pytest
from webkit import Board, hidden_fields

import callboard
from callboard import Workflow, testing
from callboard.config.settings import DEFAULT_STORE

pytestmark = pytest.mark.ci


@callboard.job(name="web_lists.remind")
def remind(customer=0, note=""):
    del customer, note


@callboard.job(name="web_lists.reindex", unique=callboard.Unique("reindex:{customer}", debounce=600))
def reindex(customer):
    del customer


@callboard.job(name="web_lists.refund")
def refund(waits):
    job = callboard.current_job()
    job.step("book", int)
    if waits:
        job.receive("approved", timeout=86_400)


@callboard.job(name="web_lists.trip")
def trip():
    callboard.current_job().compensate("release hotel", remind.bind())
    raise callboard.PermanentError("no flight")


@pytest.fixture
def queue(monkeypatch):
    for module in ("search", "jobs"):
        monkeypatch.setattr(f"callboard.web.{module}.SCAN_MAX", 40)
    monkeypatch.setattr("callboard.web.search.SCAN_S", 60)
    monkeypatch.setattr("callboard.web.bulk.SOON_S", 60)
    with testing.as_default(queue := testing.memory_queue(cron=False)):
        yield queue


def pages_from(page, board):
    while True:
        yield page
        if not (link := re.search(r'href="([^"]*)" rel="next"', page)):
            return
        page = board.http.get(unescape(link[1])).text


def ids_on(page):
    return [unquote(one) for one in re.findall(r'href="/(?:job|workflow)\?id=([^"&]*)"', page)]


def walk(board, path, **query):
    return [one for page in pages_from(board.page(path, **query), board) for one in ids_on(page)]


def exported(board, text):
    return sorted(row["id"] for row in json.loads(board.page("jobs.json", q=text)))


def test_a_tag_hides_no_job_that_matches_by_its_argument(queue):
    old = queue.push_many([remind.bind(8800)] * 3, delay=3_600)
    queue.push_many(map(remind.bind, range(130)), delay=600)
    wanted = sorted([*old, queue.push(remind.bind(8800), delay=3_600, tags=["customer:8800"])])
    board = Board(DEFAULT_STORE)
    assert "1 job matches so far." in board.page("jobs", q="customer:8800")
    assert sorted(set(walk(board, "jobs", q="customer:8800"))) == wanted
    assert exported(board, "customer:8800") == wanted


@pytest.mark.parametrize("text", ["state:ready", "queue:*", "name:web_lists.remind"])
def test_an_export_has_more_jobs_than_one_scan(queue, text):
    ids = queue.push_many(map(remind.bind, range(130)))
    assert exported(Board(DEFAULT_STORE), text) == sorted(ids)


def test_a_later_part_of_a_search_has_buttons_for_its_own_jobs(queue):
    ids = queue.push_many(remind.bind(number % 20) for number in range(100))
    board = Board(DEFAULT_STORE)
    _, second, _ = pages_from(board.page("jobs", q="state:ready customer:7"), board)
    (form,) = [one for one in re.findall(r"(?s)<form.*?</form>", second) if "Cancel all 2" in one]
    board.confirm(**hidden_fields(form))
    assert sorted(job.id for job in queue.jobs(state="cancelled")) == sorted([ids[47], ids[67]])


def test_debounced_jobs_are_found_even_if_all_are_due_at_once(queue):
    ids = [queue.push(reindex.bind(number)) for number in range(90)]
    board = Board(DEFAULT_STORE)
    assert walk(board, "jobs", q="customer:89") == [ids[89]]
    assert exported(board, "state:delayed name:web_lists.reindex") == sorted(ids)
    assert exported(board, "state:ready name:web_lists.reindex") == []


@pytest.mark.parametrize(
    ("command", "outcome"), [("cancel", "Cancel: 1 of 1 done."), ("run-now", "Run now: 1 of 1 done.")]
)
def test_the_buttons_of_a_search_reach_a_debounced_job(queue, command, outcome):
    job_id = queue.push(reindex.bind(1))
    board = Board(DEFAULT_STORE)
    board.confirm(command, q="state:delayed customer:1", id=job_id)
    assert outcome in board.page("jobs", q="state:delayed customer:1")
    testing.drain(queue)
    assert queue.job(job_id).state == ("cancelled" if command == "cancel" else "completed")


@pytest.mark.parametrize(
    "text", ["customer=4711", "Customer:4711", "State:Delayed Queue:default customer=4711", 'note="in CA"']
)
def test_a_search_takes_arguments_as_lists_print_them_and_keys_in_any_case(queue, text):
    wanted = queue.push(remind.bind(4711, "in CA"), delay=60)
    queue.push(remind.bind(47110, "in CANADA"), delay=60)
    assert walk(Board(DEFAULT_STORE), "jobs", q=text) == [wanted]


@pytest.mark.parametrize("histories_max", [200, 5])
def test_workflows_lists_each_durable_function_once_behind_other_jobs(queue, monkeypatch, histories_max):
    monkeypatch.setattr("callboard.reads.progress.SCAN_MAX", histories_max)
    monkeypatch.setattr("callboard.web.workflows.SHOWN_MAX", 4)
    monkeypatch.setattr("callboard.web.workflow_lists.READ_MAX", 5)
    monkeypatch.setattr("callboard.web.workflow_lists.SLICE", 9)
    done = queue.push_many([refund.bind(waits=False)] * 7)
    asleep = queue.push_many([refund.bind(waits=True)] * 11)
    testing.drain(queue)
    queue.push_many([remind.bind()] * 50, delay=600)
    queue.push_many([remind.bind()] * 30)
    board = Board(DEFAULT_STORE)
    assert sorted(walk(board, "workflows", state="in progress")) == sorted(asleep)
    assert sorted(walk(board, "workflows", state="completed")) == sorted(done)
    pages = pages_from(board.page("workflows", state="in progress"), board)
    assert max(len(ids_on(page)) for page in pages) == 4


def test_compensations_are_found_behind_newer_workflows_and_lead_to_their_saga(queue, monkeypatch):
    monkeypatch.setattr("callboard.web.workflows.SHOWN_MAX", 3)
    queue.push(trip.bind(), id="trip.7")
    testing.drain(queue)
    for _ in range(8):
        queue.push(Workflow("later").add("only", remind.bind()))
    testing.drain(queue)
    board = Board(DEFAULT_STORE)
    assert ids_on(board.page("workflows", kind="compensations")) == ["undo.trip.7"]
    assert re.search(r"It compensates job <a[^>]*>trip\.7<", board.page("workflow", id="undo.trip.7"))


@pytest.mark.usefixtures("queue")
@pytest.mark.parametrize(
    "address", ["workflows?state=failed&durable=x", "workflows?state=failed&after=x", "jobs?q=a&after=*debounced%3Dx"]
)
def test_a_damaged_cursor_is_refused(address):
    assert Board(DEFAULT_STORE).http.get(f"/{address}").status_code == 400
