"""A completion waits for another write only in a stream of jobs that nobody waits for."""

from callboard.core.execution.end_batching import AWAITED_S, STREAM_ENDS, STREAM_S, EndBatching


def after_ends(count, now_s=100.0):
    batching = EndBatching()
    for _ in range(count):
        batching.ended(now_s)
    return batching


def test_only_a_stream_of_ends_is_batched():
    assert after_ends(STREAM_ENDS).allows(1, 8, 100.0)
    assert not after_ends(STREAM_ENDS - 1).allows(1, 8, 100.0)
    assert not after_ends(STREAM_ENDS).allows(1, 8, 100.1 + STREAM_S)


def test_no_end_waits_while_slots_are_scarce():
    assert [after_ends(STREAM_ENDS).allows(held, 8, 100.0) for held in (4, 5)] == [True, False]


def test_an_awaited_job_ends_the_batching_for_a_while():
    batching = after_ends(STREAM_ENDS)
    batching.awaited(99.0 - AWAITED_S)
    assert batching.allows(1, 8, 100.0)
    batching.awaited(99.0)
    assert not batching.allows(1, 8, 100.0)


def test_an_end_waits_longer_the_more_prefetched_jobs_follow_it():
    delays_s = [after_ends(STREAM_ENDS).delay_with_stock_s(stock, 100.0) for stock in range(4)]
    assert delays_s == [0.0, 0.05, 0.1, 0.1]
    assert after_ends(1).delay_with_stock_s(3, 100.0) == 0.0


def test_the_end_of_an_at_most_once_job_waits_less_and_only_in_a_dense_stream():
    batching = after_ends(STREAM_ENDS)
    assert [batching.delay_with_stock_s(3, now_s, at_most_once=True) for now_s in (100.0, 100.3)] == [0.05, 0.0]
