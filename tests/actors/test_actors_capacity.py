"""How often a pool reports its capacity, which changes with its jobs' durations."""

from itertools import cycle

import pytest
from fake_host import FakeExecutor
from kit import eventually

from callboard.actors.pool import worker_pool
from callboard.core.messages import PoolChanged

JOBS = 8


@pytest.mark.parametrize(("slots", "is_full"), [(4, False), (1, True)])
def test_only_a_full_pool_reports_each_change(bench, monkeypatch, slots, is_full):
    node = bench.node(slots=slots, poll_s=3_600.0, lease_ttl_s=60.0, session_ttl_s=60.0)
    bench.push(1)
    bench.wait_completed(1)
    capacities, reports = cycle([20, 90]), []
    monkeypatch.setattr(FakeExecutor, "capacity", lambda *_: next(capacities))
    monkeypatch.setattr(worker_pool, "PoolChanged", lambda report: reports.append(report) or PoolChanged(report))
    for number in range(JOBS):
        bench.push(1, prefix=f"{number}-")
        eventually(lambda jobs=number + 2: len(node.events.named("job.completed")) == jobs, 20, "its end is stored")
    assert (len(reports) > 1) is is_full
