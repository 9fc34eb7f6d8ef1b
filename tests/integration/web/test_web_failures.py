"""Failures are grouped by their line, and a row's count, link and trial mean the same jobs."""

from __future__ import annotations

import re
from html import unescape

import pasts
import pytest
from changekit import Earlier
from webkit import Board, answer_to, hidden_fields

import callboard
from callboard import testing
from callboard.config.settings import DEFAULT_STORE
from callboard.core.codec import decode, encode
from callboard.core.kv.kinds import CAUSES
from callboard.core.kv.values import ByIds, Change, Put
from callboard.core.monitoring.causes import Counted
from callboard.core.monitoring.stored_causes import count_on, keep_counted, read_counted
from callboard.core.monitoring.versions import Started, record_version
from callboard.web.access import Role

pytestmark = pytest.mark.ci
RATES = {}


@callboard.job(name="web_failures.invoice")
def invoice(country, kind="vat"):
    rates = RATES[country]
    return rates[kind]


@pytest.fixture
def clock():
    return testing.FakeClock()


@pytest.fixture
def queue(monkeypatch, clock):
    monkeypatch.setitem(RATES, "DE", {})
    monkeypatch.setattr("callboard.web.reads.FRESH_S", 0)
    with testing.as_default(queue := testing.memory_queue(clock=clock, cron=False)):
        yield queue


def fail(queue, clock, *calls):
    clock.advance(1)
    ids = queue.push_many(calls, max_attempts=1)
    testing.drain(queue)
    return ids


def try_one(board, queue, clock):
    clock.advance(1)
    (form,) = [one for one in re.findall(r"(?s)<form.*?</form>", board.page("failures")) if "Retry one" in one]
    assert board.give(**hidden_fields(form)).status_code == 303
    testing.drain(queue)
    return board.page("failures")


@pytest.mark.parametrize("seeing", [Role.READ, Role.DELETE])
def test_two_lines_of_a_function_are_two_rows_whose_links_have_their_jobs(queue, clock, seeing):
    by_typo, by_data = fail(queue, clock, *[invoice.bind("DE")] * 5), fail(queue, clock, *[invoice.bind("UK")] * 2)
    board = Board(DEFAULT_STORE, "operate", seeing=seeing)
    page = board.page("failures")
    assert "7 jobs failed permanently, for 2 reasons." in page
    lists = [board.http.get(unescape(href)).text for href in re.findall(r'href="([^"]*)" aria-label="Jobs:', page)]
    assert [set(re.findall(r'name="id" value="(\w+)"', one)) for one in lists] == [set(by_typo), set(by_data)]


def test_a_job_that_fails_its_trial_does_not_keep_the_others_from_theirs(queue, clock):
    fail(queue, clock, *[invoice.bind("DE")] * 3)
    (bad,) = fail(queue, clock, invoice.bind("DE", "no such tax"))
    RATES["DE"]["vat"] = 0.19
    board = Board(DEFAULT_STORE)
    assert re.search(rf'it failed again\. <a class="act" href="/job\?id={bad}"', try_one(board, queue, clock))
    page = try_one(board, queue, clock)
    assert ("it works." in page, "Retry the other 3" in page) == (True, True)


def test_a_trial_has_failed_with_its_first_run(queue, clock):
    queue.push_many([invoice.bind("DE")] * 2, max_attempts=2)
    for _ in range(2):
        testing.drain(queue)
        clock.advance(3_600)
    board = Board(DEFAULT_STORE)
    page = try_one(board, queue, clock)
    assert [job.attempts for job in queue.jobs(state="delayed")] == [1]
    assert ("it failed again." in page, "Retry one again" in page) == (True, True)


@pytest.mark.parametrize(("second", "is_blamed"), [(30, True), (10, False)])
def test_a_deploy_in_the_minute_of_the_failures_is_blamed_only_if_it_came_first(queue, clock, second, is_blamed):
    store = queue.store
    clock.advance(60 - store.store_now_ms() % 60_000 / 1000 + second)
    minute = store.store_now_ms() // 60_000
    fail(queue, clock, *[invoice.bind("DE")] * 12)
    pasts.write(store, [pasts.pools_minute(minute, [("default", "web_failures.invoice", 0, 0.1, 12, "KeyError")])])
    for version, ago in (("1", 600), ("2", 0)):  # each at second 20
        record_version(Earlier(store, minute, ago), Started(f"boot-{version}", "n1", "app:shop", version), [])
    clock.advance(60)
    headline = re.search("<h1>(.*)</h1>", Board(DEFAULT_STORE).page())[1]
    assert ("began to fail" in headline, "after deploy 2" in headline) == (True, is_blamed)


def test_a_stored_count_of_an_earlier_grouping_is_not_continued(queue, clock):
    fail(queue, clock, invoice.bind("DE"))
    store = queue.store
    keep_counted(store, [*count_on(store, Counted(), 1, store.store_now_ms())][-1])
    assert read_counted(store).jobs == 1
    ((entry,),) = store.read_entries([ByIds(CAUSES, ["failed"])]).entries
    store.apply_changes([Change([Put(CAUSES, "failed", encode(decode(entry.data)[:2]))])])
    assert read_counted(store) == Counted()


def test_a_role_that_may_not_see_messages_cannot_confirm_a_guess(queue, clock, monkeypatch):
    monkeypatch.setattr("callboard.core.monitoring.causes.is_own", lambda _: False)  # as for an installed app
    ids = fail(queue, clock, invoice.bind("UK"), invoice.bind("FR"), invoice.bind("FR"))
    keys = re.findall(r'name="cause" value="(\w+)"', Board(DEFAULT_STORE).page("failures"))
    assert len(keys) == 2
    board = Board(DEFAULT_STORE, "operate", seeing=Role.DELETE)
    page = board.page("failures")
    for key in keys:
        assert key not in page + board.page()
        assert "No job matches." in board.page("jobs", q=f"state:failed cause:{key}")
        assert board.give("retry-one", cause=key).status_code == 404

    assert "3 jobs failed permanently, for 1 reason." in page
    (href,) = re.findall(r'href="([^"]*)" aria-label="Jobs:', page)
    assert set(re.findall(r'name="id" value="(\w+)"', board.http.get(unescape(href)).text)) == set(ids)
    for country in ("UK", "FR"):
        monkeypatch.setitem(RATES, country, {"vat": 0.2})
    (form,) = [one for one in re.findall(r"(?s)<form.*?</form>", try_one(board, queue, clock)) if "the other 2" in one]
    board.confirm(**hidden_fields(form))
    assert "Retry: 2 of 2 done." in board.page("failures")


def test_retry_all_says_that_a_colleague_was_quicker(queue, clock):
    ids = fail(queue, clock, *[invoice.bind("DE")] * 4)
    board = Board(DEFAULT_STORE)
    question = board.give("retry", q="state:failed", jobs="4").text
    clock.advance(1)
    for job_id in ids[:3]:
        queue.failed.retry(job_id)
    board.give(**answer_to(question))
    assert "Retry: 1 of 4 done; 3 skipped: changed since it was shown." in board.page("jobs", q="state:failed")


@callboard.job(name="web_failures.book", max_attempts=1)
def book():
    job = callboard.current_job()
    job.compensate("refund seat", invoice.bind("FR"), max_attempts=1)
    job.compensate("refund hotel", invoice.bind("DE"), max_attempts=1)
    raise callboard.PermanentError("no visa")


def test_compensations_have_the_names_that_their_saga_gave_them(queue, clock, monkeypatch):
    monkeypatch.setitem(RATES, "FR", {"vat": 0.2})
    (saga,) = fail(queue, clock, book.bind())
    testing.drain(queue, delayed=True)
    board = Board(DEFAULT_STORE)
    page = board.page("workflow", id=f"undo.{saga}")
    assert "compensations: refund hotel failed." in page
    assert not re.search(r">[^<~]*\d-web_failures", page)
    (form,) = [one for one in re.findall(r"(?s)<form.*?</form>", page) if "Retry refund hotel and go on" in one]
    question = board.give(**hidden_fields(form)).text
    assert ("Retry refund hotel?" in question, "run again afterwards: refund seat." in question) == (True, True)
    board.give(**answer_to(question))
    assert "Retry: 1 of 1 done." in board.page("workflow", id=f"undo.{saga}")
