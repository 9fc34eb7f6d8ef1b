"""The watcher of callers' commits loses no topic, and says when it can't notify."""

from __future__ import annotations

from contextlib import closing

from kit import eventually

from callboard.backends.store.sql.postgresql.commit_watcher import CommitWatcher
from callboard.core.errors import StoreUnavailable

WAIT_S = 20.0


def test_a_push_and_commit_during_a_check_get_another():
    notified = []

    def check(pending):
        if not notified:
            watcher.watch(7, ["flows"], 1)
        notified.append(sorted(pending))
        return [7]

    with closing(CommitWatcher(check)) as watcher:
        watcher.watch(7, ["leader"], 1)
        eventually(lambda: not watcher.uncommitted_jobs(), WAIT_S, "the transaction has ended")
    assert notified == [[(7, "leader")], [(7, "flows"), (7, "leader")]]


def test_failed_checks_are_logged_once(caplog):
    def check(_pending):
        raise StoreUnavailable("it is away")

    with closing(CommitWatcher(check)) as watcher:
        for transaction_id in (7, 8):
            watcher.watch(transaction_id, ["leader"], 1)
            eventually(lambda: not watcher.uncommitted_jobs(), WAIT_S, "it is left to polling")
    assert caplog.text.count("finds them by polling: it is away") == 1
