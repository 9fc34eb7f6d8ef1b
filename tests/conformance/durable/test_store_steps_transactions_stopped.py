"""A transactional step that is stopped within a statement: the server ends that, and nothing commits."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack

import pytest
from clikit import Place
from kit import eventually
from servers import shared
from sqlalchemy import create_engine, text
from transactionkit import COUNT, LIBRARIES, url_of

import callboard

LIMIT_S, WAIT_S = 1.0, 30.0
ENDS = {
    "step timeout": ("completed", "Timeout"),
    "wait_for": ("completed", "Timeout"),
    "job timeout": ("failed", "its timeout"),
    "cancel": ("cancelled", ""),
}


def create_tables(url):
    callboard.connect(url).close()


@pytest.fixture
def url(store, tmp_path):
    with ExitStack() as cleanup:
        yield (
            f"sqlite:///{tmp_path}/jobs.db"
            if store == "sqlite"
            else cleanup.enter_context(shared.database(store, create_tables))
        )


@pytest.fixture
def client(url):
    with callboard.Client(url) as made:
        made.status()
        yield made


@pytest.fixture
def engine(store, url, client):
    """Of another program, which holds the lock of seat 0 on a server."""
    del client
    made = create_engine(url_of(url))
    with made.connect() as holder:
        holder.execute(text("CREATE TABLE seats (n INT PRIMARY KEY)"))
        holder.execute(text("INSERT INTO seats VALUES (0)"))
        holder.commit()
        if store != "sqlite":
            holder.execute(text("SELECT n FROM seats WHERE n = 0 FOR UPDATE"))
        yield made
    made.dispose()


def is_running(engine, job_id):
    if engine.name == "sqlite":  # the job's end could not have been written
        return False
    with engine.connect() as db:
        return f"/* {job_id} */" in str(
            db.scalars(
                text(
                    "SELECT query FROM pg_stat_activity WHERE state = 'active'"
                    if engine.name == "postgresql"
                    else "SELECT info FROM information_schema.processlist"
                )
            ).all()
        )


def check(client, engine, cases):
    ids = [
        client.push_named(
            job, {"library": library, "stop": stop, "number": number}, timeout=LIMIT_S if stop == "job timeout" else 600
        )
        for number, (job, library, stop) in enumerate(cases, 1)
    ]
    for job_id, case in zip(ids, cases, strict=True):
        check_end(client.queue, engine, job_id, case)
    with engine.connect() as db:
        assert db.scalar(text(COUNT)) == 1


def check_end(queue, engine, job_id, case):
    if case[2] == "cancel":
        eventually(lambda: is_running(engine, job_id), WAIT_S, f"{case} is in its statement")
        queue.cancel(job_id)
    eventually(lambda: queue.job(job_id).state in {"completed", "failed", "cancelled"}, WAIT_S, f"{case} has ended")
    job, (state, cause) = queue.job(job_id), ENDS[case[2]]
    assert (job.state, cause in (job.result or job.error)) == (state, True), (case, job.result, job.error)
    eventually(lambda: not is_running(engine, job_id), WAIT_S, f"the statement of {case} has ended")


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
@pytest.mark.parametrize("family", ["sync", "async", "django"])
@pytest.mark.parametrize("store", ["sqlite", "postgresql", "mariadb", "mysql"])
def test_stop_cancels_the_statement_and_rolls_back(store, family, executor, request, tmp_path):
    url, client, engine = map(request.getfixturevalue, ("url", "client", "engine"))
    libraries = (
        [family]
        if family == "django"
        else [
            name
            for name, stores in LIBRARIES.items()
            if store in stores and name.startswith("async") == (family == "async") and name not in {"scoped", "binds"}
        ]
    )
    # On SQLite a cancel can't be written while the step has the file's lock.
    cases = [
        (job, library, stop)
        for library in libraries
        for stop in ENDS
        for job in ("stopped_sync", "stopped_async")
        if (job == "stopped_async" or (family != "async" and stop != "wait_for"))
        and (store, stop) != ("sqlite", "cancel")
    ]
    together = 1 if store == "sqlite" or family == "django" else 4  # one writer; one thread for async jobs' queries
    with Place(tmp_path).node(
        "--executor",
        executor,
        "--queue",
        f"default:{together}",
        "--session-ttl",
        "30",
        "--lease-ttl",
        "30",
        app="stopped_transactions_app",
        SEATS_URL=url,
        program=("-m", "callboard"),
        CALLBOARD_STORE=url,
        SEATS_STORE=store,
        SEATS_LIMIT_S=str(LIMIT_S),
        SEATS_LIBRARIES=",".join(libraries),
        PYTHONPATH=os.pathsep.join(sys.path),
    ) as node:
        for first in range(0, len(cases), together):
            check(client, engine, cases[first : first + together])
        if store == "sqlite":  # there, a kill would end the statement too
            assert "child.killed" not in [one.get("event") for one in node.events]
