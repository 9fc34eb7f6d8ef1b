"""The backlog forecast of `status` and `why`."""

from __future__ import annotations

import pytest

from callboard.backends.store.memory import MemoryStore
from callboard.core.monitoring.minutes import Tally, leaders_report, record_minute
from callboard.core.records import OutcomeKind, QueueCounts
from callboard.reads.backlogs import backlogs_s

NOW_MS = 1_700_000_000_000 - 1_700_000_000_000 % 60_000


class Clock:
    """It stands still."""

    def boot_s(self):
        return 0.0

    def wall_s(self):
        return NOW_MS / 1000


def counts(ready, *, paused=False):
    return QueueCounts("emails", 0, ready, 0, 0, 0, 0, 0, paused=paused)


@pytest.fixture
def store():
    """Ten minutes in which 30 jobs ended each, while 10 came."""
    made = MemoryStore(clock=Clock())
    for ago in range(10, 0, -1):
        tally = Tally()
        tally.begin(0.0)
        tally.add("emails", OutcomeKind.COMPLETED, 30)
        record_minute(made, "a", ago * 60_000, tally.report("n1", "p", 2, 60.0))
        record_minute(made, "", ago * 60_000, leaders_report([counts(100 + 20 * ago)], {}, NOW_MS))
    yield made
    made.close()


def test_forecast_uses_the_net_rate(store):
    assert backlogs_s(store, [counts(100)], NOW_MS) == {"emails": 300.0}


def test_paused_or_unknown_queue_has_no_forecast(store):
    assert backlogs_s(store, [counts(100, paused=True)], NOW_MS) == {}
    assert backlogs_s(store, [counts(100)._replace(queue="other")], NOW_MS) == {}
    assert backlogs_s(store, [counts(0)], NOW_MS) == {}
