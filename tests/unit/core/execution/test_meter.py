"""A pool's counters for monitoring."""

from __future__ import annotations

from callboard.core.execution.meter import BUCKETS_S, OTHERS, SERIES_MAX, Histogram, Meter
from callboard.core.records import OutcomeKind, Step, TakenJob, Token


def job(name: str = "send", queue: str = "emails", due_ms: int = 10_000) -> TakenJob:
    return TakenJob(
        1,
        "id",
        Token(1, 1),
        name,
        queue,
        b"",
        1,
        0,
        Step.HANDLE,
        None,
        None,
        None,
        None,
        has_failed_hook=False,
        pushed_ms=0,
        due_ms=due_ms,
    )


def test_a_value_falls_into_the_first_bucket_that_holds_it():
    seen = Histogram()
    seen.add_all([0.0, 0.005, 0.006, BUCKETS_S[-1], 1e9])
    assert (seen.counts[0], seen.counts[1], seen.counts[-2], seen.counts[-1]) == (2, 1, 1, 1)


def test_a_run_counts_by_how_it_ended_and_how_long_it_took():
    meter = Meter()
    meter.add(job(), OutcomeKind.COMPLETED, (3.0, 5.0))
    meter.add(job(), OutcomeKind.HANDED_BACK, (3.0, 5.0))
    meter.add(job(), OutcomeKind.RETRY, (3.0, 5.0))
    assert meter.ended == {("emails", "send", "completed"): 1, ("emails", "send", "retried"): 1}
    assert meter.took["emails", "send"].total_s == 4.0


def test_jobs_of_too_many_names_count_together():
    meter = Meter()
    for number in range(SERIES_MAX + 5):
        meter.add(job(f"job{number}"), OutcomeKind.COMPLETED, (0.0, 0.0))
    assert len(meter.took) == SERIES_MAX + 1
    assert meter.ended["emails", OTHERS, "completed"] == 5


def test_many_that_completed_count_as_each_by_itself():
    one, together = Meter(), Meter()
    jobs = [job("a", "q", 100), job("a", "q", 90_000), job("b", "q", 7_000), job("a", "q", 0), job("a", "r", 9)]
    runs = [(taken, (3.0, 3.0 + taken.due_ms / 10_000)) for taken in jobs]
    together.add_completed(runs)
    for taken, ran in runs:
        one.add(taken, OutcomeKind.COMPLETED, ran)
    assert together.ended == {("q", "a", "completed"): 3, ("q", "b", "completed"): 1, ("r", "a", "completed"): 1}
    assert seen_by(together) == seen_by(one)


def seen_by(meter: Meter) -> list[dict[object, object]]:
    """Its numbers."""
    return [meter.ended, {key: (seen.counts, round(seen.total_s, 6)) for key, seen in meter.took.items()}]
