"""A job's own threads know their job, also in a pool that an earlier job has made."""

from __future__ import annotations

from pathlib import Path

import pytest
from executor_kit import id_of, lasting_hosts

from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind

hosts = lasting_hosts(app=(str(Path(__file__).with_name("threads_app.py")),))


@pytest.mark.parametrize("kind", ["process", "thread", "asyncio"])
@pytest.mark.parametrize(
    ("job", "arguments"),
    [
        ("Works", {"way": "thread"}),
        ("Works", {"way": "futures"}),
        ("Works", {"way": "processing"}),
        ("awaits_threads", {}),
        ("calls_by_keyword", {}),
    ],
)
def test_a_thread_knows_the_job_that_it_works_for(hosts, kind, job, arguments):
    with hosts.running(kind, 1) as rig:
        for attempt in (1, 2, 3):
            token = rig.start(job, attempt=attempt, **arguments)
            end = rig.end(token)
            assert end.kind == EndKind.COMPLETED, end.error
            seen = decode_result(end.result)
            assert seen == [[id_of(token), attempt]] * len(seen)
            assert seen
