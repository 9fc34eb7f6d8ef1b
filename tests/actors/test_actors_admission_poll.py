"""The leader finds a job with a key that no notification announces, as after a caller's own commit on SQLite."""

from __future__ import annotations

from contextlib import ExitStack, closing

from kit import eventually
from postgresqlkit import opened, prepare
from servers import shared

from callboard.actors.leader import workflows
from callboard.core.storage.key_spec import KeySpec, pack_key_spec


def test_the_change_feed_is_polled_while_notifications_are_unreliable(bench, monkeypatch):
    monkeypatch.setattr(workflows, "POLL_S", 3_600.0)
    monkeypatch.setattr("callboard.actors.dispatcher.FLOWS_TOPIC", "silent")
    monkeypatch.setattr(type(bench.store), "notifications_reliable", lambda _: False)
    bench.node("n1", poll_s=0.05)
    bench.push(1)
    bench.wait_completed(1)
    bench.push(1, prefix="keyed", gate=pack_key_spec(KeySpec("default", ("k",))))
    bench.wait_completed(2)


def test_the_leaders_poll_finds_a_job_whose_notification_was_never_sent(bench, monkeypatch):
    monkeypatch.setattr(workflows, "POLL_S", 3_600.0)
    monkeypatch.setattr("callboard.actors.dispatcher.FLOWS_TOPIC", "silent")
    with ExitStack() as cleanup:
        url = cleanup.enter_context(shared.database("postgresql", prepare))
        cleanup.callback(setattr, bench, "store", bench.store)
        bench.store = cleanup.enter_context(closing(opened(url)))
        cleanup.callback(bench.close)
        bench.node("n1", poll_s=3_600.0)
        for number in (1, 2):  # the first may be found as the term begins
            bench.push(1, prefix=f"keyed{number}", gate=pack_key_spec(KeySpec("default", (f"k{number}",))))
            bench.wait_completed(number)
            eventually(lambda: not bench.store.read_entries([], feed_max=1).feed, 20, "no round is pending")
