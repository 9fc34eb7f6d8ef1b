"""A job's own options and `on_failure` on a real node, by way of its dispatcher."""

from __future__ import annotations

import pytest
from examplekit import running

pytestmark = pytest.mark.slow

PROGRAM = """
import sys
from pathlib import Path

import callboard
from callboard.messages import PushJobs

async def tell(error, order):
    Path("told").write_text(f"{error.kind} {order}")

@callboard.job(on_failure=tell)
def charge(order: int):
    raise LookupError

class Reader(callboard.Job):
    def handle(self):
        return [self.max_attempts, self.timeout, self.retry_after.factor, self.priority]

if __name__ == "__main__":
    queue = callboard.configure("sqlite:///jobs.db")
    backoff = callboard.Backoff(1, factor=3)
    config = callboard.WorkerConfig(concurrency=1, executor=sys.argv[1], max_attempts=7, retry_after=backoff)
    with callboard.Worker(queue, config), callboard.Client() as client:
        jobs = [Reader(timeout=50, priority=4), charge.using(max_attempts=1).bind(17)]
        ids = client.dispatcher.ask(PushJobs(jobs)).ids
        print(queue.results(ids, timeout=60, return_exceptions=True)[0])
"""


@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_a_node_applies_them(tmp_path, executor):
    (tmp_path / "shop.py").write_text(PROGRAM)
    with running("shop.py", executor, folder=tmp_path) as program:
        assert "[7, 50.0, 3.0, 4]" in program.wait()
    assert (tmp_path / "told").read_text() == "LookupError 17"
