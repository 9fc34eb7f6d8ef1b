"""The pool of a server's connections: who waits is served in turn, and what nobody needs is closed."""

from __future__ import annotations

import threading
from collections import deque
from types import SimpleNamespace

import pytest
from kit import eventually

from callboard.backends.interrupts import Loan
from callboard.backends.store import pool as pools
from callboard.core.errors import StoreUnavailable

WAIT_S = 10.0


class Fake:
    def __init__(self) -> None:
        self.open = True

    def close(self) -> None:
        assert self.open, "once"
        self.open = False


@pytest.fixture
def made() -> list[Fake]:
    return []


@pytest.fixture
def pool(made):
    def connect():
        made.append(Fake())
        return made[-1]

    pool = pools.Pool("test", connect, WAIT_S)
    yield pool
    pool.close()


def borrow(pool):
    loan = Loan()
    try:
        pool.borrow(loan)
    except BaseException:
        pool.give_back(loan, sound=False)
        raise
    return loan


def waiting(pool, count):
    return eventually(lambda: len(pool._slots._waiting) == count, WAIT_S, f"{count} wait")


def in_turn(pool, order, number):
    """A thread that waits for a connection, and gives it back."""

    def use():
        loan = borrow(pool)
        order.append(number)
        pool.give_back(loan, sound=True)

    thread = threading.Thread(target=use)
    thread.start()
    return thread


def test_waiters_are_served_in_order_before_returning_callers(pool, made):
    lent = [borrow(pool) for _ in range(pools.CONNECTIONS_MAX)]
    order = deque()
    threads = []
    for number in range(5):
        threads.append(in_turn(pool, order, number))
        waiting(pool, number + 1)
    pool.give_back(lent.pop(), sound=True)
    lent.append(borrow(pool))  # comes again at once
    assert list(order) == [0, 1, 2, 3, 4]
    for thread in threads:
        thread.join()
    assert len(made) == pools.CONNECTIONS_MAX


def test_one_that_is_not_sound_makes_room_for_who_waits_and_takes_the_idle_ones_along(pool, made):
    lent = [borrow(pool) for _ in range(pools.CONNECTIONS_MAX)]
    order = deque()
    thread = in_turn(pool, order, 1)
    waiting(pool, 1)
    pool.give_back(lent.pop(), sound=False)
    thread.join()
    assert list(order) == [1]
    assert len(made) == pools.CONNECTIONS_MAX + 1, "a new one"
    pool.give_back(lent.pop(), sound=False)
    assert [one.open for one in made].count(True) == len(lent)


def test_timeout_or_closed_pool_raises_for_the_waiter():
    pool = pools.Pool("test", Fake, 0.01)
    lent = [borrow(pool) for _ in range(pools.CONNECTIONS_MAX)]
    with pytest.raises(StoreUnavailable, match="8 transactions have taken"):
        borrow(pool)
    pool._wait_s = WAIT_S
    reported = []

    def wait():
        with pytest.raises(StoreUnavailable, match="closed") as caught:
            borrow(pool)
        reported.append(caught)

    thread = threading.Thread(target=wait)
    thread.start()
    waiting(pool, 1)
    pool.close()
    thread.join()
    assert reported
    connection = lent[0].connection
    pool.give_back(lent[0], sound=True)
    assert not connection.open


def test_one_that_can_t_be_opened_leaves_its_room():
    def refuse():
        raise OSError("full")

    pool = pools.Pool("test", refuse, WAIT_S)
    for _ in range(pools.CONNECTIONS_MAX + 1):
        with pytest.raises(OSError, match="full"):
            borrow(pool)


def test_idle_connections_are_closed_except_one(pool, made, monkeypatch):
    now_s = [pool._checked_s]
    pool.patience_s = 0.0
    monkeypatch.setattr(pools, "GROW_AFTER_S", 0.0)
    monkeypatch.setattr(pool, "_start_timer", lambda: None)
    monkeypatch.setattr(pools, "time", SimpleNamespace(monotonic=lambda: now_s[0]))

    def left_after(*counts):
        """Connections after so many were used at once, in a time of rest."""
        for count in counts:
            lent = [borrow(pool) for _ in range(count)]
            for one in reversed(lent):
                pool.give_back(one, sound=True)
        now_s[0] += pools.REST_S + 0.001  # a sum of floats may fall short
        pool._disconnect(pool._rested())
        return [one.open for one in made].count(True)

    assert left_after(6, 1) == 6, "all were needed"
    assert left_after(1, 3, 1) == 3
    assert left_after(1) == 1
    assert left_after() == 1


def refuse():
    raise ConnectionRefusedError


def test_a_refusal_is_raised_if_no_connection_comes_back(pool, monkeypatch):
    monkeypatch.setattr(pools, "CONNECT_AGAIN_S", 0.001)
    loan = borrow(pool)
    pool._connect, pool._connect_errors, pool._wait_s = refuse, (OSError,), 0.01
    with pytest.raises(ConnectionRefusedError):
        borrow(pool)
    pool.give_back(loan, sound=False)
    pool._wait_s = 1e9  # it has nothing to wait for
    with pytest.raises(ConnectionRefusedError):
        borrow(pool)


def test_spare_connections_are_closed_sooner_while_the_server_is_short_of_them(pool, made, monkeypatch):
    monkeypatch.setattr(pools, "SCARCE_REST_S", 0.001)
    monkeypatch.setattr(pools, "REST_S", 600.0)
    lent = [borrow(pool) for _ in range(3)]
    pool.mark_scarce()
    for loan in lent:
        pool.give_back(loan, sound=True)
    eventually(lambda: pool._timer is None, WAIT_S, "the timer has nothing left to do")
    assert [one.open for one in made] == [False, False, True]


def test_a_quiet_pool_waits_before_it_grows_and_a_busy_one_does_not(pool, made, monkeypatch):
    monkeypatch.setattr(pools, "_BUSY_S", 0.0)
    pool.patience_s = 1e6
    loan = borrow(pool)
    thread = in_turn(pool, [], 0)
    eventually(lambda: pool._waiters, WAIT_S, "it waits")
    pool.give_back(loan, sound=True)
    thread.join(WAIT_S)
    assert len(made) == 1
    monkeypatch.setattr(pools, "_BUSY_S", 1e6)
    assert borrow(pool).connection is not borrow(pool).connection


def test_an_interrupt_of_a_connect_is_raised_at_once(pool):
    borrow(pool)
    pool._connect, pool._connect_errors, pool._wait_s = refuse, (StoreUnavailable,), 1e9
    with pytest.raises(ConnectionRefusedError):
        borrow(pool)


@pytest.mark.parametrize(
    ("server_limit", "connection_limit", "of_program", "of_node"),
    [(0, 0, 8, 40), (96, 0, 8, 40), (95, 0, 7, 7), (20, 0, 1, 1), (5, 0, 1, 1), (20, 4, 4, 4), (500, 20, 8, 20)],
)
def test_sizes(pool, server_limit, connection_limit, of_program, of_node):
    pool.fit(server_limit, connection_limit)
    pool.after_fork()
    assert pool._slots.count == of_program
    pool.resize(40)
    assert pool._slots.count == of_node


@pytest.mark.parametrize("limits", [(20, 0), (0, 1)], ids=["server", "address"])
def test_a_small_pool_overflows_only_while_its_calls_are_stuck(pool, made, monkeypatch, limits):
    monkeypatch.setattr(pools, "SCARCE_REST_S", 0.001)
    monkeypatch.setattr(pools, "CONNECT_AGAIN_S", 600.0)
    pool.fit(*limits)
    loan = borrow(pool)
    thread = in_turn(pool, [], 0)
    waiting(pool, 1)
    pool.give_back(loan, sound=True)
    thread.join(WAIT_S)
    assert len(made) == 1

    monkeypatch.setattr(pools, "CONNECT_AGAIN_S", 0.001)
    lent = [borrow(pool) for _ in range(pools.OVERFLOW_MAX)]
    pool._wait_s = 0.02
    with pytest.raises(StoreUnavailable, match="a higher connection_limit="):
        borrow(pool)
    monkeypatch.setattr(pools, "REST_S", 0.0)
    for loan in lent:
        pool.give_back(loan, sound=True)
    eventually(lambda: pool._timer is None, WAIT_S, "it has shrunk")
    assert (pool._slots.count, [one.open for one in made].count(True)) == (1, 1)


def test_a_small_pool_does_not_overflow_while_its_calls_take_turns(pool, made, monkeypatch):
    pool.fit(20, 0)
    ahead = deque(Loan() for _ in range(4))
    for loan in ahead:
        pool._slots.acquire(loan, 0)
    wait = type(pool._slots).wait

    def end_one_call(slots, loan, wait_s):
        if wait_s:
            pool.give_back(ahead.popleft(), sound=True)
        return wait(slots, loan, 0)

    monkeypatch.setattr(type(pool._slots), "wait", end_one_call)
    borrow(pool)
    assert (len(ahead), pool._slots.count, len(made)) == (0, 1, 1)


def test_a_caller_whose_connect_fails_gets_a_returned_connection(pool, made):
    loan = borrow(pool)

    def return_and_refuse():
        pool.give_back(loan, sound=True)
        refuse()

    pool._connect = return_and_refuse
    pool._connect_errors = (OSError,)
    assert borrow(pool).connection is made[0]
