"""An error keeps what the user had entered and names the next step, and pages use words that are true."""

from __future__ import annotations

import re
from html import unescape

import pytest
from webkit import EVIL, Board, answer_to, hidden_fields

import callboard
from callboard import Workflow, testing
from callboard.config.settings import DEFAULT_STORE
from callboard.web.access import Role

pytestmark = pytest.mark.ci
CALLS = []


@callboard.job(name="web_errors.invoice", max_attempts=1)
def invoice(cents: int, currency: str = "EUR", copies: int = 1):
    CALLS.append((cents, currency, copies))
    if cents < 0:
        raise KeyError(cents)


@callboard.job(name="web_errors.trip")
def trip(cents):
    job = callboard.current_job()
    job.compensate("refund", invoice.bind(cents))
    job.receive("granted", timeout=3_600)


@pytest.fixture
def queue(monkeypatch):
    monkeypatch.setattr("callboard.web.reads.FRESH_S", 0)
    with testing.as_default(queue := testing.memory_queue(cron=False)):
        queue.push(invoice.bind(-5), id="bad")
        testing.drain(queue)
        yield queue


@pytest.fixture
def board(queue):
    del queue
    return Board(DEFAULT_STORE, name="ada")


def fields_of(page, css_class):
    (form,) = re.findall(rf'(?s)<form class="sheet pad {css_class}".*?</form>', page)
    texts = re.findall(r'(?s)<textarea name="([^"]*)"[^>]*>\n(.*?)</textarea>', form)
    return hidden_fields(form) | {name: unescape(text) for name, text in texts}


@pytest.mark.parametrize(
    ("text", "advice"),
    [("since:yesterday", "an age such as 2h"), ("state:CA", "search for state=ca"), (f"since:{EVIL}", "such as 2h")],
)
def test_a_wrong_search_stays_in_its_field(board, text, advice):
    page = board.http.get("/jobs", params={"q": text}).text
    assert unescape(re.search(r'<input name="q" value="([^"]*)"', page)[1]) == text
    assert (advice in page, "<script>alert" in page) == (True, False)


def test_a_refused_edit_can_be_corrected_and_sets_an_argument_that_had_its_default(board, queue):
    sent = fields_of(board.page("job", id="bad", edit="yes"), "edit")
    assert (sent["argument.currency"], sent["argument.copies"]) == ("", "")
    refused = board.give(**sent | {"argument.cents": "5 €", "argument.currency": EVIL})
    assert (refused.status_code, "cents must be JSON" in refused.text) == (400, True)
    assert 'href="/job?id=bad"' in refused.text
    kept = fields_of(refused.text, "again")
    assert kept["argument.cents"] == "5 €"
    assert board.give(**kept | {"argument.cents": "5"}).status_code == 303
    testing.drain(queue)
    assert CALLS[-1] == (5, EVIL, 1)


def test_a_wrong_number_in_a_confirmation_is_named(board, queue):
    question = board.give("forget", q="state:failed", jobs="1").text
    assert "you typed" not in question
    assert "you typed 7, and the number is 1." in board.give(**answer_to(question) | {"typed": "7"}).text
    assert queue.job("bad").state == "failed"


def test_only_a_page_that_may_come_right_keeps_trying(board):
    assert "data-every" in board.http.get("/job?id=not-yet").text
    assert "data-every" not in board.http.get("/jobs?q=since:yesterday").text
    assert "data-every" not in board.http.get("/jobs.csv?q=state:CA").text, "it would download the file"
    assert "data-every" not in board.give("retry", job="not-yet").text, "its address takes only commands"


def test_a_search_of_all_states_says_how_to_get_buttons(board, queue):
    queue.push(invoice.bind(-6))
    testing.drain(queue)
    assert "add a state, such as state:failed." in board.page("jobs", q="name:web_errors.invoice")
    assert "add a state" not in Board(DEFAULT_STORE, "read").page("jobs", q="name:web_errors.invoice")


def test_a_retried_job_does_not_claim_to_be_untried(board, queue):
    queue.failed.retry("bad")
    assert "<dd>none since its retry</dd>" in board.page("job", id="bad")


@pytest.mark.parametrize(("cents", "advice"), [(5, "No retry helps"), (-5, "A compensation has failed. Retry that")])
def test_a_cancelled_saga_awaits_nothing_and_names_a_compensation_that_needs_a_retry(board, queue, cents, advice):
    queue.push(trip.bind(cents), id="trip")
    testing.drain(queue)
    queue.cancel("trip")
    testing.drain(queue)
    page = board.page("job", id="trip")
    assert ("none yet" in page, "awaited until" in page) == (False, False)
    assert advice in page


def test_a_role_that_sees_no_arguments_sees_a_workflow_s_name(queue):
    queue.push(Workflow("payroll").add("pay", invoice.bind(4711)), id="may")
    page = Board(DEFAULT_STORE, "read", seeing=Role.OPERATE).page("workflow", id="may")
    assert ("<h1>payroll" in page, "4711" in page) == (True, False)


def test_a_typed_number_of_slots_outranks_the_chosen_one(board, queue):
    board.confirm("scale", queue="default", slots="4", other_number="7")
    assert [one.slots for one in queue.store.desired()] == [7]


def test_a_wrong_time_of_a_rate_is_explained_in_the_form_s_words(board):
    refused = board.give("limit-key", key="stripe", rate="5", per_s="0")
    assert "The time of a rate must be more than 0 seconds and at most ten years, not 0." in refused.text
