"""Live updates, refusals and an outage in a real browser, while a colleague acts."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest
import servers
from browser import PHONE, WIDE, browsers
from kit import eventually
from storesteps import claim, plan
from webkit import Board, served, without_nodes

import callboard
from callboard import testing
from callboard.config.settings import DEFAULT_STORE
from callboard.core.messages import DrainNode, Scale
from callboard.core.records import Held, NodeInfo, PoolReport, QueueShare

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a browser on a busy machine
ENTER = "\ue007"
LONG_NAME = "shop-workers-7f9c6d5b8d-x2k4q.eu-central-1.compute.internal"


@callboard.job(name="web_live.refund")
def refund(order):
    return callboard.current_job().receive("approved", timeout=86_400, question="Refund?", details={"order": order})


@callboard.job(name="web_live.sync", max_attempts=1)
def sync(number=0):
    raise KeyError(number)


@pytest.fixture(scope="module")
def window(tmp_path_factory):
    with browsers(tmp_path_factory.mktemp("browser")) as make:
        yield make()


@pytest.fixture
def clock():
    return testing.FakeClock()


@pytest.fixture
def queue(clock):
    with testing.as_default(queue := testing.memory_queue(clock=clock, cron=False)):
        yield queue


@pytest.fixture
def url(queue):
    del queue
    with served(Board(DEFAULT_STORE, name="ada").site.application(())) as url:
        yield url


@pytest.fixture
def cluster(monkeypatch):
    """A client and a dashboard's address, for one node with a long name and four slots."""
    for address in without_nodes(monkeypatch):
        board = Board(address, name="ada")
        store = board.client.store
        pool = PoolReport("default", (QueueShare("default"),), 4, 4)
        session = store.open_session(NodeInfo(LONG_NAME, "boot"), 600.0, [pool])
        board.client.queue.push_many([sync.bind(number) for number in range(3)])
        store.assign(store.begin_term(claim()), plan(session, 2, "default"))
        store.mark_started(session, [Held(one.ref, one.id, one.token) for one in store.take(session, ["default"])])
        with served(board.site.application(())) as url:
            yield board.client, url


def keep(window, name):
    if folder := os.environ.get("CALLBOARD_LOOK"):
        window.picture(Path(folder) / f"live-{name}.png")


def value_of(window, css):
    return window.run(f"return document.querySelector('{css}').value")


def test_a_reason_stays_in_its_card_while_a_colleague_answers_others(window, queue, clock, url):
    for order in range(10, 15):
        queue.push(refund.bind(order), id=f"order:{order}")
        testing.drain(queue)
        clock.advance(1)
    window.open(f"{url}approvals")
    field = window.all(".approval textarea")[3]
    cards = "return [...document.querySelectorAll('.approval')].map((one) => [one.job.value, one.reason.value])"

    def answer(order):
        queue.answer(queue.approvals(f"order:{order}")[0], value=True)

    def shows(*orders):
        eventually(lambda: re.findall(r"order:(\d+)", window.text) == [str(one) for one in orders], 30, "the cards")
        return {job: reason for job, reason in window.run(cards) if reason}

    field.type("duplicate")
    answer(10)
    assert shows(11, 12, 13, 14) == {"order:13": "duplicate"}
    window.press(*" claim")
    window.click("h1")
    answer(11)
    assert shows(12, 13, 14) == {"order:13": "duplicate claim"}

    answer(13)
    window.until("#old", "has been answered or removed meanwhile")
    assert shows(12, 13, 14) == {"order:13": "duplicate claim"}
    keep(window, "answered")
    window.all(".approval [value=deny]")[1].click()
    window.click("dialog button", "Deny")
    window.until("h1", "no longer open")
    assert window.all("#refusal a[href$='job?id=order%3A13']"), "the job's page says who answered"


def test_a_chosen_number_of_slots_keeps_its_meaning_and_is_refused_after_a_colleague_s(window, cluster):
    client, url = cluster
    window.open(f"{url}queue?name=default")
    window.click(".choices label", "8")
    window.click("h1")
    client.store.open_session(
        NodeInfo("big", "boot-2"), 600.0, [PoolReport("default", (QueueShare("default"),), 20, 0)]
    )
    client.order(Scale("default", 20), by="grace")
    window.until(".ordered", "Override")
    assert value_of(window, ".choices :checked") == "8"
    window.click(".choices button", "Set")
    window.until("dialog", "has changed since it was shown")
    assert [one.slots for one in client.store.desired()] == [20]


def test_a_refused_value_stays_in_its_field_and_an_untouched_field_follows_the_store(window, cluster):
    client, url = cluster
    window.open(f"{url}queue?name=default")
    client.limit("default", max_depth=50)
    eventually(lambda: value_of(window, "[name=max_depth]") == "50", 30, "the field has the colleague's limit")
    window.one("[name=max_depth]").type(f",5{ENTER}")
    window.until("dialog", "must be a whole number")
    keep(window, "refused")
    window.click("dialog button", "Close")
    assert value_of(window, "[name=max_depth]") == "50,5"


def test_no_keeps_the_ticks_and_enter_runs_no_command(window, queue, url):
    queue.push(sync.bind(), id="failed")
    testing.drain(queue)
    queue.push(sync.bind(), id="later", delay=600)
    window.open(f"{url}jobs?q=name:web_live.sync")
    window.click("[data-all]")
    window.one("[data-can]").type(ENTER)
    assert not window.all("dialog, [aria-busy]")
    window.click("#selection button", "Forget")
    window.until("dialog", "Forget 1 job?")
    window.click("dialog button", "No")
    assert len(window.all("[data-can]:checked")) == 2


def test_long_names_fit_both_widths(window, cluster):
    client, url = cluster
    client.order(DrainNode(LONG_NAME, draining=True), by="grace")
    beyond = """const right = (one) => one.getBoundingClientRect().right;
        return [...document.querySelectorAll('td button')].filter((one) => right(one) > right(one.closest('td'))).length
    """
    for size in (PHONE, WIDE):
        window.size(*size)
        for name, text in (("nodes", "Give it jobs again"), ("queue?name=default", "web_live.sync")):
            window.open(url + name)
            window.until("main", text)
            keep(window, f"{name[:5]}-{size[0]}")
            assert window.run("return document.documentElement.scrollWidth - innerWidth") <= 0, (name, size)
            assert window.run(beyond) == 0, (name, size)
        assert LONG_NAME in window.one(".jobs li", "web_live.sync").text
        assert window.run("return document.querySelector('.jobs .call').offsetWidth") > 100


def test_pages_recover_from_an_outage_of_postgresql(window):
    with servers.postgresql() as server, callboard.connect(server.url) as queue:
        queue.push(sync.bind())
        board = Board(server.url, name="ada")
        with board.client, served(board.site.application(())) as url:
            window.open(f"{url}queue?name=default")
            window.one("[name=max_depth]").type("70")
            server.stop()
            window.until("#old", "Not live since")
            server.start()
            window.until(".live:not(.off)", "Live")
            assert value_of(window, "[name=max_depth]") == "70", "an open page keeps its input"

            server.stop()
            window.until("#old", "Not live since")
            window.open(f"{url}jobs?q=state:ready")
            window.until("main", "Check that the store is running")
            keep(window, "outage")
            server.start()
            eventually(lambda: "1 job matches." in window.text, 60, "the page that was loaded in the outage")
            assert window.all("link[href*='jobs.css']"), "with its own styles"
