"""The board in a real browser, on a node under mixed load: what an operator sees and does there."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest
from board_app import (
    charge_card,
    export_table,
    import_catalogue,
    mail_receipt,
    notify_partner,
    prepare,
    write_captions,
)
from browser import WIDE, board, browsers
from clikit import Place, queue_of
from kit import ROOT, eventually

from callboard import Workflow
from callboard.control.commands import this_user
from callboard.core.monitoring.minutes import Tally, leaders_report, record_minute
from callboard.core.records import NewJob, OutcomeKind, QueueCounts

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a browser on a busy machine
QUEUES = ("emails:2", "payments:1", "webhooks:1", "exports:1", "imports:4", "reports:1", "search:1")
EVIL = "<img src=x onerror=alert(1)>"


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    with browsers(tmp_path_factory.mktemp("browser")) as make:
        yield make


@pytest.fixture
def place(tmp_path):
    for name in ("board_app.py", "board_cron.py"):
        shutil.copy(Path(__file__).with_name(name), tmp_path)
    place = Place(tmp_path)
    queues = [word for queue in QUEUES for word in ("--queue", queue)]
    options = ("--node-id", "app-1", "--executor", "thread", "--stop-grace", "0", *queues)
    with place.node(*options, "--app", "board_cron", app="board_app") as node:
        node.wait_event("dispatcher.term_begun")
        fill(place)
        yield place


def an_hour(store):
    """Write a history: a queue that keeps up, an overloaded one, and a mail server outage."""
    for ago in range(1, 60):
        quick, busy = 30 + ago * 7 % 17, 40 if ago < 25 else 9 + ago % 5
        away = 12 * (33 <= ago <= 38)
        for name, slots, busy_slots, done, failed in (
            ("emails", 2, 1, quick - away, away),
            ("imports", 2, 1, ago % 3, 0),
            ("webhooks", 1, 1, busy, 0),
            ("payments", 1, 0, quick // 3, ago % 11 == 0),
            ("reports", 1, 0, ago % 20 == 0, 0),
        ):
            tally = Tally()
            tally.begin(0.0)
            tally.see(busy_slots, 0.0)
            tally.add(name, OutcomeKind.COMPLETED, int(done))
            tally.add(name, OutcomeKind.FAILED, int(failed))
            record_minute(store, name, ago * 60_000, tally.report("app-1", name, slots, 60.0))
        waits = QueueCounts("webhooks", 0, max(0, 900 - abs(24 - ago) * 39), 0, 1, 0, 0, 0, paused=False)
        record_minute(store, "", ago * 60_000, leaders_report([waits], {"webhooks": 0}, ago * 9_000))


def fill(place):
    """Failures of three causes, a paused queue, a long job, delayed ones, and some that no node knows."""
    client = place.client
    an_hour(client.store)
    client.pause("exports")
    queue = client.queue
    queue.push_many([mail_receipt.bind(order_id=number, to=f"user{number}@example.org") for number in range(12)])
    queue.push_many([charge_card.bind(order_id=number) for number in range(3)])
    queue.push(notify_partner.bind(url="https://legacy.example/v1"))
    queue.push_many([export_table.bind(table=name) for name in ("orders", "customers", EVIL)])
    queue.push(import_catalogue.bind(path="incoming/orders.csv", rows=3_000))
    queue.push_many([mail_receipt.bind(order_id=number, to="later@example.org") for number in range(4)], delay=600)
    client.store.push([NewJob(f"reindex-{number}", "reindex@2", "search", b"\x81\xa1a\x80") for number in range(2)])
    place.until("all that fails has failed", lambda status: status["jobs"]["failed_jobs"] == 15 and status["unknown"])


def keep(window, name, height):
    """For the manual: tests/README.md says how."""
    if folder := os.environ.get("CALLBOARD_PICTURES"):
        window.size(WIDE[0], height)
        window.picture(ROOT / folder / f"board-{name}.png")
        window.size(*WIDE)


def resumes_and_pauses(window, url):
    """From the board alone one finds out why `exports` does not move, and mends it."""
    window.open(url)
    window.one("h1", "mail_receipt began to fail at ")
    assert "exports is paused" in window.text
    assert "2 reindex@2 wait" in window.text
    assert "12 mail_receipt failed" in window.text
    window.click("a", "exports is paused")
    assert EVIL in window.text, "users' text stays text"
    keep(window, "paused", 780)
    window.click("button", "Resume")
    window.until("h1", "Nothing waits in exports")
    window.click("button", "Pause")
    window.click("dialog button", "Pause")
    window.until("h1", "exports is paused, and nothing waits in it")
    window.until("section", "resumed it")


def retries_one_and_then_the_rest(window, place):
    window.click("nav a", "Failures")
    window.click("tr:first-child button", "Retry one first")
    window.until("tr:first-child .next", "One was tried: it failed again.")
    (place.folder / "mail-server").touch()
    window.click("tr:first-child button", "Retry one again")
    window.until("tr:first-child .next", "One was tried: it works.")
    window.click("tr:first-child button", "Retry the other 11")
    window.click("dialog button", "Retry the other 11")
    window.until("h1", "3 jobs failed permanently, for 1 reason.")


def scales(window, url, place):
    window.open(f"{url}queue?name=emails")
    window.click("label", "4")
    window.click(".choices button", "Set")
    place.until("the node has four slots", lambda status: queue_of(status, "emails")["slots"] == 4)
    window.click("button", "Clear override")
    place.until("the node has its own two", lambda status: queue_of(status, "emails")["slots"] == 2)


def follows_a_long_job(window):
    window.click("nav a", "Nodes")
    window.until("tbody", "import_catalogue")
    window.click(".run a", "import_catalogue")
    window.until("#why", "It has run on node app-1")
    window.until(".printed", "10 rows read")


def finds_and_cancels(window, url):
    window.one(".find input").type("later@example.org\n")
    window.until("h1", "4 jobs match")
    window.open(f"{url}jobs?q=state:delayed to:later*")
    window.click("button", "Cancel all 4")
    window.one("dialog [name=typed]").type("4")
    window.click("dialog button", "Cancel all 4")
    window.until("h1", "No job matches")


def goes_on_with_a_workflow(window, place):
    """It says which step holds the others; one retries that step, and cancels the rest."""
    flow = Workflow("catalogue-2027").add("collect", prepare.bind("collect", 0.2))
    for name, before in (("validate", "collect"), ("stock", "validate"), ("prices", "validate")):
        flow.add(name, prepare.bind(name, 0.1), after=before)
    flow.add("photos", [prepare.bind(f"photo {number}") for number in range(8)], after="collect")
    flow.add("captions", write_captions.bind(), after="photos")
    flow.add("feed", prepare.bind("feed"), after=["stock", "prices"])
    flow.add("thumbnails", prepare.bind("thumbnails", 300), after="photos")
    flow.add("search", prepare.bind("search"), after=["feed", "captions"])
    place.client.queue.push(flow.add("publish", prepare.bind("publish"), after=["search", "thumbnails"]))
    window.click("nav a", "Workflows")
    window.click("tbody a", "catalogue-2027")
    window.until("h1", "captions failed, and search and publish wait for it.")
    window.until(".under", "6 of 10 steps are done, 1 is in progress")
    keep(window, "workflow", 500)
    (place.folder / "gateway").touch()
    window.click("button", "Retry captions and go on")
    window.click("dialog button", "Retry captions and go on")
    window.until("td", 'returned "8 captions"')
    window.until("h1", "thumbnails is in progress")
    window.click("button", "Cancel the rest")
    window.click("dialog button", "Cancel the rest")
    window.until("h1", "catalogue-2027: cancelled.")


def runs_a_cron_entry(window, place):
    window.click("nav a", "Cron")
    window.click("tbody button", "Run now")
    window.click("dialog button", "Run now")
    eventually(
        lambda: [
            job for job in place.client.queue.jobs(state="completed", queue="reports") if not job.id.startswith("cron:")
        ],
        20,
        "the report ran, whatever the clock says",
    )


def test_an_operator_s_day(place, browser):
    """Each page does what its buttons say, and the commands are in the events with the user's name."""
    window = browser()
    with board(place, "--role", "delete") as url:
        resumes_and_pauses(window, url)
        goes_on_with_a_workflow(window, place)
        retries_one_and_then_the_rest(window, place)
        scales(window, url, place)
        follows_a_long_job(window)
        finds_and_cancels(window, url)
        runs_a_cron_entry(window, place)
        assert window.complaints() == []
    commands = list(place.client.events(event="order.given"))
    assert {"SetPaused", "RetryFailed", "RetryJobs", "Scale", "CancelJob"} <= {event["command"] for event in commands}
    assert {event["by"] for event in commands} == {this_user()}


@pytest.mark.commit
def test_a_page_follows_what_happens_without_being_loaded_again(place, browser):
    window = browser()
    with board(place) as url:
        window.open(url)
        window.run("window.stays = true")
        place.client.resume("exports")
        eventually(lambda: "exports is paused" not in window.text, 20, "the news")
        assert window.run("return window.stays"), "it is the same page still"
        place.client.pause("emails")
        place.client.queue.push(mail_receipt.bind(order_id=1, to="x"))
        window.until("main", "emails is paused")


def test_viewer_sees_each_page_and_cannot_issue_commands(place, browser):
    """Neither by a button nor without one."""
    window = browser()
    asks = "return fetch('order', {method: 'POST', body: new URLSearchParams(%s)}).then((answer) => answer.status)"
    commands = (
        {"order": "resume", "queue": "exports"},
        {"order": "scale", "queue": "emails", "slots": "4"},
        {"order": "cancel", "q": "state:delayed", "jobs": "4", "sure": "yes", "typed": "4"},
    )
    with board(place) as url:
        for name in ("Overview", "Queues", "Jobs", "Failures", "Nodes", "Cron", "Workflows"):
            window.open(url)
            window.click("nav a", name)
            window.one("nav [aria-current]", name)
            assert window.one("h1").text
            assert not window.all("main form[method=post] button"), name
            assert [window.run(asks % json.dumps(order)) for order in commands] == [403, 403, 403]
        assert [one for one in window.complaints() if "403" not in one] == []
    assert place.status()["paused"] == ["exports"]
    assert list(place.client.events(event="order.given", last=5))[-1]["command"] == "SetPaused", "the one before"


def test_commands_work_without_javascript(place, browser):
    """The server asks on a page of its own."""
    window = browser(script=False)
    with board(place, "--role", "delete") as url:
        window.open(f"{url}queue?name=exports")
        window.click("button", "Purge")
        window.one("h1", "Delete the 3 jobs of exports that are not running or finished?")
        window.one("main input[name=typed]").type("3")
        window.click("main button", "Purge")
        window.one("h1", "exports is paused, and nothing waits in it")
