"""Large arguments wait in the store, not in the node's memory."""

from __future__ import annotations

import time
from types import SimpleNamespace

from kit import eventually

from callboard.actors.pool.intake import Fetcher
from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.records import AssignedRange, NewJob, Step, TakenJob, TakenJobs, Token

SIZE = TAKE_MAX_BYTES // 8
JOBS = 40


def test_pool_holds_at_most_three_byte_budgets_of_large_jobs(bench):
    """It may hold almost one when a fetch and the local leader's first large delivery cross."""
    held = []

    def work(_job):
        eventually(lambda: not any(row.ready for row in bench.store.counts()), 20, "all are assigned")
        time.sleep(0.03)  # longer than a fetch, so that a pool without a limit would get all jobs

    bench.handler = work
    node = bench.node(slots=2, per_slot=JOBS)
    node.parts.directory._roundtrip = False  # a message that is encoded has a limit
    executor = node.parts.host.executors["default"]
    submit = executor.submit

    def recording(jobs):
        submit(jobs)
        held.append(len(executor.backlog))

    executor.submit = recording
    bench.store.push([NewJob(f"j{n}", "work", "default", bytes(SIZE)) for n in range(JOBS)])
    bench.wait_completed(JOBS)
    assert max(held) <= 3 * 8 + 2
    assert node.events.named("dispatcher.term_ended") == []


def test_no_fetch_follows_a_full_one_until_the_worker_has_seen_it():
    job = TakenJob(
        1,
        "j",
        Token(1, 1),
        "work",
        "q",
        bytes(TAKE_MAX_BYTES),
        1,
        0,
        Step.HANDLE,
        None,
        None,
        None,
        None,
        has_failed_hook=False,
        pushed_ms=0,
    )
    answers, io = [], SimpleNamespace(run=lambda call: call())
    store = SimpleNamespace(take=lambda *_: TakenJobs([AssignedRange.of(job)]))
    fetcher = Fetcher(store, lambda: ("q",), answers.append, answers.append)
    fetcher.ask(1, io)
    fetcher.ask(1, io)
    assert len(answers) == 1
    assert fetcher.arrived(answers[0])
    fetcher.ask(1, io)
    assert len(answers) == 2
