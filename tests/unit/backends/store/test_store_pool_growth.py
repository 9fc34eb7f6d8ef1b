"""A call takes the connection that is free first, while the pool opens another in the background."""

from __future__ import annotations

import importlib
import logging
import os
import queue
import sys
import threading
import warnings
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from itertools import count
from types import SimpleNamespace

import pytest
from kit import eventually

from callboard.backends.interrupts import Loan
from callboard.backends.passwords import PasswordFunction
from callboard.backends.store import pool as pools
from callboard.backends.threads import POOL_CONNECT

WAIT_S = 20.0
NEVER_S = 1e6
request_id = ContextVar("request_id", default="")


class Fake:
    open = True
    is_warm = False

    def close(self):
        assert self.open, "once"
        self.open = False


class Rig:
    """A pool whose connects last until the test ends them, and whose clock moves only when the test moves it."""

    def __init__(self, threads):
        self.now_s = 0.0
        self.pool = pools.Pool("test", self._connect, 5.0, connect_errors=(OSError,), warm_up=self._warm_up)
        self.connects = []
        self.is_over = False
        self._begun = queue.SimpleQueue()
        self._threads = threads

    def _connect(self):
        connect = Future()
        connect.thread, connect.request_id = threading.current_thread(), request_id.get()
        self.connects.append(connect)
        self._begun.put(connect)
        return Fake() if self.is_over else connect.result(WAIT_S)

    def _warm_up(self, connection):
        connection.is_warm = True

    def next_connect(self):
        return self._begun.get(timeout=WAIT_S)

    def finish(self, connect, outcome=None):
        """End a connect with a new connection or this error, and wait for the end of a background thread."""
        outcome = outcome or Fake()
        (connect.set_exception if isinstance(outcome, Exception) else connect.set_result)(outcome)
        if connect.thread.name == POOL_CONNECT:
            connect.thread.join(WAIT_S)
        return outcome

    def call(self, name=""):
        """Begin a call that finds no idle connection. Its future gives the loan."""
        loan = Loan()

        def borrow():
            request_id.set(name)
            try:
                _, loan.is_new = self.pool.borrow(loan)
            except BaseException:
                self.pool.give_back(loan, sound=False)
                raise
            return loan

        call = self._threads.submit(borrow)
        eventually(lambda: loan in self.pool._waiters or call.done(), WAIT_S, "the call waits")
        return call

    def lent(self):
        """Return the loan of an empty pool's first connection."""
        call = self.call()
        self.finish(self.next_connect())
        return call.result(WAIT_S)

    def advance(self, by_s):
        self.now_s += by_s
        self.pool._wake_waiters()

    def growing(self, calls=1):
        """Return a loan, calls that wait for its connection, and the connect that they have caused."""
        loan, waiting = self.lent(), [self.call(f"call {n}") for n in range(calls)]
        self.advance(pools.GROW_AFTER_S)
        return loan, waiting, self.next_connect()

    def attempts_due(self):
        """Return how many connects are running, or would be begun now."""
        with self.pool._lock:
            waiters = [waiter for loan, waiter in self.pool._waiters.items() if loan.connection is None]
            return len(self.pool._attempts) + sum(self.pool._next_attempt_s(one) <= self.now_s for one in waiters)


@pytest.fixture
def rig(monkeypatch):
    monkeypatch.setattr(pools, "_CHECK_S", NEVER_S)  # a lost wake-up is not to be hidden by the next check
    monkeypatch.setattr(pools, "_CLOSE_S", 0.0)
    with ThreadPoolExecutor(8) as threads:
        rig = Rig(threads)
        monkeypatch.setattr(pools, "time", SimpleNamespace(monotonic=lambda: rig.now_s))
        yield rig
        rig.is_over = True
        for connect in rig.connects:
            connect.cancel()
        rig.pool.close()


def test_a_burst_shares_the_open_connection_while_one_more_is_opened(rig):
    loan, calls, connect = rig.growing(7)
    first = loan.connection
    for call in calls:
        assert rig.attempts_due() == 1
        rig.pool.give_back(loan, sound=True)
        loan = call.result(WAIT_S)
        assert (loan.connection, loan.is_new) == (first, False)
        rig.advance(pools.STUCK_S / 2)
    rig.pool.give_back(loan, sound=True)
    second = rig.finish(connect)
    assert second.is_warm
    assert rig.pool._idle == [second, first], "the one with prepared statements is taken first"
    assert len(rig.connects) == 2


def test_a_pool_grows_only_once_the_waits_add_up(rig):
    loan = rig.lent()
    for _ in range(2):
        call = rig.call()
        rig.advance(0.4 * pools.GROW_AFTER_S)
        assert rig.attempts_due() == 0
        rig.pool.give_back(loan, sound=True)
        loan = call.result(WAIT_S)
    rig.call()
    rig.advance(0.4 * pools.GROW_AFTER_S)
    assert rig.next_connect().thread.name == POOL_CONNECT


def test_waits_that_are_far_apart_do_not_add_up(rig):
    loan = rig.lent()
    for _ in range(3):
        rig.advance(2.0)
        for _ in range(2):
            call = rig.call()
            rig.advance(0.4 * pools.GROW_AFTER_S)
            assert rig.attempts_due() == 0
            rig.pool.give_back(loan, sound=True)
            loan = call.result(WAIT_S)


def test_calls_behind_a_slow_statement_get_the_new_connection_in_order(rig):
    _, (first, second), connect = rig.growing(2)
    opened = rig.finish(connect)
    loan = first.result(WAIT_S)
    assert (loan.connection, loan.is_new) == (opened, True)
    rig.next_connect()  # as the second call still waits
    rig.pool.give_back(loan, sound=True)
    assert second.result(WAIT_S).connection is opened


def test_each_call_opens_a_connection_if_none_comes_back(rig):
    _, calls, connect = rig.growing(7)
    rig.advance(pools.STUCK_S)
    opened = {rig.finish(one) for one in [connect, *(rig.next_connect() for _ in range(6))]}
    assert {call.result(WAIT_S).connection for call in calls} == opened


def test_connects_that_outlast_their_calls_count_towards_the_size(rig):
    rig.pool.resize(2)
    loan, (call,), connect = rig.growing()
    rig.pool.give_back(loan, sound=True)
    call.result(WAIT_S)
    later = rig.call()
    rig.advance(2.0)
    assert rig.attempts_due() == 1
    opened = rig.finish(connect)
    assert later.result(WAIT_S).connection is opened


def test_a_call_that_has_its_turn_gets_a_connection_though_the_size_has_shrunk(rig):
    rig.lent()
    call = rig.call()
    rig.pool.resize(1)
    rig.advance(pools.GROW_AFTER_S)
    opened = rig.finish(rig.next_connect())
    assert call.result(WAIT_S).connection is opened


def test_a_connect_in_the_background_has_its_calls_context(rig):
    assert rig.growing()[2].request_id == "call 0"


def test_the_calls_of_an_empty_pool_share_its_first_connection(rig):
    first, connect, second = rig.call(), rig.next_connect(), rig.call()
    assert connect.thread.name != POOL_CONNECT
    assert rig.attempts_due() == 1
    opened = rig.finish(connect)
    rig.pool.give_back(first.result(WAIT_S), sound=True)
    assert second.result(WAIT_S).connection is opened


def test_a_first_connect_that_hangs_holds_up_no_other_call(rig):
    rig.call()
    rig.next_connect()
    second = rig.call()
    rig.advance(pools.FIRST_CONNECT_S)
    opened = rig.finish(rig.next_connect())
    assert second.result(WAIT_S).connection is opened


def test_each_call_of_an_empty_pool_gets_a_refusal(rig):
    calls = [rig.call() for _ in range(3)]
    for _ in calls:
        rig.finish(rig.next_connect(), OSError("refused"))
    assert [str(call.exception(WAIT_S)) for call in calls] == ["refused"] * 3


def test_a_refusal_in_the_background_reaches_a_call_that_has_nothing_else(rig):
    loan, (call,), connect = rig.growing()
    rig.pool.give_back(loan, sound=False)
    refusal = rig.finish(connect, OSError("refused"))
    assert call.exception(WAIT_S) is refusal


def test_a_refused_call_tries_each_second_until_its_deadline(rig):
    _, (call,), connect = rig.growing()
    (waiter,) = rig.pool._waiters.values()

    def refuse(connect):
        refusal = rig.finish(connect, OSError("too many connections"))
        eventually(lambda: waiter.failure is refusal, WAIT_S, "the call has seen it")
        return refusal

    refuse(connect)
    rig.advance(pools.CONNECT_AGAIN_S / 2)
    assert rig.attempts_due() == 0
    rig.advance(pools.CONNECT_AGAIN_S)
    refusal = refuse(rig.next_connect())
    rig.advance(5.0)
    assert call.exception(WAIT_S) is refusal


def test_a_refusal_that_outlasts_its_call_is_logged_and_slows_the_growth(rig, caplog):
    caplog.set_level(logging.INFO, pools.__name__)
    loan, (call,), connect = rig.growing()
    rig.pool.give_back(loan, sound=True)
    call.result(WAIT_S)
    rig.finish(connect, OSError("too many connections"))
    assert "too many connections" in caplog.text
    rig.call()
    rig.advance(pools.CONNECT_AGAIN_S / 2)
    assert rig.attempts_due() == 0


def test_a_call_connects_at_once_if_the_connection_that_it_waits_for_breaks(rig):
    rig.pool.patience_s = NEVER_S
    loan = rig.lent()
    rig.advance(2.0)
    call = rig.call()
    rig.pool.give_back(loan, sound=False)
    opened = rig.finish(rig.next_connect())
    assert call.result(WAIT_S).connection is opened


def test_a_connection_whose_warm_up_fails_is_closed(rig):
    rig.pool._prepare = lambda _connection: 1 / 0
    _, (call,), connect = rig.growing()
    assert not rig.finish(connect).open
    assert isinstance(call.exception(WAIT_S), ZeroDivisionError)


@pytest.mark.parametrize("end", ["close", "drop_idle", "after_fork"])
def test_a_connection_that_comes_too_late_is_closed(rig, end):
    loan, (call,), connect = rig.growing()
    rig.pool.give_back(loan, sound=True)
    rig.pool.give_back(call.result(WAIT_S), sound=True)
    getattr(rig.pool, end)()
    assert not rig.finish(connect).open
    assert not rig.pool.has_idle


def test_closing_waits_for_a_connect_and_fails_no_call_that_has_its_turn(rig, monkeypatch):
    monkeypatch.setattr(pools, "_CLOSE_S", WAIT_S)
    _, (call,), connect = rig.growing()
    opened = Fake()
    monkeypatch.setattr(connect.thread, "join", lambda _timeout_s: connect.set_result(opened))
    rig.pool.close()
    assert connect.done()
    assert call.result(WAIT_S).connection is opened


def test_a_forked_child_does_not_wait_for_its_parents_connect(rig):
    loan, (call,), _ = rig.growing()
    rig.pool.give_back(loan, sound=True)
    call.result(WAIT_S)
    rig.pool.after_fork()
    assert rig.lent().is_new


def fork_has(condition):
    """Return whether a condition holds in a forked child."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # that there are threads
        if not (pid := os.fork()):
            os._exit(int(condition()))
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 1


@pytest.mark.linux
def test_a_fork_waits_for_a_connect_whose_locks_the_child_would_never_get(rig, monkeypatch):
    _, _, connect = rig.growing()
    join = connect.thread.join
    monkeypatch.setattr(connect.thread, "join", lambda *_: (connect.set_result(Fake()), join(WAIT_S)))
    assert fork_has(connect.done)


@pytest.mark.linux
def test_a_password_function_may_fork_while_a_connect_waits_for_it(rig, monkeypatch):
    _, _, connect = rig.growing()
    monkeypatch.setattr(connect.thread, "join", lambda *_: connect.cancel())
    assert PasswordFunction("token", lambda: f"waited: {fork_has(connect.done)}")() == "waited: False"


@pytest.mark.linux
def test_a_connect_that_outlasts_an_apps_import_does_not_rule_out_forks(rig, monkeypatch):
    from callboard.backends.executors.hosts import fork_safety  # noqa: PLC0415 - only Linux has it

    _, _, connect = rig.growing()
    join = connect.thread.join
    monkeypatch.setattr(connect.thread, "join", lambda *_: (connect.set_result(Fake()), join(WAIT_S)))
    assert POOL_CONNECT not in fork_safety.unsafe_threads()


@pytest.mark.parametrize("reason", ["no thread", "exit", "local"])
def test_a_call_connects_in_its_own_thread_if_it_must(rig, monkeypatch, reason):
    def refuse(*_):
        raise RuntimeError("can't start new thread")

    if reason == "no thread":
        monkeypatch.setattr(pools, "started", refuse)
    elif reason == "exit":
        monkeypatch.setattr(pools, "sys", SimpleNamespace(is_finalizing=lambda: True, maxsize=sys.maxsize))
    else:
        rig.pool._is_local = True
    loan, (call,), connect = rig.growing()
    assert connect.thread.name != POOL_CONNECT
    rig.pool.give_back(loan, sound=True)
    opened = rig.finish(connect)
    assert call.result(WAIT_S).connection is opened
    assert len(rig.pool._idle) == 1


def test_a_signal_handler_gets_a_connection_while_its_thread_holds_the_pools_lock():
    pool = pools.Pool("test", Fake, WAIT_S)
    first, _ = pool.borrow(Loan())
    with pool._lock:
        assert pool.borrow(Loan())[0] is not first
    pool.close()


def test_a_password_function_may_import_the_package_whose_call_waits(tmp_path, monkeypatch):
    def token():
        return importlib.import_module("waiting_shop").TOKEN

    password = PasswordFunction("waiting_shop:token", token)
    pool = pools.Pool("test", Fake, WAIT_S)
    pool.borrow(Loan())
    pool._connect = lambda: SimpleNamespace(open=False, login=password())
    monkeypatch.setitem(sys.modules, "shop_store", SimpleNamespace(borrow=lambda: pool.borrow(Loan())[0]))
    (tmp_path / "waiting_shop.py").write_text("import shop_store\nTOKEN = 's3cret'\nfound = shop_store.borrow()\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert importlib.import_module("waiting_shop").found.login == "s3cret"
    pool.close()


@pytest.mark.parametrize("lent", [0, 1], ids=["own thread", "background"])
def test_a_call_that_is_interrupted_at_any_point_leaves_no_attempt_behind(lent):
    def interrupt(frame, event, _):
        nonlocal left
        if event in {"call", "c_return"} and frame.f_code.co_filename == pools.__file__:
            left -= not frame.f_code.co_flags & 0x20  # closing a generator is a call too, and runs no handler
            if left < 0:
                raise KeyboardInterrupt

    for point in count():
        pool, loan, left = pools.Pool("test", Fake, WAIT_S), Loan(), point
        pool.patience_s = 0.0
        for _ in range(lent):
            pool.borrow(Loan())
        pool._empty_s -= 2.0
        sys.setprofile(interrupt)
        try:
            pool.borrow(loan)
            break
        except KeyboardInterrupt:
            pool.give_back(loan, sound=False)
            eventually(lambda pool=pool: not (pool._attempts or pool._waiters), WAIT_S, f"point {point}")
        finally:
            sys.setprofile(None)
            pool.close()
    assert point > 20
