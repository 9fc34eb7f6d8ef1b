"""In a browser, three clicks at most: why a queue does not move, how it goes on, and one retry before the rest."""

from __future__ import annotations

import pytest
from browser import board, browsers
from clikit import Place
from numberskit import MadeUp

from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.records import KeyLimit

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]  # a browser on a busy machine
LONG = "a-queue-whose-name-goes-on-and-on_" + "x" * 60
CUT = """return [document.documentElement, ...document.querySelectorAll('.choices span, .choices label')]
    .filter(one => one.scrollWidth > one.clientWidth + 1).map(one => one.textContent.slice(0, 40))"""


@pytest.fixture(scope="module")
def walk(tmp_path_factory):
    """A window, the board's address, and its node."""
    place = Place(tmp_path_factory.mktemp("backlogs"))
    node = MadeUp(place.client.store, "charges", "emails", "imports", "refunds", LONG)
    node.fail("refunds", 120, "TimeoutError")
    set_key_limit(node.store, "stripe", KeyLimit(running=0))
    node.push("charges", 200, "stripe")
    node.push("emails", 902)
    node.push("imports", 1_002, text="s3://bucket/" + "a-long-folder/" * 40)
    for queue in ("emails", "imports"):  # beside idle slots, a backlog would be a stall after 30 seconds
        node.start(node.take(queue, 2))
    node.push(LONG, 1)
    node.past(emails=(900, 33), imports=(1_000, -1))
    with browsers(tmp_path_factory.mktemp("browser")) as make, board(place, "--role", "operate") as url:
        yield make(), url, node


def test_why_does_a_queue_not_move(walk):
    window, url, _ = walk
    window.open(url)
    window.one(".wants", "200 jobs in charges wait for stripe")
    window.click("#queues tbody a", "charges")
    window.until("h1", "200 jobs in charges wait for stripe; its limit is 0")
    window.click(".awaited a", "stripe")
    assert window.url.endswith("work?key=stripe")


def test_is_it_growing_and_when_is_it_empty(walk):
    window, url, _ = walk
    window.open(url)
    window.one(".worse", "grows by 33 a minute")
    window.click("#queues a", "imports")
    window.until("h1", "1,000 jobs wait in imports; at this pace it is empty at")


def test_one_retry_and_then_the_rest(walk):
    window, url, node = walk
    window.open(url)
    window.one("a", "120 charge failed")
    window.click("button", "Retry one first")
    window.until(".next", "One is being tried.")
    node.end("refunds", 1)
    window.click("button", "Retry the other 119")
    window.click("dialog button", "Retry the other 119")  # the answer to its question
    window.until("h1", "There are no failed jobs.")
    assert node.store.counts(["refunds"])[0].ready == 119


def test_long_names_arguments_and_dates_fit(walk):
    window, url, _ = walk
    for path in ("", "queue?name=imports", "queue?name=charges", "queue?q=", f"queue?name={LONG}"):
        window.open(url + path)
        for width in (390, 1440):
            window.size(width, 900)
            assert window.run(CUT) == [], (path, width)
