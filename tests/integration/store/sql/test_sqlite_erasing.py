"""Data that an operator removes is erased from all of SQLite's files, at no cost to a busy store."""

import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest
from sqlitekit import job, lead, node, opened, outcome, run

from callboard.backends.store.sql import SqlStoreOptions
from callboard.backends.store.sql.sqlite import database
from callboard.core.records import NewBatch, NewJob, NewJobs, OutcomeKind
from callboard.core.storage.retention import Retention

ADDRESS = b"grace.h@example.org"
HEAD = "018bcfe56800f" + "1" * 15
BUSY = SqlStoreOptions(retention=Retention(finished_max=0))
"""Each finished job is one too many."""


@pytest.fixture
def path(tmp_path):
    return tmp_path / "jobs.db"


def copies(path):
    """In the file and its log. To close the file ends this process's locks on it, which nobody else is waiting for."""
    return sum(file.read_bytes().count(ADDRESS) for file in (path, path.with_name("jobs.db-wal")))


def failing(taken, kind=OutcomeKind.FAILED, size=10):
    return outcome(taken, kind)._replace(error=ADDRESS * size)


@pytest.mark.parametrize("size", [1, 2_000], ids=["small", "of many pages"])
def test_a_forgotten_job_leaves_no_copy_of_its_arguments_or_of_any_attempt_s_error(path, size):
    with closing(opened(path)) as store:
        epoch, session = lead(store), node(store)
        store.push([NewJob("hers", "mail", "q", ADDRESS * size), job("other")])
        for kind in (OutcomeKind.RETRY, OutcomeKind.RETRY, OutcomeKind.FAILED):
            hers, *others = sorted(run(store, epoch, session, 2), key=lambda one: one.id)
            store.finish(session, [failing(hers, kind, size), *map(outcome, others)])
        assert copies(path)
        assert store.forget_failed(["hers"]) == 1
        assert copies(path) == 0


def test_job_is_erased_after_a_busy_leader_pruned_the_rest_of_its_batch(path):
    with closing(opened(path, BUSY)) as store:
        epoch, session = lead(store), node(store)
        bodies = [ADDRESS if place == 150 else b"x" * 200 for place in range(200)]
        store.push(NewJobs([NewBatch(replace(job(HEAD + "0000"), body=bodies[0]), bodies)]))
        store.finish(
            session, [failing(one) if one.body == ADDRESS else outcome(one) for one in run(store, epoch, session, 200)]
        )
        assert store.prune(epoch, 1_000) == 199
        assert store.forget_failed(None) == 1
        assert copies(path) == 0


def test_purging_and_pruning_by_order_erase_too(path):
    with closing(opened(path)) as store:
        epoch, session = lead(store), node(store)
        store.push([NewJob("waits", "mail", "q", ADDRESS * 2_000)])
        assert (store.purge("q"), copies(path)) == (1, 0)
        store.push([NewJob("done", "mail", "q", ADDRESS * 2_000)])
        store.finish(session, [outcome(one)._replace(result=ADDRESS) for one in run(store, epoch, session)])
        assert (store.prune_finished(), copies(path)) == (1, 0)


def test_blocking_reader_is_reported_and_the_next_pruning_erases(path, monkeypatch, caplog):
    monkeypatch.setattr(database, "ERASE_S", 0.0)
    with closing(opened(path)) as store:
        epoch = lead(store)
        store.push([NewJob("waits", "mail", "q", ADDRESS)])
        with store._database.read():
            assert store.purge("q") == 1
        assert "stays in the file" in caplog.text
        assert copies(path)
        store.prune(epoch, 10)
        assert copies(path) == 0


def test_a_busy_leader_s_pruning_does_not_write_the_arguments_over(path):
    with closing(opened(path, BUSY)) as store:
        epoch, session = lead(store), node(store)
        store.push([NewJob(f"j{number}", "mail", "q", b"x" * 100_000) for number in range(20)])
        store.finish(session, [outcome(one) for one in run(store, epoch, session, 20)])
        with closing(sqlite3.connect(path)) as other:
            other.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        assert store.prune(epoch, 100) == 20
        assert path.with_name("jobs.db-wal").stat().st_size < 500_000
        assert store._database._writer.execute("PRAGMA secure_delete").fetchone() == (1,)
