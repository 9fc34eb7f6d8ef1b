"""The ring buffer of a node's events."""

import tracemalloc

import pytest

from callboard.runtime.recent_events import RECENT_MAX, RecentEvents


def filled(count):
    recent = RecentEvents()
    for number in range(count):
        recent.append({"event": "job.output", "number": number, "text": "Zoë \udc80\n"})
    return recent


@pytest.mark.parametrize(
    ("count", "after", "first"),
    [(0, -1, 0), (5, -1, 0), (250, 98, 99), (200, 199, 200), (250, 900, 250), (RECENT_MAX + 150, 3, 150)],
)
def test_events_after_a_number_come_whole_and_in_order(count, after, first):
    assert filled(count).since(after) == (
        first,
        [{"event": "job.output", "number": number, "text": "Zoë \udc80\n"} for number in range(first, count)],
    )


@pytest.mark.ci
def test_full_buffer_takes_under_a_megabyte():
    tracemalloc.start()
    try:
        _recent = filled(RECENT_MAX)
        size_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size_bytes < 1_000_000
