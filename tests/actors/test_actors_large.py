"""Large arguments wait in the store, not in the node's memory."""

from __future__ import annotations

from kit import eventually

from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.records import NewJob

SIZE = TAKE_MAX_BYTES // 8
JOBS = 40


def test_a_pool_holds_two_handfuls_of_large_jobs_however_many_it_might_have(bench):
    held = []
    bench.handler = lambda _job: eventually(
        lambda: not any(row.ready for row in bench.store.counts()), 20, "all are assigned")
    node = bench.node(slots=2, per_slot=JOBS)
    node.parts.directory._roundtrip = False  # a message that is encoded has a limit
    executor = node.parts.host.executors["default"]
    submit = executor.submit

    def noted(jobs):
        submit(jobs)
        held.append(len(executor.backlog))

    executor.submit = noted
    bench.store.push([NewJob(f"j{n}", "work", "default", bytes(SIZE)) for n in range(JOBS)])
    bench.wait_completed(JOBS)
    assert max(held) <= 2 * 8 + 2
    assert node.events.named("dispatcher.term_ended") == []
