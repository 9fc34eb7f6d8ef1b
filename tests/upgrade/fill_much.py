"""Fills a store in bulk, by whichever release Python finds: `python fill_much.py FAILED LINED`.

A node fails the first job; the others fail alike by the store's own acts, which costs a tenth. Where the release has
them, LINED jobs wait for a key, as many for their tenants' turns, and as many results of a workflow are kept.
"""

from __future__ import annotations

import os
import sys
from contextlib import suppress

import upgrade_app as app

import callboard
from callboard.core.records import Assignment, Epoch, Held, NodeInfo, Outcome, OutcomeKind, Plan, PoolReport, QueueShare

BATCH = 1_000
TENANTS = 50
AHEAD = 20


def work(client: callboard.Client, lined: int) -> None:
    """What needs a node."""
    queue = client.queue
    config = callboard.WorkerConfig(concurrency=20, executor="thread", app=("upgrade_app",), log_style="off")
    worker = callboard.Worker(queue, config, queues=["default"], node_id="node-1")
    worker.start()
    with suppress(callboard.JobFailed):
        queue.result(queue.push(app.fail.bind("job 0"), id="failed-0"), 100)
    if lined:
        flow = callboard.Workflow().add("parts", [app.add.bind(number, 1) for number in range(lined)])
        flow.add("between", app.echo.bind("done"), after="parts")
        queue.push(flow.add("end", app.echo.bind(callboard.result("parts")), after="between", queue="ends"), id="wide")
        queue.result("wide~between", 100)
    worker.stop()


def line_up(client: callboard.Client, lined: int) -> None:
    """The jobs that are pushed last stand first, the highest number before all: no other order passes for that."""
    client.limit_key("one", running=1)
    for first in range(lined, AHEAD, -BATCH):
        numbers = range(first, max(AHEAD, first - BATCH), -1)
        client.queue.push_many(
            [app.add.bind(number, 0) for number in numbers],
            queue="keyed",
            limit="one",
            ids=[f"keyed-{number}" for number in numbers],
        )
    for number in range(1, AHEAD + 1):
        client.queue.push(app.add.bind(number, 0), queue="keyed", limit="one", id=f"keyed-{number}", priority=number)
    for tenant in range(TENANTS):
        numbers = range(tenant + 1, lined + 1, TENANTS)
        client.queue.push_many(
            [app.add.bind(number, 0) for number in numbers],
            queue="shared",
            tenant=f"t{tenant}",
            ids=[f"shared-{number}" for number in numbers],
        )


def fail(client: callboard.Client, jobs: int) -> None:
    """In the term of the node that has stopped."""
    store = client.store
    error, fence = store.job("failed-0").error, store.fence()
    epoch = Epoch(fence.epoch, fence.owner)
    pool = PoolReport("default", (QueueShare("default"),), BATCH, BATCH)
    session = store.open_session(NodeInfo("node-2", "boot"), 600, (pool,))
    for first in range(1, jobs, BATCH):
        numbers = range(first, min(jobs, first + BATCH))
        client.queue.push_many(
            [app.fail.bind(f"job {number}") for number in numbers], ids=[f"failed-{number}" for number in numbers]
        )
        taken = store.assign(epoch, Plan((Assignment(session, "default", "default", BATCH),)), session).taken
        store.finish(
            session, [Outcome(Held(job.ref, job.id, job.token), OutcomeKind.FAILED, error=error) for job in taken]
        )
    store.close_session(session)


def main(failed: int, lined: int) -> None:
    with callboard.Client(os.environ["CALLBOARD_STORE"]) as client:
        work(client, lined)
        fail(client, failed)
        if lined:
            line_up(client, lined)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
