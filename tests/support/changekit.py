"""A night that went wrong, written into a store as nodes and people would have."""

from __future__ import annotations

import pasts

from callboard.control.commands import carry_out
from callboard.core.messages import SetKeyLimit, SetPaused
from callboard.core.monitoring.changes import record_leader
from callboard.core.monitoring.versions import Started, record_version
from callboard.core.records import NodeInfo, PoolReport, QueueShare

DAY = 1_440


class Earlier:
    """A store, for who writes changes as if it were so many minutes earlier."""

    def __init__(self, store, now, minutes):
        self._store, self._now_ms = store, (now - minutes) * 60_000 + 20_000

    def read_entries(self, *asks, **more):
        return self._store.read_entries(*asks, **more)._replace(now_ms=self._now_ms)

    def __getattr__(self, name):
        return getattr(self._store, name)


def a_bad_night(store):
    """`charge` fails on pg-1 since a quarter of an hour, which has a new version. Returns the minute of now."""
    now = store.store_now_ms() // 60_000
    entries = []
    for ago in (*range(1, 75), *range(DAY - 5, DAY + 75)):
        bad, done = ago <= 15, 260 + ago * 7 % 40
        others = [("emails", "mail_receipt", 700 + ago * 13 % 90, 0.1), ("imports", "import_rows", 40, 2.0)]
        charge = ("payments", "charge", 20, 9.8, 60, "TimeoutError") if bad else ("payments", "charge", done, 0.4)
        entries += [
            pasts.pools_minute(now - ago, [charge, *others], "pg-1"),
            pasts.pools_minute(now - ago, [("payments", "charge", 130 if bad else done, 0.4)], "pg-2"),
            pasts.leaders_minute(now - ago, {"payments": (16 - ago) * 330 if bad else 20 + ago % 7}),
        ]
    pasts.write(store, entries)
    for name, version, ago in (("pg-2", "2.13.2", 3 * DAY), ("pg-1", "2.14.0", 18)):
        pool = PoolReport("payments", (QueueShare("payments"),), 4, 0)
        store.open_session(NodeInfo(name, f"boot-{name}"), 600.0, [pool])
        record_version(Earlier(store, now, ago), Started(f"boot-{name}", name, "app:shop", version), ["boot-pg-2"])
    record_leader(Earlier(store, now, 3 * DAY), "pg-1", 1)
    carry_out(Earlier(store, now, 2 * DAY), SetKeyLimit("stripe", None, 30, 10.0), by="ada")
    carry_out(Earlier(store, now, DAY + 30), SetPaused("exports", paused=True), by="linus")
    record_leader(Earlier(store, now, 39), "pg-2", 2)
    carry_out(Earlier(store, now, 22), SetKeyLimit("stripe", None, 60, 10.0), by="grace")
    return now
