"""The dashboard and the commands select what Python selects, and offer no retry that can't work."""

from __future__ import annotations

import html
import json
import re

import pytest
from browser import PHONE, browsers
from webkit import EVIL, Board, answer_to, served

import callboard
from callboard import testing
from callboard.cli.main import run
from callboard.config.settings import DEFAULT_STORE
from callboard.core.monitoring.job_filter import Conditions
from callboard.web.access import Role


@callboard.job(name="web_selection.refund")
def refund():
    pass


@callboard.job(name="web_selection.fulfil", version="2", strict=True, max_attempts=1)
def fulfil(cents):
    job = callboard.current_job()
    if job.step("charge", int, cents):
        job.compensate("refund", refund.bind())
        raise callboard.PermanentError("out of stock")
    raise KeyError("sku")


@callboard.job(name="web_selection.refuse", strict=True, max_attempts=1, compensate_on=callboard.PermanentError)
def refuse():
    job = callboard.current_job()
    job.compensate("refund", refund.bind())
    job.step("charge", int)
    raise KeyError(EVIL)


@callboard.job(name="web_selection.ask")
def ask():
    return callboard.current_job().receive("approved", question=f"Refund {EVIL}?")


@pytest.fixture
def queue(monkeypatch):
    for command in ("jobs", "failed", "selection"):
        monkeypatch.setattr(f"callboard.cli.{command}.client_of", lambda _: callboard.Client())  # on the test queue
    monkeypatch.setattr("callboard.web.bulk.SOON_S", 60)
    with testing.as_default(queue := testing.memory_queue(cron=False)):
        for job_id, cents in {"a": 0, "b": 0, "c": 5, "d": 5, "e": 5}.items():
            queue.push(fulfil.bind(cents), id=job_id, tenant=f"shop-{job_id}", tags=[f"order-{job_id}"])
        testing.drain(queue)
        yield queue


def text_of(board, *page, **query):
    return html.unescape(board.page(*page, **query))


def failed_ids(queue, /, **conditions):
    return "".join(sorted(job.id for job in queue.failed.list(**conditions)))


SELECTIONS = [
    ({"state": "failed", "queue": "default", "since": "1h"}, "abcde"),
    ({"until": "2001-01-01"}, ""),
    ({"name": "web_selection.fulfil", "version": "2"}, "abcde"),
    ({"tag": "order-a"}, "a"),
    ({"tenant": "shop-c"}, "c"),
    ({"error": "KeyError"}, "ab"),
    ({"error": "PermanentError: out of*"}, "cde"),
    ({"step": "charge", "step_state": "done", "result": ">0"}, "cde"),
    ({"ids": ["b"]}, "b"),
]


def test_search_and_commands_take_each_condition_of_the_filter(queue, capsys):
    assert {key for conditions, _ in SELECTIONS for key in conditions} == Conditions.__annotations__.keys()
    board = Board(DEFAULT_STORE)
    for conditions, expected in SELECTIONS:
        terms = {"state": "failed"} | {key: value for key, value in conditions.items() if key != "ids"}
        search = [f'{key}:"{value}"' for key, value in terms.items()] + [
            f"id:{one}" for one in conditions.get("ids", ())
        ]
        exported = board.http.get("/jobs.csv", params={"q": " ".join(search)}).text.splitlines()[1:]
        found = ["".join(sorted(line.strip('"')[0] for line in exported)), failed_ids(queue, **conditions)]
        flags = [f"--{key.replace('_', '-')}={value}" for key, value in terms.items()]
        flags += [f"--job={one}" for one in conditions.get("ids", ())]
        for command in ("jobs", "failed list", "failed retry --all --dry-run", "failed forget --all --dry-run"):
            if len(flags) > 1:
                assert not run([*command.split(), *flags, "--json"])
                said = json.loads(capsys.readouterr().out)
                ids = [*said["done"], *said["skipped"]] if "--all" in command else [job["id"] for job in said]
                found.append("".join(sorted(ids)))
        assert set(found) == {expected}, conditions
    assert failed_ids(queue) == "abcde"


def test_the_commands_say_what_they_change_and_skip(queue, capsys):
    for command, code, said in [
        ("failed retry --all --dry-run", 0, "2 jobs would be retried\n3 skipped: their compensations have begun\n"),
        ("failed retry a unknown --dry-run", 1, "1 job would be retried\n"),
        ("failed forget --all", 2, ""),
        ("failed retry a --error KeyError", 2, ""),
        ("failed forget --all --tenant shop-c", 0, "1 job forgotten\n"),
        ("failed retry --all --tag order-a", 0, "1 job ready again\n"),
    ]:
        assert (run(command.split()) or 0, capsys.readouterr().out) == (code, said), command
    assert failed_ids(queue) == "bde"


@pytest.mark.parametrize("search", ["state:failed", "state:failed since:1h"])
def test_retry_is_offered_only_for_the_jobs_that_can_be_retried(queue, monkeypatch, search):
    monkeypatch.setattr("callboard.web.jobs.SHOWN_MAX", 2)
    board = Board(DEFAULT_STORE)
    page = text_of(board, "jobs", q=search)
    for text in (">Retry 2<", ">Forget all 5…<", "3 can't be retried: their compensations have begun."):
        assert text in page
    question = board.give("retry", q=search, jobs="5", skipped="3").text
    assert all(text in question for text in ("Retry 2 jobs?", "3 left out: their compensations have begun."))
    board.give(**answer_to(question))
    page = text_of(board, "jobs", q=search)
    assert re.search(r"Retry: 2 of (2 done|5 done; 3 skipped: their compensations have begun)\.", page)
    assert ('value="retry"' in page, "can't be retried</em> PermanentError" in page) == (False, True)
    assert failed_ids(queue, error="out of stock") == "cde"


def test_the_failures_page_offers_no_retry_of_a_forked_job(queue):
    assert "Retry one first" in text_of(Board(DEFAULT_STORE), "failures")
    queue.fork_all(error=KeyError)
    assert "Retry one first" not in text_of(Board(DEFAULT_STORE), "failures")


@pytest.mark.usefixtures("queue")
def test_each_cause_of_failures_links_to_its_jobs():
    board = Board(DEFAULT_STORE)
    links = dict(re.findall(r'href="([^"]*)" aria-label="Jobs: [^,]*, (\w+)', text_of(board, "failures")))
    listed = {
        kind: "".join(sorted(re.findall(r'name="id" value="(\w)"', board.http.get(href).text)))
        for href, kind in links.items()
    }
    assert listed == {"KeyError": "ab", "PermanentError": "cde"}


def test_cancel_counts_no_job_that_had_ended(queue):
    queue.push(refund.bind(), id="g", delay=60)
    board = Board(DEFAULT_STORE)
    board.give("cancel", q="state:delayed", id="a g", sure="yes", typed="2")
    assert "Cancel: 1 of 2 done; 1 skipped: already ended." in board.page("jobs", q="state:delayed")


@pytest.mark.parametrize("command", ["retry", "run-now", "cancel", "forget"])
@pytest.mark.parametrize("ticked", ["g", "g h"])
def test_a_ticked_job_that_has_completed_since_is_reported_and_left_alone(queue, command, ticked):
    for job_id in "gh":
        queue.push(refund.bind(), id=job_id)
    testing.drain(queue)
    board = Board(DEFAULT_STORE)
    answer = board.give(command, q="queue:*", id=ticked, sure="yes", typed=str(len(ticked.split())))
    assert answer.status_code in {404, 409} or re.search(r": 0 of \d done; \d skipped", board.page("jobs", q="queue:*"))
    assert sorted(job.id for job in queue.jobs(state="completed") if job.id in "gh") == ["g", "h"]


def test_ticks_keep_markup_as_text_and_hidden_data_hidden(queue):
    ids = {refuse: "x+1", ask: "y/2"}
    for job, job_id in ids.items():
        queue.push(job.bind(), id=job_id)
    testing.drain(queue)
    board, blind = Board(DEFAULT_STORE, name="ada"), Board(DEFAULT_STORE, "operate", "ada", seeing=Role.DELETE)
    for page in (board.page("jobs", q="queue:*"), board.give("cancel", q=EVIL, id=EVIL).text):
        assert not re.search("<script>|<b onclick", page)
    page = blind.page("jobs", q="queue:*")
    assert "evil" not in page
    anchors = {name: html.unescape(value) for name, value in re.findall(r'name="(approval-\w+)" value="(.*?)"', page)}
    fields = {"q": "queue:*", "id": list(ids.values()), "sure": "yes", **anchors}
    assert Board(DEFAULT_STORE, "read").give("approve", **fields).status_code == 403
    for outcome in ("1 of 1 done.", "0 of 1 done; 1 skipped: no longer open."):
        blind.give("approve", **fields)
        assert f"Approve: {outcome}" in blind.page("jobs", q="queue:*")
    board.give("cancel", q="queue:*", id=ids[refuse], sure="yes", typed="1")
    assert "Cancel: 1 of 1 done." in board.page("jobs", q="queue:*")


@pytest.mark.parametrize(("jobs", "row"), [(1, "1 refused job needs a decision"), (30, "30 web_selection.refuse")])
def test_refused_jobs_have_one_row_on_the_overview(queue, jobs, row):
    queue.push_many([refuse.bind()] * jobs)
    testing.drain(queue)
    board = Board(DEFAULT_STORE)
    assert row in text_of(board)
    assert [text_of(board, page).count("Refused, and not compensated yet") for page in ("", "failures")] == [1, 1]


def test_each_row_names_only_the_commands_that_can_work(queue):
    queue.push(refund.bind(), id="later", delay=60)
    queue.push(refund.bind(), id="ready")
    offered = dict(re.findall(r'value="(\w+)" data-can="(.*?)"', Board(DEFAULT_STORE).page("jobs", q="queue:*")))
    assert offered == {
        **dict.fromkeys("ab", "retry forget"),
        **dict.fromkeys("cde", "forget"),
        "later": "run-now cancel",
        "ready": "cancel",
    }
    assert 'value="forget"' not in Board(DEFAULT_STORE, "operate").page("jobs", q="queue:*")
    assert "checkbox" not in Board(DEFAULT_STORE, "read").page("jobs", q="queue:*")


@pytest.mark.slow
@pytest.mark.timeout(300)  # a browser on a busy machine
def test_a_person_sees_the_first_error_on_a_phone_and_acts_on_ticked_jobs(queue, tmp_path):
    for job_id in "ghi":
        queue.later(3600, refund.bind(), id=job_id)
    with served(Board(DEFAULT_STORE, name="ada").site.application(())) as url, browsers(tmp_path) as make:
        window = make()
        window.devtools(
            "Emulation.setDeviceMetricsOverride", width=PHONE[0], height=660, deviceScaleFactor=1, mobile=False
        )
        window.open(f"{url}jobs?q=state:failed")
        window.until("tbody tr:first-child", "Error: ")
        assert window.run("return document.querySelector('tbody tr').getBoundingClientRect().bottom < innerHeight")

        window.open(f"{url}jobs?q=queue:*")
        for job_id in "cgh":
            window.click(f"[name=id][value={job_id}]")
        assert " ".join(window.one("#selection").text.split()) == "3 selected Run now (2) Cancel (2) Forget (1)"
        window.click("#selection button", "Run now")
        window.click("dialog button", "Run 2 jobs now")
        window.until(".task", "2 of 2 done.")
        assert sorted(job.id for job in queue.jobs(state="ready")) == ["g", "h"]

        window.click("[data-all]")
        window.click("#selection button", "Retry (2)")
        window.click("dialog button", "Retry 2")
        window.until(".task", "Retry: 2 of 2 done.")
        assert failed_ids(queue) == "cde"
        assert window.complaints() == []


def test_reschedule_previews_and_moves_many_jobs(queue, capsys):
    for job_id in "ghi":
        queue.later(3600, refund.bind(), id=job_id, tags=[f"order-{job_id}"])
    for command, code, said in [
        (
            "--all --since 1h --in 0 --dry-run",
            0,
            "3 jobs would be rescheduled; 5 skipped: it has failed; 6 skipped: it has ended\n",
        ),
        ("--all --in 0", 2, ""),
        ("--all --tag order-g", 2, ""),
        ("--all --tag order-g --in 0", 0, "1 job rescheduled\n"),
    ]:
        assert (run(["reschedule", *command.split()]) or 0, capsys.readouterr().out) == (code, said), command
    board = Board(DEFAULT_STORE)
    assert ["Run all now…" in board.page("jobs", q=f"state:{state}") for state in ("delayed", "ready")] == [True, False]
    assert "Run 2 jobs now?" in board.page("restart", action="reschedule", q="state:delayed")
    assert len(queue.jobs(state="delayed")) == 2
    board.give("restart", action="reschedule", id="h i", sure="yes", typed="2")
    assert ("Run now: 2 of 2 done." in board.page("jobs"), len(queue.jobs(state="ready"))) == (True, 3)
