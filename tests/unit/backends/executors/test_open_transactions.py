"""The transactions of a durable job that falls asleep, for which only the app's lasting connections are checked."""

import gc
import sqlite3
import threading
from contextlib import closing

import pytest

from callboard.backends.executors.runs.open_transactions import OpenTransactions, Others
from callboard.core.records import Token

BUSY = Others(in_process=True, are_running=True)


@pytest.fixture(autouse=True)
def without_other_tests_connections():
    gc.freeze()
    yield
    gc.unfreeze()


def test_a_sleep_rolls_back_the_threads_own_connection_and_reports_a_shared_one():
    local, transactions = threading.local(), OpenTransactions()
    with closing(sqlite3.connect(":memory:")) as shared:
        transactions.remember()
        with closing(sqlite3.connect(":memory:")) as local.connection:
            local.connection.execute("begin")
            assert transactions.end(Token(1, 1), BUSY, is_asleep=True) == ""
            assert not local.connection.in_transaction
        shared.execute("begin")
        assert transactions.end(Token(1, 2), BUSY, is_asleep=True) == "an open transaction of a sqlite3 Connection"
        assert shared.in_transaction
