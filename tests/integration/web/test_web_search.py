"""A search on the board never ends in a dead end; masks; a job that is edited and run again."""

from __future__ import annotations

import re
from html import unescape
from urllib.parse import unquote

import pytest
from storesteps import claim, node_of, plan
from webkit import Board, without_nodes

import callboard
from callboard import Workflow
from callboard.core.body import encode_body
from callboard.core.commands.reschedule import can_run_now
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.records import KeyLimit, NewJob, Outcome, OutcomeKind
from callboard.reads import jobs
from callboard.web import search


@callboard.job(name="search.charge", queue="pay", tags=["customer:{customer}"], limit="account:{customer}")
def charge(customer: int, note: str = "", card: dict | None = None, api_token: str = "", raw: bytes = b"") -> None:
    del customer, note, card, api_token, raw


@callboard.job(name="search.mail", queue="mail")
def mail(number: int) -> None:
    del number


@pytest.fixture
def url(monkeypatch):
    monkeypatch.setattr(search, "SCAN_MAX", 100)
    monkeypatch.setattr("callboard.web.jobs.SCAN_MAX", 100)
    yield from without_nodes(monkeypatch)


@pytest.fixture
def board(url):
    return Board(url, name="ada", masks=["iban"])


def ids_on(page):
    return [unquote(one) for one in re.findall(r'href="/job\?id=([^"&]*)"', page)]


def follow(board, page, pattern):
    link = re.search(pattern, page)
    return link and board.http.get(unescape(link[1])).text


def walk(board, text):
    """The jobs of all pages, and how many pages that were."""
    page, seen, pages = board.page("jobs", q=text), [], 0
    while page:
        seen, pages = seen + ids_on(page), pages + 1
        page = follow(board, page, r'href="([^"]*)" rel="next"')
    return seen, pages


@pytest.mark.ci
@pytest.mark.parametrize("state", ["state:ready ", ""])
def test_a_search_goes_on_until_it_has_shown_each_job_that_matches(board, state):
    ids = board.client.queue.push_many(map(mail.bind, range(320)))
    first = board.page("jobs", q=f"{state}number:319")
    assert "No match so far." in first
    assert "100 " + state[6:] + "jobs were searched; there are more" in first
    assert walk(board, f"{state}number:319")[0] == ids[-1:]
    assert walk(board, f"{state}name:search.mail")[0] == ids, "also those behind the first 50 that match"


@pytest.mark.ci
def test_a_tag_is_found_at_once_behind_any_number_of_jobs(board):
    queue = board.client.queue
    queue.push_many(mail.bind(number) for number in range(300))
    wanted = queue.push(mail.bind(0), tags=["Customer:4711"])
    for text in ("customer:4711", "tag:customer:4711", "state:ready customer:4711 name:search.*"):
        page = board.page("jobs", q=text)
        assert ids_on(page) == [wanted], text
        assert "All jobs with the tag customer:4711 were looked up" in page
    assert "No match so far." in board.page("jobs", q="tag:customer:9")
    assert ids_on(follow(board, board.page("job", id=wanted), r'href="([^"]*)">Customer:4711<')) == [wanted]
    board.client.store.push([NewJob("old", "any", "mail", encode_body("any", {}, {"t": ["customer:4711"]}))])
    board.site._reads.renew()
    assert set(walk(board, "tag:customer:4711")[0]) == {wanted, "old"}, "what is in no index is found further on"


def test_command_applies_to_the_jobs_found_by_tag(board):
    queue = board.client.queue
    queue.push_many(mail.bind(number) for number in range(300))
    ids = queue.push_many([mail.bind(1), mail.bind(2)], tags=["customer:1"])
    page = board.page("jobs", q="state:ready customer:1")
    fields = dict(re.findall(r'type="hidden" name="(q|jobs|until)" value="([^"]*)"', page))
    board.confirm("cancel", **fields)
    assert "Cancel: 2 of 2 done." in board.page("jobs", q=fields["q"])
    assert sorted(job.id for job in queue.jobs(state="cancelled")) == sorted(ids)


def test_where_nothing_matches_wider_searches_are_offered(board):
    wanted = board.client.queue.push(mail.bind(7))
    page = board.page("jobs", q="state:failed numbr:7")
    assert "No job matches." in page
    page = follow(board, page, r'href="([^"]*)">in any state<')
    assert ids_on(follow(board, page, r'href="([^"]*)">7 anywhere<')) == [wanted]


@pytest.mark.parametrize("after", ["*odd=", "*tag=9.0.0", "*tag=x", "*failed=", "x"])
def test_invalid_cursor_is_refused(board, after):
    assert board.http.get("/jobs", params={"q": "state:ready a", "after": after}).status_code == 400


@pytest.mark.ci
def test_each_filter_that_is_offered_finds_its_job(board):
    odd = {"客户": "acme", "state": "TX", "name": "Ada L", "url": "//host/a", "a b": "c", "said": 'a "b"', "9": "x"}
    board.client.store.push([NewJob("j", "send", "post", encode_body("send", odd, {}))])
    page = board.page("jobs", q="state:ready")
    offered = re.findall(r'<a href="([^"]*)"><code>([^<]*)</code>', page)
    assert {"客户:acme", "name:send", 'url:"//host/a"'} <= {unescape(hint) for _, hint in offered}
    for href, hint in offered:
        assert ids_on(board.http.get(unescape(href)).text) == ["j"], hint


def test_the_search_box_finds_queues_and_keys(board):
    store = board.client.store
    store.push([NewJob(f"j{n}", "any", f"tenant-{n:03}", encode_body("any", {}, {})) for n in range(230)])
    set_key_limit(store, "stripe", KeyLimit(1, None, 1.0))
    set_key_limit(store, "account:*", KeyLimit(1, None, 1.0))
    assert 'href="/queue?name=tenant-229"' in board.page("jobs", q="229")
    assert "and 218 more" in board.page("jobs", q="Tenant")
    assert 'href="/work?key=stripe"' in board.page("jobs", q="strip")
    assert 'href="/work?key=account%3A%2A"' in board.page("jobs", q="account:7")


def test_long_argument_is_shown_below_the_headline(board):
    job_id = board.client.queue.push(charge.bind(1, note="Lorem ipsum " * 1_000))
    above, below = board.page("job", id=job_id).split('id="why"')
    assert above.count("Lorem") < 20
    assert below.count("Lorem") == 1_000


@pytest.mark.ci
def test_masked_arguments_are_on_no_page_and_found_by_no_search(board):
    bound = charge.bind(1, card={"owners": [{"IBAN": "s3cret-1"}], "kind": "visa"}, api_token="s3cret-2")  # noqa: S106 - made up
    job_id = board.client.queue.push(bound, headers={"Authorization": "s3cret-3"})
    board.client.store.cancel(job_id)
    pages = [
        board.page("job", id=job_id),
        board.page("job", id=job_id, edit="yes"),
        board.page("jobs", q="visa"),
        board.page("jobs.csv", q="visa"),
        board.page("jobs.json", q="visa"),
    ]
    assert [("visa" in page, "***" in page, "s3cret" in page) for page in pages] == [(True, True, False)] * 5
    assert ids_on(board.page("jobs", q="api_token:s3*")) == ids_on(board.page("jobs", q="s3cret-1")) == []


def ended(board, **options):
    job_id = board.client.queue.push(charge.bind(1, note="a\nb", api_token="kept", raw=b"\0"), **options)  # noqa: S106 - made up
    board.client.store.cancel(job_id)
    return job_id


def test_a_job_is_edited_and_runs_as_a_new_one(board, caplog):
    caplog.set_level("INFO", "callboard.orders")
    queue, old = board.client.queue, ended(board, priority=5, queue="other")
    form = follow(board, board.page("job", id=old), r'href="([^"]*)">Edit and run again<')
    assert re.findall(r'<textarea name="argument\.(\w+)"', form) == ["customer", "note", "card"]
    fields = {"job": old, "drawn": "1", "argument.customer": "2", "argument.note": "c\r\nd", "argument.api_token": "x"}
    ways = {board.give("run-edited", **fields).headers["location"] for _ in range(2)}
    (new,) = queue.jobs(state="waiting")
    assert ways == {f"/job?id={new.id}"}, "sent twice, it is one job"
    assert new.arguments == {"customer": 2, "note": "c\nd", "api_token": "kept", "raw": b"\0"}
    assert (new.tags, new.queue, new.priority, new.headers) == (("customer:2",), "other", 5, {"edited-from": old})
    assert board.client.store.job(new.id).list_name.endswith("account:2")
    assert queue.job(old).state == "cancelled"
    assert "by ada" in caplog.text
    given = ended(board, tags=["by hand"])
    new_id = board.give("run-edited", **{**fields, "job": given}).headers["location"].partition("=")[2]
    assert queue.job(new_id).tags == ("by hand",)


@pytest.mark.ci
def test_impossible_edit_is_refused_and_not_offered(url, board):
    queue, old = board.client.queue, ended(board)
    for text, message in (("two", "must be JSON"), ('"two"', "customer")):
        answer = board.give("run-edited", job=old, drawn="1", **{"argument.customer": text})
        assert (answer.status_code, message in answer.text) == (400, True)
    waits, flow = queue.push(mail.bind(1)), queue.push(Workflow().add("a", mail.bind(1)))
    for job_id in (waits, f"{flow}~a"):
        assert "Edit and run" not in board.page("job", id=job_id)
        assert board.give("run-edited", job=job_id, drawn="1").status_code == 400
    operator = Board(url, "operate")
    assert "Edit and run" not in operator.page("job", id=old)
    assert operator.http.get("/job", params={"id": old, "edit": "yes"}).status_code == 400
    assert operator.give("run-edited", job=old, drawn="1").status_code == 403


@pytest.mark.slow
def test_operator_can_run_a_delayed_retry_now(url, board):
    store, job_id = board.client.store, board.client.queue.push(mail.bind(1))
    later = board.client.queue.push(mail.bind(2), delay=60)
    epoch, session = store.begin_term(claim()), node_of(store, "n1", queue="mail")
    store.assign(epoch, plan(session, 1, "mail"))
    store.finish(session, [Outcome(one.held, OutcomeKind.RETRY, 3_600.0) for one in store.take(session, ["mail"])])
    assert "Retry now" not in board.page("job", id=later)
    assert "<button" not in Board(url, "read").page("job", id=job_id).partition("<main")[2]
    form = re.search(r'value="retry-now">(.*?)<button', board.page("job", id=job_id), re.DOTALL)[1]
    assert board.give("retry-now", **dict(re.findall(r'name="(\w+)" value="([^"]*)"', form))).status_code == 303
    assert (board.client.queue.job(job_id).state, store.job(job_id).attempts) == ("ready", 1)


@pytest.mark.parametrize("options", [{}, {"limit": "api"}], ids=["plain", "limit"])
def test_operator_can_run_a_delayed_job_now(url, board, options):
    queue = board.client.queue
    job_id, cancelled = (queue.push(mail.bind(1), delay=86_400, **options) for _ in range(2))
    queue.cancel(cancelled)
    assert "Run now" in board.page("job", id=job_id)
    assert "Run now" not in board.page("job", id=cancelled)
    reader = Board(url, "read")
    assert "Run now" not in reader.page("job", id=job_id)
    assert reader.give("run-now", job=job_id).status_code == 403
    assert board.give("run-now", job=job_id).status_code == 303
    assert not can_run_now(queue.store.job(job_id), queue.store.store_now_ms())
    assert "it has ended" in board.give("run-now", job=cancelled).text


def test_jobs_of_an_earlier_version_are_found_in_a_small_store_and_by_a_scan(board, monkeypatch):
    queue = board.client.queue
    queue.store.push([NewJob("old", "any", "mail", encode_body("any", {}, {"t": ["customer:1"]}))])
    monkeypatch.setattr(jobs, "SCAN_MAX", 1)
    assert [job.id for job in queue.jobs(tag="customer:1")] == ["old"], "no job is in the index"
    new = queue.push(charge.bind(1))
    assert [job.id for job in queue.jobs(tag="customer:1")] == [new]
    assert [job.id for job in queue.jobs(tag="customer:1", scan=True)] == [new, "old"]
    monkeypatch.setattr(jobs, "SCAN_MAX", 3)
    assert [job.id for job in queue.jobs(tag="customer:1")] == [new, "old"]


@callboard.job(name="search.crawl", tags=["Page:{address}"])
def crawl(address: str) -> None:
    del address


@pytest.mark.ci
@pytest.mark.parametrize("indexed", [False, True])
def test_a_tag_that_was_shortened_is_found_as_it_is_spelled(board, monkeypatch, indexed):
    monkeypatch.setattr(jobs, "index_helps", lambda *_: indexed)
    queue, address = board.client.queue, "https://example.org/" + "Chapter/" * 12
    job_id, _other = (queue.push(crawl.bind(address + end)) for end in "12")
    queue.push_many(map(mail.bind, range(150 * indexed)))
    for tag in (f"Page:{address}1", *queue.job(job_id).tags):
        assert [job.id for job in queue.jobs(tag=tag)] == [job_id]
        assert ids_on(board.page("jobs", q=tag)) == ids_on(board.page("jobs", q=f"tag:{tag}")) == [job_id]
    broken = queue.push(crawl.bind("two\nlines"))
    assert [job.id for job in queue.jobs(tag="Page:two\nlines")] == [broken]


@pytest.mark.ci
def test_job_page_omits_command_hints_but_keeps_user_text_that_resembles_one(board):
    job_id = board.client.queue.push(charge.bind(1))
    store = board.client.store
    node_of(store, "n1", queue="pay")
    store.begin_term(claim(owner=store.sessions()[0].info.boot_id))
    board.client.stop_key("account:1", reason="deploy; `callboard status` first")
    sentence = re.search(r'id="why">(.*?)</p>', board.page("job", id=job_id), re.DOTALL)[1]
    assert "callboard status" in sentence
    assert "key start" not in sentence


@pytest.mark.ci
def test_search_finds_a_job_that_changes_state_between_reads(board, monkeypatch):
    store, job_id = board.client.store, board.client.queue.push(mail.bind(7))
    epoch, session = store.begin_term(claim()), node_of(store, "n1", queue="mail")
    store.assign(epoch, plan(session, 1, "mail"))
    running, read_jobs = list(store.take(session, ["mail"])), store.jobs

    def retry_then_read(*arguments):
        if running:
            store.finish(session, [Outcome(running.pop().held, OutcomeKind.RETRY, 3_600.0)])
        return read_jobs(*arguments)

    monkeypatch.setattr(store, "jobs", retry_then_read)
    assert ids_on(board.page("jobs", q="number:7")) == [job_id]
    assert not running
