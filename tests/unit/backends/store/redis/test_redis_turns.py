"""If Redis hangs, the wait for a connection counts against the timeout for the answer."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from callboard.backends.interrupts import Loan
from callboard.backends.store.redis import client as module
from callboard.backends.store.redis.address import parse_address
from callboard.backends.store.redis.client import RedisClient


class Turns:
    """One that comes free after so long; meanwhile the server answers somebody, or nobody."""

    def __init__(self, client, clock, after_s, answered_s):
        self.client, self.clock, self.after_s, self.answered_s = client, clock, after_s, answered_s

    def acquire(self, _owner, timeout):
        assert timeout == 10.0
        if self.answered_s:
            self.client._answered_s = self.clock.now + self.answered_s
        self.clock.now += self.after_s
        return True


@pytest.mark.parametrize(
    ("after_s", "answered_s", "left_s"),
    [(0.5, 0, None), (7.0, 0, 3.0), (9.99, 0, 1.0), (9.99, 9.5, None), (9.0, 4.0, 5.0)],
)
def test_wait_for_a_connection_shortens_the_timeout(monkeypatch, after_s, answered_s, left_s):
    clock = SimpleNamespace(monotonic=lambda: clock.now, now=100.0)
    monkeypatch.setattr(module, "time", clock)
    client = RedisClient(parse_address("redis://127.0.0.1:1"), connect_s=3.0, answer_s=10.0, most=1)
    assert client._await_turn(Loan()) is None, "one is free"
    client._slots = Turns(client, clock, after_s, answered_s)
    assert client._await_turn(Loan()) == left_s
