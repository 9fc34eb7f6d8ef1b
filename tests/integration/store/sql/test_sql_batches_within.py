"""Batches in a caller's own transaction: each job is there once, however often and in whichever form it is pushed."""

from __future__ import annotations

import sqlite3
from contextlib import ExitStack, closing
from dataclasses import replace

import mariadbkit
import postgresqlkit
import psycopg
import pytest
from servers import shared

from callboard.backends.clock import SystemClock
from callboard.backends.store.sql import open_mariadb, open_postgresql, open_sqlite
from callboard.core.errors import StoreUnavailable
from callboard.core.records import JobState, NewBatch, NewJob, NewJobs

PACK = NewBatch(NewJob("018bcfe56800f0123456789abcde0000", "app.work", "q", b"a"), [b"a", b"b", b"c", b"d"])
FORMS = {"pack": NewJobs([PACK]), "some": PACK.each()[1:3], "all": PACK.each()}


@pytest.fixture(params=["sqlite", "postgresql", "mariadb"])
def both(request, tmp_path):
    """A store, and a program's own connection to its database."""
    with ExitStack() as cleanup:
        if request.param == "sqlite":
            store, caller = (
                open_sqlite(str(tmp_path / "jobs.db"), clock=SystemClock()),
                sqlite3.connect(tmp_path / "jobs.db"),
            )
        elif request.param == "postgresql":
            url = cleanup.enter_context(shared.database("postgresql", postgresqlkit.prepare))
            store, caller = open_postgresql(url), psycopg.connect(url)
        else:
            url = cleanup.enter_context(mariadbkit.database())
            store, caller = open_mariadb(url), mariadbkit.connect(url)
            caller.autocommit(False)  # noqa: FBT003 - the driver's way
        yield cleanup.enter_context(closing(store)), cleanup.enter_context(closing(caller))


def check_once(store, *pushes) -> None:
    bodies = sorted({job.body for jobs in pushes for job in jobs})
    assert sorted(job.body for job in store.jobs(JobState.READY, "q", 100)) == bodies
    assert store.counts(["q"])[0].ready == len(bodies)


@pytest.mark.ci
@pytest.mark.parametrize("inside", [(True, True), (True, False), (False, True)], ids=["both", "first", "second"])
@pytest.mark.parametrize("forms", ["pack pack", "pack some", "some pack", "all pack"])
def test_no_job_is_there_twice(both, forms, inside):
    store, caller = both
    pushes, new = [FORMS[form] for form in forms.split()], 0
    for jobs, within in zip(pushes, inside, strict=True):
        if not within:
            caller.commit()
        receipt = store.push(jobs, connection=caller if within else None)
        assert receipt.ids == tuple(job.id for job in jobs)
        new += receipt.new
    caller.commit()
    assert new == 4
    check_once(store, *pushes)


@pytest.mark.parametrize("form", FORMS)
def test_rolled_back_or_purged_jobs_can_be_pushed_again(both, form):
    store, caller = both
    store.push(FORMS[form], connection=caller)
    caller.rollback()
    assert store.push(FORMS["pack"]).new == store.purge("q") == 4
    assert store.push(FORMS[form], connection=caller).new == len(FORMS[form])
    caller.commit()
    check_once(store, FORMS[form])


@pytest.mark.parametrize("both", ["mariadb"], indirect=True)
def test_a_batch_that_the_callers_snapshot_can_not_see_is_not_doubled(both, monkeypatch):
    store, caller = both
    with caller.cursor() as cursor:
        cursor.execute("SELECT * FROM callboard_packs")  # its snapshot, at REPEATABLE READ
    prepare = store._prepare_outside

    def overtaken(*args):
        seen = prepare(*args)
        store.push(FORMS["pack"])
        return seen

    monkeypatch.setattr(store, "_prepare_outside", overtaken)
    monkeypatch.setattr(store, "_reserve", lambda *_: False)  # a push of 1.5.0 does not wait for reservations
    with pytest.raises(StoreUnavailable, match="push again"):
        store.push(NewJobs([replace(PACK.job, id="other"), PACK]), connection=caller)
    monkeypatch.undo()
    assert store.push(FORMS["pack"], connection=caller).new == 0
    caller.commit()
    check_once(store, FORMS["pack"])
