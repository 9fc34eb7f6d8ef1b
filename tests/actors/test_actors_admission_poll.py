"""The leader finds a job with a key that no notification announces, as after a caller's own commit on SQLite."""

from __future__ import annotations

from callboard.actors.leader import workflows
from callboard.core.limits.key_spec import KeySpec, pack_key_spec


def test_the_change_feed_is_polled_while_notifications_are_unreliable(bench, monkeypatch):
    monkeypatch.setattr(workflows, "POLL_S", 3_600.0)
    monkeypatch.setattr("callboard.actors.dispatcher.FLOWS_TOPIC", "silent")
    monkeypatch.setattr(type(bench.store), "notifications_reliable", lambda _: False)
    bench.node("n1", poll_s=0.05)
    bench.push(1)
    bench.wait_completed(1)
    bench.push(1, prefix="keyed", gate=pack_key_spec(KeySpec("default", ("k",))))
    bench.wait_completed(2)
