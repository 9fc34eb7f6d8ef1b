"""When a subscription wakes the thread that listens to PostgreSQL."""

import pytest

from callboard.backends.store.sql.postgresql.notifier import PostgresqlNotifier


@pytest.mark.parametrize(
    ("topic", "polls", "wakes"),
    [("session-7", False, True), ("job-a", True, True), ("job-a", False, False)],
    ids=["a new channel", "behind a pooler", "the shared channel"],
)
def test_a_later_subscription_wakes_the_connection_if_that_has_work_for_it(topic, polls, wakes):
    woken = []
    notifier = PostgresqlNotifier(lambda _: None, lambda: woken.append(1), "callboard", 0.0, {})
    notifier.connected(polls=polls)
    notifier.listen(topic, lambda: None).close()
    assert bool(woken) == wakes
