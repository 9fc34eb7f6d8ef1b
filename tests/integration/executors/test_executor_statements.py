"""A job that exceeds its time limit within a statement: that ends on its server too, and frees its locks."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
import statements_app
from executor_kit import CLOCK, lasting_hosts, running
from kit import eventually
from servers import shared
from statements_app import runs

from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind

pytestmark = pytest.mark.ci

KINDS = ("process", "thread", "asyncio")
TIMEOUT_S = 1.0
hosts = lasting_hosts(app=(str(Path(__file__).with_name("statements_app.py")),))


def one_row(url):
    """A table to hold a lock in."""
    with closing(statements_app.connected(url)) as connection:
        connection.cursor().execute("CREATE TABLE held (number INT PRIMARY KEY)")
        connection.cursor().execute("INSERT INTO held VALUES (1)")
        connection.commit()


@pytest.fixture(params=["postgresql", "mariadb", "mysql"])
def url(request):
    with shared.database(request.param, one_row) as made:
        yield made


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("job", ["with_driver", "with_session", "in_a_thread", "in_a_thread_of_the_loop"])
def test_a_statement_ends_with_its_job(hosts, kind, job, url):
    with hosts.running(kind, 1) as rig:
        token = rig.start(job, url=url, mark=f"{job} in {kind}", timeout_s=TIMEOUT_S)
        end = rig.end(token)
        assert (end.kind, end.error.kind) == (EndKind.TIMED_OUT, "Timeout"), end.error
        assert not rig.recorder.of("child.killed"), "the job could clean up"
        eventually(lambda: not runs(url, f"{job} in {kind}"), 30, "the statement has ended")
        with closing(statements_app.connected(url)) as connection:
            connection.cursor().execute(statements_app.LOCK)  # which waits for whoever holds the row


def test_a_process_that_ends_cancels_the_statements_of_its_stopped_jobs(hosts, database):
    with hosts.running("asyncio", 1) as rig:
        token = rig.start("begins_when_stopped", url=database, mark="begun late", timeout_s=TIMEOUT_S)
        assert rig.end(token).kind == EndKind.TIMED_OUT
        rig.pool.stop(CLOCK.boot_s() + 30)
    eventually(lambda: not runs(database, "begun late"), 30, "the statement has ended")


@pytest.mark.parametrize("kind", KINDS)
def test_the_next_job_s_statements_are_its_own(hosts, kind, database):
    with hosts.running(kind, 1) as rig:
        late = rig.start("in_a_lasting_pool", url=database, seconds=300, timeout_s=TIMEOUT_S)
        assert rig.end(late).kind == EndKind.TIMED_OUT
        end = rig.run("in_a_lasting_pool", url=database, seconds=1.5)
        assert end.error is None, end.error.traceback
        assert decode_result(end.result) == "slept"


@pytest.mark.parametrize("kind", ["thread", "asyncio"])
def test_a_statement_of_sqlite_ends_with_its_job(hosts, kind, tmp_path):
    with hosts.running(kind, 1) as rig:
        token = rig.start("counts_for_ever", path=str(tmp_path / "held.db"), timeout_s=TIMEOUT_S)
        assert rig.end(token).kind == EndKind.TIMED_OUT
        assert not rig.recorder.of("child.killed")
    with closing(sqlite3.connect(tmp_path / "held.db", timeout=0)) as connection:
        connection.execute("DELETE FROM held")


@pytest.fixture
def database():
    with shared.database("postgresql", one_row) as made:
        yield made


def django_jobs(kind, database, **options):
    app = str(Path(__file__).with_name("statements_django.py"))
    return running(kind, 1, app=(app,), variables={"DATABASE_OF_JOBS": database}, **options)


def free(database):
    """The row is nobody's."""
    with closing(statements_app.connected(database)) as connection:
        connection.cursor().execute(statements_app.LOCK)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("job", ["in_a_block", "awaited"])
def test_a_statement_of_django_ends_with_its_job_and_its_connection_goes_on(kind, job, database):
    with django_jobs(kind, database) as rig:
        token = rig.start(job, mark="of Django", timeout_s=TIMEOUT_S)
        assert rig.end(token).kind == EndKind.TIMED_OUT
        assert not rig.recorder.of("child.killed")
        free(database)
        end = rig.run("reads")
        assert end.error is None, end.error.traceback
        assert decode_result(end.result) == 1


@pytest.mark.slow
def test_a_statement_of_django_ends_though_its_process_is_killed(database):
    with django_jobs("process", database, kill_grace_s=0.0) as rig:
        token = rig.start("goes_on", mark="of the dead", timeout_s=TIMEOUT_S)
        assert rig.end(token).kind == EndKind.TIMED_OUT
        assert rig.recorder.of("child.killed")
        eventually(lambda: not runs(database, "of the dead"), 60, "the statement has ended")
        free(database)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_a_transaction_that_a_job_left_open_is_not_the_next_one_s(kind, database):
    with django_jobs(kind, database) as rig:
        for _ in range(2):
            assert rig.run("leaves_a_block_open").kind == EndKind.COMPLETED
            assert decode_result(rig.run("reads").result) == 1
        free(database)
