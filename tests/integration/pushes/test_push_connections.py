"""Pushes that are interrupted, that lose their reply, or that travel on a slow line."""

from __future__ import annotations

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from types import SimpleNamespace
from urllib.parse import urlsplit

import mariadbkit
import postgresqlkit
import pymysql
import pytest
import rediskit
import servers
from kit import eventually
from servers import shared
from servers.proxy import BACK, Proxy, through

import callboard
from callboard.backends.store.redis import open_redis
from callboard.backends.store.sql import open_mariadb
from callboard.backends.store.sql.mariadb import connection as mariadb
from callboard.core.errors import PushOutcomeUnknown, StoreUnavailable
from callboard.core.records import NewJob

SERVERS = ("postgresql", "mariadb", "mysql", "redis")
WAIT_S = 20.0


@callboard.job
def index_document(text=""): ...


@pytest.fixture
def url(kind, tmp_path):
    if kind == "sqlite":
        yield f"sqlite:///{tmp_path}/jobs.db"
        return
    prepare = postgresqlkit.prepare if kind == "postgresql" else mariadbkit.prepare
    with shared.redis_database() if kind == "redis" else shared.database(kind, prepare) as found:
        yield found


class Interrupt:
    """Raises once, at the nth point where Python may run a signal handler. It keeps the error, as a REPL does."""

    def __init__(self, error_type, point):
        self.error_type, self.left, self.where, self.error = error_type, point, "", None

    def profile(self, frame, event, _):
        file = frame.f_code.co_filename
        if event == "call" and frame.f_code.co_flags & 0x20:  # closing a generator is a call too, and runs no handler
            return
        if event in {"call", "c_return"} and file.endswith(
            (
                "database.py",
                "pool.py",
                "interrupts.py",
                "client.py",
                "contextlib.py",
                "threading.py",
                "mariadb/connection.py",
                "postgresql/connection.py",
                "wire.py",
            )
        ):
            self.left -= 1
            if self.left < 0:
                self.where = f"{event} at {file}:{frame.f_lineno}"
                raise self.error_type

    def run(self, call, *args, **kwargs):
        try:
            sys.setprofile(self.profile)
            call(*args, **kwargs)
        except (self.error_type, StoreUnavailable) as error:
            self.error = error
        finally:
            sys.setprofile(None)


def slots_in_use(kind, store):
    if kind == "sqlite":
        return store._database.turn.lock.locked() + len(store._database._reader_slots._owners)
    return len((store._client if kind == "redis" else store._database.pool)._slots._owners)


@pytest.mark.ci
@pytest.mark.slow(*SERVERS)
@pytest.mark.parametrize("error_type", [KeyboardInterrupt, TimeoutError])
@pytest.mark.parametrize("options", [{}, {"delay": 0.5, "expires": 600}], ids=["plain", "general"])
@pytest.mark.parametrize("kind", ["sqlite", "postgresql", "mariadb", "redis"])
def test_push_interrupted_at_any_point_leaks_nothing(kind, url, options, error_type):
    with callboard.connect(url) as queue, ThreadPoolExecutor(1) as other:
        queue.push(index_document.bind(), **options)
        for point in count():
            interrupt = Interrupt(error_type, point)
            interrupt.run(queue.push, index_document.bind(), id=f"job-{point}", **options)
            if not interrupt.where:
                break
            eventually(lambda: not slots_in_use(kind, queue.store), WAIT_S, interrupt.where)  # notifiers borrow too
            if type(interrupt.error) is StoreUnavailable:
                assert queue.store.job(f"job-{point}") is None, interrupt.where
            assert other.submit(queue.push, index_document.bind(), **options).result(WAIT_S), interrupt.where
        assert point > 20


@pytest.mark.slow(*SERVERS)
@pytest.mark.parametrize("kind", ["sqlite", "postgresql", "mariadb", "redis"])
def test_read_interrupted_at_any_point_leaks_nothing(kind, url):
    with callboard.connect(url) as queue:
        job_id = queue.push(index_document.bind())
        for point in count():
            assert queue.store.job(job_id).id == job_id
            interrupt = Interrupt(KeyboardInterrupt, point)
            interrupt.run(queue.store.job, job_id)
            if not interrupt.where:
                break
            interrupt.error = None
            assert slots_in_use(kind, queue.store) == 0, interrupt.where


@pytest.mark.slow
@pytest.mark.parametrize("kind", SERVERS)
def test_large_push_on_a_slow_line_outlasts_the_timeouts(kind, url, monkeypatch):
    monkeypatch.setattr(mariadb.connect, "__defaults__", (1, mariadb.TIMEOUTS))
    jobs = [NewJob(f"job-{number}", "app.work", "q", os.urandom(100_000)) for number in range(10)]
    with closing(Proxy(urlsplit(url).port)) as proxy:
        slow = through(url, proxy.port)
        store = (
            open_redis(slow, rediskit.SOON)
            if kind == "redis"
            else postgresqlkit.opened(slow, postgresqlkit.QUICK)
            if kind == "postgresql"
            else open_mariadb(slow)
        )
        proxy.bytes_per_s = 250_000
        with closing(store):
            assert store.push(jobs).new == len(jobs)


@pytest.mark.slow
def test_commit_behind_a_pooler_that_loses_its_server_is_unknown():
    with servers.postgresql() as server, callboard.connect(server.url) as direct, closing(Proxy(server.port)) as proxy:
        behind = SimpleNamespace(port=proxy.port, url=server.url, user=server.user, password=server.password)
        with (
            servers.pgbouncer(behind=behind) as pooler,
            callboard.connect(pooler.url) as queue,
            ThreadPoolExecutor(1) as other,
        ):
            queue.store._notify_before_commit = lambda *_: proxy.cut(BACK)  # the last call before the commit
            pushed = other.submit(queue.push_many, [index_document.bind()] * 2, ids=["a", "b"])
            eventually(lambda: direct.store.job("a"), WAIT_S, "the commit")
            proxy.lose_reply()
            with pytest.raises(PushOutcomeUnknown, match="same ids") as caught:
                pushed.result(WAIT_S)
    assert caught.value.job_ids == ("a", "b")


@pytest.mark.parametrize("code", [9001, 1105, 1158, 1180])
@pytest.mark.parametrize("kind", ["mariadb"])
def test_commit_answered_by_a_proxy_error_is_unknown(url, monkeypatch, code):
    query = mariadb.Driver.query

    def fail_after_commit(self, sql):
        found = query(self, sql)
        if "COMMIT" in sql:
            raise pymysql.OperationalError(code, "the backend is gone")
        return found

    with callboard.connect(url) as queue:
        monkeypatch.setattr(mariadb.Driver, "query", fail_after_commit)
        with pytest.raises(PushOutcomeUnknown):
            queue.push(index_document.bind())


@pytest.mark.parametrize("kind", ["postgresql", "mariadb", "redis"])
def test_debounced_push_without_a_reply_is_unknown(kind, url):
    with closing(Proxy(urlsplit(url).port)) as proxy, callboard.connect(through(url, proxy.port)) as queue:
        unique, hook = (
            callboard.Unique("key", debounce=60),
            "apply_changes" if kind == "redis" else "_notify_before_commit",
        )
        job_id, original = queue.push(index_document.bind(), unique=unique), getattr(queue.store, hook)

        def reset_next_request(*args, **kwargs):
            proxy.reset_every = 1
            return original(*args, **kwargs)

        setattr(queue.store, hook, reset_next_request)
        with pytest.raises(PushOutcomeUnknown, match="without an id") as caught:
            queue.push(index_document.bind(), unique=unique)
        proxy.heal()
    assert caught.value.job_id == job_id


def test_bulk_push_that_fails_midway_says_how_many_were_written():
    with callboard.connect("memory://midway", max_jobs=600) as queue, pytest.raises(callboard.QueueFull) as caught:
        queue.push_many([index_document.bind()] * 1000)
    assert "first 500 jobs" in caught.value.__notes__[0]
