"""No task is lost to an outage, its size, lost nodes or an upgrade."""

from __future__ import annotations

import os
import signal
from contextlib import ExitStack

import old_version
import pytest
import servers
from brokerkit import WAIT_S, Project
from kit import eventually
from ownworkerkit import own_worker

pytestmark = pytest.mark.slow
BOTH_WAYS = pytest.mark.parametrize("start", [Project.worker, own_worker], ids=["node", "worker"])
RETRYING = """
import logging

@app.task(bind=True)
def retrying(self):
    if self.request.retries:
        return "retried"
    logging.getLogger("callboard").addFilter(lambda line: record(line.getMessage().partition(",")[0]))
    hold("running")
    raise self.retry(countdown=0)
"""


@BOTH_WAYS
def test_a_retry_waits_for_the_store(tmp_path, start):
    with servers.postgresql() as server, Project(tmp_path, server.url) as shop:
        shop.configure(task_publish_retry=False)
        shop.append(RETRYING)
        with start(shop):
            task_id = shop("retrying.delay()")
            shop.wait_line("running")
            server.stop()
            shop.release("running")
            shop.wait_line("still waiting for the store")
            server.start()
            assert shop.outcome(task_id) == "retried"


def test_celerys_worker_takes_large_messages_and_reports_every_end(tmp_path):
    with Project(tmp_path) as shop, own_worker(shop):
        shop("len(text := os.urandom(2 << 20).hex())")
        assert shop("outcome(chord([add.si(text, 'a'), add.si('b', '')], add.s([]))()) == [text + 'a', 'b']")
        task_id = shop("cancelled.delay()")
        eventually(lambda: shop(f"app.AsyncResult({task_id!r}).failed()"), WAIT_S, "its failure is stored")


def test_a_task_that_has_lost_three_nodes_does_not_stay_pending(tmp_path):
    with Project(tmp_path) as shop:
        task_id = shop("late.delay('late')")
        for run in (1, 2, 3):
            with shop.worker("--session-ttl", "5") as node:
                shop.wait_line("late", run)
                eventually(lambda: shop.queue.store.job(task_id).started_ms, WAIT_S, "its start is stored")
                node.signal(signal.SIGKILL)
        with shop.worker():
            assert shop.outcome(task_id) == "WorkerLostError"


@pytest.mark.parametrize("release", [old_version.V1_2, old_version.LAST])
def test_a_chord_that_a_release_has_begun_is_finished(tmp_path, release):
    """A node of the last release works on beside today's. An earlier one stops first, and leaves only its data."""
    if (files := old_version.from_history(release)) is None:
        pytest.skip("this clone lacks the release's commit")
    old_version.lay_out(tmp_path / "old", files)
    with Project(tmp_path) as shop, ExitStack() as nodes:
        path = shop.env["PYTHONPATH"]
        shop.env["PYTHONPATH"] = f"{tmp_path / 'old'}{os.pathsep}{path}"
        nodes.enter_context(shop.worker("--queue", "celery=1,old=1:3"))
        shop.env["PYTHONPATH"] = path
        header = "[add.si(n, 0).set(queue=['old', 'new'][n % 2]) for n in range(40)]"
        in_flight = shop(f"chord({header}, note.s())()")
        shop("outcome(now.apply_async(queue='old'))")
        if release == old_version.LAST:
            nodes.enter_context(shop.worker("--queue", "celery=1,new=1:3"))
            assert len({view.info.version for view in shop.queue.store.sessions()}) == 2
        else:
            nodes.close()
            nodes.enter_context(shop.worker("--queue", "celery=1,old=1,new=1:3"))
        assert shop.outcome(in_flight) == shop(f"outcome(chord({header}, note.s())())") == list(range(40))

        large = shop("add.apply_async([os.urandom(2 << 20).hex(), ''], queue='old')")
        assert shop(f"len(outcome({large!r}))") == 4 << 20
