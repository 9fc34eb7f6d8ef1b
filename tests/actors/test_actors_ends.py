"""A Worker's outcome events: a job with a failed() hook fails once, after the hook has run."""

from __future__ import annotations

import pytest
from kit import eventually

from callboard.actors.pool.completions import CompletionBuffer
from callboard.actors.pool.outbox import BATCH_MAX, BATCH_MAX_BYTES, batch_size
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.records import Backoff, ErrorRecord, Held, JobState, Outcome, OutcomeKind, Step, Token


@pytest.mark.parametrize("hook_fails", [False, True])
def test_job_with_a_failed_hook_is_reported_failed_once_after_the_hook(bench, hook_fails):
    node = bench.node()
    seen = []

    def handle(job):
        if job.step is Step.FAILED_HOOK:
            seen.append([line["event"] for line in node.events.seen if line["event"].startswith("job.")])
        if job.step is Step.HANDLE or hook_fails:
            error = ErrorRecord("ValueError", f"step {job.step.name}")
            raise RuntimeError(RunEnd(job.token, EndKind.RAISED, error, permanent=True))

    bench.handler = handle
    bench.push(1, has_failed_hook=True)
    node.events.wait("worker.finished")
    failed = node.events.wait("job.failed")
    assert bench.store.job("j0").state is JobState.FAILED
    assert len(failed) == 1
    assert failed[0]["error_kind"] == "ValueError"
    assert failed[0]["error"].startswith("step HANDLE")
    assert ("its failed() ended with ValueError" in failed[0]["error"]) is hook_fails
    assert len(node.events.named("job.failing")) == 1
    assert node.events.named("job.completed") == []
    assert "job.failed" not in seen[0]

    def tallied(kind):
        return sum(line.get(kind, 0) for line in node.events.named("worker.finished"))

    eventually(lambda: tallied("failed"), 5, "the failure is counted")
    assert (tallied("failed"), tallied("completed")) == (1, 0)


def test_the_summary_says_why_a_job_is_tried_again(bench):
    """It is all that a node's log has of a job that raises, until its last attempt."""
    node = bench.node()

    def handle(job):
        raise RuntimeError(RunEnd(job.token, EndKind.RAISED, ErrorRecord("ValueError", "no such file", "line 3")))

    bench.handler = handle
    bench.push(1, max_attempts=2, backoff=Backoff(60))
    [line] = node.events.wait("worker.finished")
    assert (line["retry"], line["retried"], line["retry_error"]) == (1, "j0", "ValueError: no such file")
    assert line["retry_traceback"] == "line 3"


def test_a_worker_is_woken_for_each_end_that_comes_after_it_fetched_them():
    wakes = []
    ends = CompletionBuffer(lambda: wakes.append("ends"), lambda: None, lambda: None, lambda *_: None)
    ends.on_reserved([Token(1, 1)])
    ends.on_ends([Token(1, 2)], [])
    assert wakes == ["ends"], "once for all that gathers"
    assert ends.drain() == ([Token(1, 2)], [], [Token(1, 1)])
    ends.on_ends([Token(1, 3)], [])
    assert wakes == ["ends"] * 2


def test_a_call_of_the_store_carries_so_many_outcomes_and_bytes_at_most():
    held = Held(1, "j", Token(1, 1))
    plain, large = Outcome(held, OutcomeKind.COMPLETED), Outcome(held, OutcomeKind.COMPLETED, result=b"x" * (64 << 10))
    assert batch_size([plain] * 10) == 10
    assert batch_size([plain] * 5_000) == BATCH_MAX
    assert batch_size([plain, *[large] * 100]) == 1 + BATCH_MAX_BYTES // len(large.result)
    assert batch_size([Outcome(held, OutcomeKind.FAILED, error=b"x" * (5 << 20))] * 2) == 1
