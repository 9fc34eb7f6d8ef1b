"""A job that returns what has not run yet has done nothing: it fails, and says so."""

from __future__ import annotations

import pytest

import callboard
from callboard import testing

done: list[int] = []
LAZY = {
    "generator": lambda: (done.append(one) for one in (1, 2)),
    "map": lambda: map(done.append, (1, 2)),
    "filter": lambda: filter(done.append, (1, 2)),
    "list": lambda: [done.append(one) for one in (1, 2)],
}


@callboard.job(max_attempts=3)
def lazily(kind: str):
    return LAZY[kind]()


@pytest.mark.parametrize("kind", LAZY)
def test_unconsumed_generator_is_no_result(kind):
    done.clear()
    queue = testing.memory_queue()
    job_id = queue.push(lazily.bind(kind))
    testing.drain(queue, delayed=True)
    job = queue.job(job_id)
    if kind == "list":
        assert (job.state, done) == ("completed", [1, 2])
    else:
        assert (job.state, job.attempts, done) == ("failed", 1, [])
        assert f"returned a {kind}, which was never iterated" in job.error
