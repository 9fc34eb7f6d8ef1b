"""Whatever a forked child does first, it uses none of its parent's connections, locks or threads."""

from __future__ import annotations

import pytest
from forkkit import STORES, run_forking, store_url

pytestmark = [pytest.mark.slow, pytest.mark.linux]

PROGRAM = """
import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import callboard
from callboard.connections.state import process
from callboard.core.records import NewJob

@callboard.job(name="mail")
def mail(): ...

queue, client = callboard.connect(url), callboard.Client(url)
store = queue.store
first = queue.push(mail.bind())
notified = threading.Event()
subscription = store.listen("parent", notified.set)

def push():
    assert queue.job(queue.push(mail.bind())) is not None

def push_later():
    queue.push(mail.bind(), delay=0.5)

def push_to_the_store():
    assert store.push([NewJob(f"own-{os.getpid()}", "mail", "default", b"\\x80")]).new == 1

def push_from_threads():
    together = threading.Barrier(12)
    with ThreadPoolExecutor(12) as threads:
        ids = set(threads.map(lambda _: (together.wait(), queue.push(mail.bind()))[1], range(12)))
    assert {queue.job(one).id for one in ids} == ids

def push_from_a_task():
    asyncio.run(queue.apush(mail.bind()))

def connect():
    callboard.connect(url).push(mail.bind())

def read():
    assert queue.job(first).id == first

def wait():
    with suppress(TimeoutError):
        queue.result(first, timeout=0.05)

def wait_in_a_task():
    with suppress(TimeoutError):
        asyncio.run(queue.aresult(first, timeout=0.05))

def stream():
    with suppress(TimeoutError):
        list(queue.stream(first, timeout=0.05))

def listen():
    received = threading.Event()
    store.listen("child", received.set)
    store.notify("child")
    assert received.wait(20)

def notify():
    store.notify("nobody")

def ask_the_client():
    client.status()

def unsubscribe():
    subscription.close()

def check_health():
    checker.start()
    assert "callboard-healthcheck" in {thread.name for thread in threading.enumerate()}
    checker.stop()

def fork_again():
    in_child(read)

for use in (push_later, push_from_threads, push_from_a_task, wait, wait_in_a_task, stream, notify, ask_the_client):
    use()
checked = threading.Event()
few = callboard.Thresholds(pending=1)
checker = callboard.HealthChecker(queue, on_alert=lambda *_: checked.set(), interval=3600, thresholds=few)
checker.start()
assert checked.wait(20)
for operation in (
    push, push_later, push_to_the_store, push_from_threads, push_from_a_task, connect, read, wait, wait_in_a_task,
    stream, listen, notify, ask_the_client, check_health, fork_again, unsubscribe, queue.close, client.close,
):
    in_child(operation, client, checker, process.stores)
store.notify("parent")
assert notified.wait(20)
assert len(list(queue.jobs(limit=100))) == 15 + 17  # the parent's, and the children's: no id was made twice
"""


@pytest.mark.parametrize("hooks", [False, True], ids=["unreported", "reported"])
@pytest.mark.parametrize("kind", STORES)
def test_a_child_shares_nothing_with_its_parent(kind, hooks, tmp_path):
    with store_url(kind, tmp_path) as url:
        run_forking(PROGRAM, url, hooks=hooks)
