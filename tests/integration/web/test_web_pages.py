"""The board's pages on a store without a node: users' text stays text, and commands need their role."""

from __future__ import annotations

import re
import sqlite3
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from html.parser import HTMLParser
from urllib.parse import unquote

import pytest
from asgikit import Http
from storesteps import claim, node_of, plan
from webkit import EVIL, OURS, Board, body, without_nodes

import callboard
from callboard.core.error_record import encode_error
from callboard.core.monitoring.minutes import read_minutes
from callboard.core.records import ErrorRecord, Held, JobState, NewJob, Outcome, OutcomeKind, ScheduleRow
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.schedule import tick_job_id
from callboard.core.scheduling.stored_cron import put_schedule
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_spec import KeySpec, pack_key_spec
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_body
from callboard.web.application import FORM_MAX_BYTES, PAGES, Site
from callboard.web.reads import Reads


def fill(store):
    """A queue whose every text is hostile: a store may have been written by anybody."""
    names = {"queue": f"q{EVIL}", "name": f"j{EVIL}"}
    jobs = [NewJob(f"failed-{number}{EVIL}", body=body(**{EVIL: EVIL}), max_attempts=1, **names) for number in range(3)]
    store.push(
        [
            *jobs,
            NewJob("waits", body=body(to=EVIL), unique=EVIL, **names),
            NewJob("later", delay_s=90.0, body=body(to="x"), **names),
        ]
    )
    epoch = store.begin_term(claim(owner="boot-of-<i>n1</i>"))
    session = node_of(store, "<i>n1</i>", queue=names["queue"])
    store.assign(epoch, plan(session, 3, names["queue"]))
    taken = store.take(session, [names["queue"]])
    traceback = f'  File "/srv/{EVIL}.py", line 1, in {EVIL}\n    {EVIL}'
    error = encode_error(ErrorRecord(f"E{EVIL}", f"said {EVIL}", traceback))
    store.finish(session, [Outcome(Held(one.ref, one.id, one.token), OutcomeKind.FAILED, error=error) for one in taken])
    tick = NewJob(tick_job_id(EVIL, 0), body=body(), **names)
    step = StepPlan(EVIL, (), always=False, many=False, delay_s=0.0, jobs=bytearray([At.OPEN]))
    store.push([NewJob("flow", FLOW_NAME, names["queue"], pack_body([step], EVIL), waits=True)])
    put_schedule(store, ScheduleRow(EVIL, "*/5 * * * *", "UTC", "skip", 60.0, tick, 0))
    return {"queue": {"name": names["queue"]}, "job": {"id": "waits"}, "workflow": {"id": "flow"}}


@pytest.fixture
def url(monkeypatch):
    """Of a store whose nodes are made up: nobody is asked, as nobody would answer."""
    yield from without_nodes(monkeypatch)


@pytest.fixture
def board(url):
    return Board(url)


class Tags(HTMLParser):
    """The elements and attributes of a page."""

    def __init__(self, text):
        super().__init__()
        self.found, self.attributes = set(), set()
        self.feed(text)

    def handle_starttag(self, tag, attrs):
        self.found.add(tag)
        self.attributes |= {name for name, _ in attrs}


@pytest.mark.slow
def test_users_text_stays_text_on_each_page(board):
    queries = fill(board.client.store)
    ids = [record.id for record in board.client.store.jobs(JobState.FAILED, None, 10)]
    assert len(ids) == 3
    asked = [(path, queries.get(path, {})) for path in PAGES] + [
        ("job", {"id": ids[0]}),
        ("jobs", {"q": "evil"}),
        ("jobs", {"q": f'"{EVIL}"'}),
        ("jobs", {"q": "state:delayed"}),
    ]
    seen = 0
    for path, query in asked:
        text = board.page(path, **query)
        tags = Tags(text)
        assert not {"b", "i"} & tags.found - {"b", "i"}, path
        assert "onclick" not in tags.attributes, path
        assert re.findall(r'<script(?: src="[^"]*/(\w+)\.js)?', text) == ["idiomorph", "board"], path
        seen += text.count("&lt;script&gt;")
    assert seen > 20, "the hostile texts were there"


@pytest.mark.slow
@pytest.mark.parametrize("number", [2**62, -(2**62)])
def test_absurd_numbers_in_rows_hide_no_page(tmp_path, number):
    board = Board(f"sqlite:///{tmp_path}/jobs.db")
    queries = fill(board.client.store)
    with closing(sqlite3.connect(tmp_path / "jobs.db")) as db:
        db.execute("UPDATE callboard_packs SET pushed_ms = ?1, expires_ms = ?1", (number,))
        db.execute("UPDATE callboard_ends SET finished_ms = ?1", (number,))
        db.execute("UPDATE callboard_queues SET ready = ?1, failed = ?1", (number,))
        db.commit()
    for path in PAGES:
        board.page(path, **queries.get(path, {}))
    board.client.queue.close()


def test_an_empty_store_has_all_pages(board):
    for path in PAGES:
        if path not in {"job", "workflow"}:
            board.page(path)
    assert "There are no jobs yet" in board.page() or "No node runs" in board.page()


def test_missing_object_is_reported(board):
    fill(board.client.store)
    for path, query, code in (
        ("job", {"id": "none"}, 404),
        ("job", {}, 404),
        ("queue", {"name": "none"}, 404),
        ("jobs", {"q": "state:odd"}, 404),
        ("jobs", {"q": "state:failed", "after": "x"}, 400),
        ("static/other", {}, 404),
        ("none", {}, 404),
    ):
        assert board.http.get(f"/{path}", params=query).status_code == code, path


@pytest.mark.ci
def test_a_page_that_has_not_changed_is_not_sent_again(board):
    fill(board.client.store)
    first = board.http.get("/")
    again = board.http.get("/", headers={"If-None-Match": first.headers["etag"]})
    assert (again.status_code, again.content) == (304, b"")


class Counting:
    """A store that notes what is asked of it."""

    def __init__(self, store):
        self._store, self.asked = store, Counter()

    def __getattr__(self, name):
        self.asked[name] += 1
        return getattr(self._store, name)


def reads_of(url, viewers, monkeypatch):
    """Return the store calls made while this many users view each page within two seconds."""
    store = Counting(callboard.connect(url).store)
    monkeypatch.setattr(callboard.Client, "store", store)

    def counted_minutes(*args):
        store.asked["minutes"] += 1
        return read_minutes(*args)

    for module in ("reads.backlogs", "web.snapshot"):
        monkeypatch.setattr(f"callboard.{module}.read_minutes", counted_minutes)
    board = Board(url, "operate")
    board.site._reads = Reads(lambda: 100.0)
    board.site._login = lambda request: (request.headers["x-user"], "operate")
    with ThreadPoolExecutor(8) as people:
        for path in PAGES:
            query = {"job": {"id": "waits"}, "workflow": {"id": "flow"}, "jobs": {"q": "evil"}}.get(path, {})
            seen = people.map(
                lambda number, path=path, query=query: (
                    board.http.get(f"/{path}", params=query, headers={"x-user": f"user-{number}"}).status_code
                ),
                range(viewers),
            )
            assert set(seen) == {200}
    return store.asked


@pytest.mark.slow
def test_fifty_viewers_make_no_more_reads_than_one(url, monkeypatch):
    store = callboard.connect(url).store
    fill(store)
    now_ms = store.store_now_ms()
    monkeypatch.setattr(store, "_now_ms", lambda: now_ms)  # reads are shared by the minute that they are about
    one = reads_of(url, 1, monkeypatch)
    assert reads_of(url, 50, monkeypatch) == one
    assert one["minutes"] == 1, "the last minutes, for the forecasts too"


@pytest.mark.ci
def test_commands_are_confirmed_executed_and_logged_with_the_user(board, caplog):
    caplog.set_level("INFO", "callboard.orders")
    store = board.client.store
    store.push([NewJob(f"j{number}", "any", "emails", body(to="x")) for number in range(3)])
    asked = board.give("pause", queue="emails")
    assert "Pause emails?" in asked.text
    assert not store.counts(["emails"])[0].paused, "nobody said yes"
    done = board.give("pause", queue="emails", sure="yes")
    assert (done.status_code, done.headers["location"]) == (303, "/queue?name=emails")
    assert store.counts(["emails"])[0].paused
    assert "emails is paused" in board.page(), "the next look sees it"
    assert "'by': " in caplog.text
    assert "alert" in caplog.text
    board.give("resume", queue="emails")
    assert not store.counts(["emails"])[0].paused


def test_cron_entry_stays_paused_until_resumed(board):
    fill(board.client.store)
    assert "Every 5 minutes" in board.page("schedule")
    assert "Runs that fall due while it is paused are skipped." in board.give("pause-entry", entry=EVIL).text
    assert board.give("pause-entry", entry=EVIL, sure="yes").headers["location"] == "/schedule"
    page = board.page("schedule")
    assert "<b>paused</b>" in page
    assert 'value="pause-entry"' not in page
    assert read_schedules(board.client.store)[0].paused
    assert board.give("resume-entry", entry=EVIL).status_code == 303
    assert 'value="pause-entry"' in board.page("schedule")
    assert board.give("pause-entry", entry="none", sure="yes").status_code == 404


@pytest.mark.ci
def test_irreversible_command_needs_typed_confirmation(board):
    store = board.client.store
    store.push([NewJob(f"j{number}", "any", "emails", body(to="x")) for number in range(3)])
    for typed in ({}, {"typed": ""}, {"typed": "4"}):
        assert "Type 3 to go on" in board.give("purge", queue="emails", jobs="3", sure="yes", **typed).text
        assert store.counts(["emails"])[0].ready == 3
    assert board.confirm("purge", queue="emails", jobs="3").status_code == 303
    assert store.counts(["emails"])[0].ready == 0


@pytest.mark.ci
@pytest.mark.parametrize(
    ("role", "may"), [("read", set()), ("operate", {"pause", "scale"}), ("delete", {"pause", "scale", "purge"})]
)
def test_role_limits_buttons_and_commands(url, role, may):
    board = Board(url, role)
    board.client.store.push([NewJob("j", "any", "emails", body(to="x"))])
    page = board.page("queue", name="emails")
    fields = {"queue": "emails", "jobs": "1", "slots": "3", "sure": "yes", "typed": "1", "until": "9" * 15}
    for order in ("pause", "scale", "purge"):
        assert board.give(order, **fields).status_code == (303 if order in may else 403), order
    assert ('value="pause"' in page) is ("pause" in may)
    assert ('value="purge"' in page) is ("purge" in may)
    assert "form method" not in page or may


def test_cross_origin_command_is_refused(board):
    store = board.client.store
    store.push([NewJob("j", "any", "emails", body(to="x"))])
    fields = {"queue": "emails", "sure": "yes"}
    for headers in ({}, {"sec-fetch-site": "cross-site"}, {"origin": "http://evil.example"}):
        assert board.give("pause", headers=headers, **fields).status_code == 403
    assert board.http.get("/order", params={"order": "pause", **fields}, headers=OURS).status_code == 405
    assert not store.counts(["emails"])[0].paused


def test_unknown_user_sees_nothing(url):
    client = callboard.Client(url)
    http = Http(Site(client, lambda _: None).application(()))
    assert {http.get(f"/{path}").status_code for path in PAGES} == {403}
    assert http.post("/order", data={"order": "pause"}, headers=OURS).status_code == 403


def test_malformed_commands_are_refused(board):
    board.client.store.push([NewJob("j", "any", "emails", body(to="x"))])
    for code, fields in (
        (404, {"order": "nothing"}),
        (400, {"order": "pause"}),
        (400, {"order": "pause", "queue": "a b", "sure": "yes"}),
        (400, {"order": "scale", "queue": "emails", "slots": "many"}),
        (400, {"order": "scale", "queue": "emails", "slots": "9" * 50}),
        (400, {"order": "limit", "queue": "emails", "max_depth": "1,5"}),
        (404, {"order": "retry-one", "cause": "x"}),
        (404, {"order": "retry", "job": "j", "sure": "yes"}),
        (404, {"order": "x" * FORM_MAX_BYTES}),
    ):
        answer = board.http.post("/order", data=fields, headers=OURS)
        assert answer.status_code == code, (str(fields)[:100], answer.text)
        assert "<h1>" in answer.text


@pytest.mark.ci
def test_every_response_has_the_security_headers(url):
    http = Http(Site(callboard.Client(url), lambda _: ("ada", "read")).application(["board.example"]))
    for host, path, code in (
        ("board.example", "/", 200),
        ("board.example:81", "/none", 404),
        ("evil.example", "/", 421),
        ("board.example", "/static/board.js", 200),
    ):
        answer = http.get(path, headers={"host": host})
        assert answer.status_code == code
        assert "default-src 'none'" in answer.headers["content-security-policy"]
        assert answer.headers["x-content-type-options"] == "nosniff"
    assert "unsafe" not in answer.headers["content-security-policy"]


def ids_on(page):
    return re.findall(r'name="id" value="([^"]*)"', page)


@pytest.mark.ci
def test_search_shows_what_it_scanned_and_continues(board, monkeypatch):
    store = board.client.store
    store.push(
        [
            NewJob(f"j{number:03}", "any", "emails", body(to=f"u{number}@x"), delay_s=60.0 + number)
            for number in range(120)
        ]
    )
    first = board.page("jobs", q="state:delayed")
    assert "120 jobs match." in first
    assert ids_on(first) == [f"j{number:03}" for number in range(50)], "the next one first"
    older = re.search(r'class="more"><a href="([^"]*)"', first)[1].replace("&amp;", "&")
    second = board.http.get(older).text
    assert "Cancel all" not in second, "orders are about what matches, not about a later page"
    assert ids_on(second) == [f"j{number:03}" for number in range(50, 100)]
    some = board.page("jobs", q="state:delayed to:u11*@x")
    assert "11 jobs match." in some
    assert "All 120 delayed jobs were searched." in some
    monkeypatch.setattr("callboard.web.search.SCAN_S", -1.0)
    monkeypatch.setattr("callboard.web.search.SLICE", 50)
    board.site._reads.renew()
    assert "jobs were searched; there are more" in board.page("jobs", q="state:delayed to:u11*")


@pytest.mark.ci
def test_ready_jobs_are_shown_queue_by_queue(board):
    """All together they have no index: a million of them would be sorted."""
    store = board.client.store
    pushed = [
        NewJob(f"{queue}-{number:02}", "any", queue, body(to=f"u{number}"))
        for queue in ("b@x", "a", "c.d", "e")
        for number in range(40)
    ]
    store.push(pushed)
    page, seen = board.page("jobs", q="state:ready"), []
    while page:
        seen += map(unquote, re.findall(r'href="/job\?id=([^"]*)"', page))
        older = re.search(r'class="more"><a href="([^"]*)"', page)
        page = older and board.http.get(older[1].replace("&amp;", "&")).text
    assert seen == sorted(job.id for job in pushed)
    assert "4 jobs match." in board.page("jobs", q="state:ready to:u7")
    assert board.http.get("/jobs", params={"q": "state:ready", "after": "x@a"}).status_code == 400


@pytest.mark.ci
def test_command_applies_to_the_selection_or_all_matches(board):
    store = board.client.store
    store.push([NewJob(f"j{number}", "any", "emails", body(to=f"u{number}"), delay_s=60.0) for number in range(6)])
    ticked = {"order": "cancel", "q": "state:delayed", "jobs": "6", "id": ["j1", "j2"]}
    asked = board.http.post("/order", data=ticked, headers=OURS).text
    assert "Cancel 2 jobs?" in asked
    assert 'value="j1 j2"' in asked
    board.give("cancel", q="state:delayed", jobs="6", id="j1 j2", sure="yes", typed="2")
    assert {record.id for record in store.jobs(JobState.CANCELLED, None, 10)} == {"j1", "j2"}
    done = board.confirm("cancel", q="state:delayed to:u*", jobs="4")
    assert done.headers["location"] == "/jobs?q=state%3Adelayed+to%3Au%2A"
    assert "Cancel: 4 of 4 done." in board.page("jobs", q="state:delayed to:u*")
    assert store.counts(["emails"])[0].delayed == 0


@pytest.mark.ci
def test_the_whole_failed_list_is_retried_at_once(board):
    queue = fill(board.client.store)["queue"]["name"]
    board.give("retry", q="state:failed", jobs="3", sure="yes")
    (counts,) = board.client.store.counts([queue])
    assert (counts.failed, counts.ready) == (0, 4)
    assert "Retry: 3 of 3 done." in board.page("jobs", q="state:failed")


def test_cron_entries_come_in_pages_and_are_found_by_name_or_tenant(board, monkeypatch):
    monkeypatch.setattr("callboard.web.schedule.ROWS_MAX", 2)
    for number in range(3):
        spec = pack_key_spec(KeySpec("q", (), callboard.Tenant(f"customer{number}"), 0))
        tick = NewJob("tick", "sync", "q", body(), gate=spec)
        put_schedule(board.client.store, ScheduleRow(f"sync:{number}", "0 0 29 2 *", "UTC", "once", 60.0, tick, 0))

    def names(**query):
        return re.findall(r'<th scope="row">(.*?)</th>', board.page("schedule", **query))

    (start,) = re.findall(r'from=(\d+)" rel="next"', board.page("schedule"))
    assert sorted(names() + names(**{"from": start})) == ["sync:0", "sync:1", "sync:2"]
    assert (names(q="customer1"), names(q=" sync:2 "), names(q=EVIL)) == (["sync:1"], ["sync:2"], [])
    assert names(**{"from": "9" * 5_000}) == names()


def test_a_run_by_hand_is_the_cron_entry_s_last_run(board):
    fill(board.client.store)
    board.give("run", entry=EVIL, sure="yes")
    assert "none yet" not in board.page("schedule")
