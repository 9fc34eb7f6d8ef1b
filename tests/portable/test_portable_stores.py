"""Push, wait, schedule and inspect, on SQLite and on each server that CALLBOARD_TEST_PLACES names.

That is JSON: a name for each, and its store's and its cluster's address; "" is SQLite, and the store's own cluster.
"""

from __future__ import annotations

import json
import os
from contextlib import closing
from urllib.request import urlopen

import pytest
from laptop import WAIT_S, eventually, free_port, laptop  # noqa: F401 - a fixture

import callboard

PLACES = {"sqlite": ["", ""], **json.loads(os.environ.get("CALLBOARD_TEST_PLACES", "{}"))}
PROGRAM = """
import asyncio
import callboard
from jobs import add

queue = callboard.driver()

async def main():
    return await queue.aresult(await add.apush(3, 4), timeout=60)

print("plain", queue.result(add.push(1, 2), timeout=60))
print("async", asyncio.run(main()))
print("later", queue.result(add.later(0.5, 5, 6), timeout=60))
print("many", sum(queue.results(queue.push_many(add.bind(n, 0) for n in range(100)), timeout=60)))
scheduler = callboard.Scheduler(queue)
scheduler.add(add.bind(7, 8), "0 3 * * *", name="nightly")
scheduler.start()
"""


@pytest.mark.slow
@pytest.mark.parametrize("place", PLACES)
def test_push_wait_schedule_and_inspect_work(laptop, place):
    store, cluster = PLACES[place]
    laptop.env |= {"CALLBOARD_STORE": store or laptop.store} | ({"CALLBOARD_CLUSTER": cluster} if cluster else {})
    node = laptop.node("--executor thread --node-id one")
    laptop.write("program.py", PROGRAM)
    assert laptop.run("python program.py").splitlines()[-4:] == ["plain 3", "async 7", "later 11", "many 4950"]
    assert "nightly" in laptop.run("callboard schedule list")
    fired = json.loads(laptop.run("callboard schedule run nightly --json"))
    with closing(callboard.connect(store or laptop.store)) as queue:
        assert queue.result(fired["id"], timeout=WAIT_S) == 15
    status = json.loads(laptop.run("callboard status --json"))
    assert (status["health"], [one["node"] for one in status["nodes"]]) == ("healthy", ["one"])
    assert "dispatcher.term_begun" in laptop.run("callboard events")
    laptop.run("callboard doctor")
    node.ctrl_c()
    assert node.wait() == 0


@pytest.mark.slow
def test_the_board_is_served_until_ctrl_c(laptop):
    job = laptop.run("callboard push add --app jobs --arg a=1 --arg b=2").split()[0]
    port = free_port()
    board = laptop.start(f"callboard web --address 127.0.0.1:{port}")
    board.says("callboard web: ")
    for path, word in (("", "default"), (f"job?id={job}", "add")):
        with urlopen(f"http://127.0.0.1:{port}/{path}", timeout=WAIT_S) as page:
            assert word in page.read().decode()
    board.ctrl_c()
    assert board.wait() == 0


@pytest.mark.ci
def test_events_are_followed_until_ctrl_c(laptop):
    laptop.node("--executor thread")
    events = laptop.start("callboard events --follow")
    events.says("node.ready")
    laptop.push("speak")
    events.says("from a program")
    events.ctrl_c()
    assert events.wait() in {0, 1}
    assert "Traceback" not in events.text
