"""The dashboard's read cache: one read for all viewers, and none without one."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from callboard.web.reads import FRESH_S, Reads


class Counted:
    """A read that counts itself."""

    def __init__(self):
        self.reads = 0

    def __call__(self):
        self.reads += 1
        return self.reads


@pytest.fixture
def now():
    return [100.0]


@pytest.fixture
def reads(now):
    return Reads(lambda: now[0])


def test_fifty_viewers_make_one_read_in_two_seconds(reads, now):
    read = Counted()
    with ThreadPoolExecutor(50) as viewers:
        assert set(viewers.map(lambda _: reads.round().get("a", read), range(50))) == {1}
        now[0] += FRESH_S
        seen = set(viewers.map(lambda _: reads.round().get("a", read), range(50)))
    assert seen <= {1, 2}, "while one reads, others may get what was there before"
    assert read.reads == 2


def test_caller_during_a_refresh_gets_the_cached_value(reads, now):
    assert reads.round().get("a", lambda: "old") == "old"
    now[0] += FRESH_S
    began, goes_on = threading.Event(), threading.Event()

    def slow():
        began.set()
        assert goes_on.wait(20)
        return "new"

    with ThreadPoolExecutor(1) as pool:
        reader = pool.submit(lambda: reads.round().get("a", slow))
        assert began.wait(20)
        assert reads.round().get("a", slow) == "old"
        goes_on.set()
        assert reader.result(20) == "new"
    assert reads.round().get("a", slow) == "new"


def test_outdated_value_is_never_shown(reads, now):
    reads.round().get("a", lambda: "old")
    now[0] += 3_600
    assert reads.round().get("a", lambda: "new") == "new"


def test_a_slow_store_is_read_half_of_the_time_at_most(reads, now):
    def slow():
        now[0] += 5
        return "slow"

    reads.round().get("a", slow)
    now[0] += 4
    assert reads.round().get("a", lambda: "new") == "slow"
    now[0] += 1
    assert reads.round().get("a", lambda: "new") == "new"


def test_command_invalidates_the_cache(reads):
    read = Counted()
    reads.round().get("a", read)
    reads.renew()
    assert reads.round().get("a", read) == 2


def test_read_error_is_reported_and_the_next_caller_retries(reads):
    def fails():
        raise ValueError("away")

    with pytest.raises(ValueError, match="away"):
        reads.round().get("a", fails)
    assert reads.round().get("a", lambda: "back") == "back"


def test_old_rounds_are_let_go(reads, now):
    for _ in range(3):
        reads.round().get("a", lambda: "x")
        now[0] += FRESH_S
    assert reads.round()._before._before is None
