"""An attempt that does not complete leaves no open transaction to the next job, and touches none of a running one."""

import sqlite3
from contextlib import closing
from pathlib import Path

import psycopg
import pytest
from executor_kit import Hosts, running
from kit import eventually
from servers import shared
from servers.mariadbserver import connect

from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind

APP = str(Path(__file__).with_name("transactions_app.py"))
SLOW = pytest.mark.slow
KINDS = ["process", "thread", "asyncio"]
OF_A_THREAD = ["scoped session", "psycopg of a thread"]
OF_THE_PROCESS = ["session", "connection on first use", "psycopg", "PyMySQL", "sqlite3"]


def prepare_nothing(_url):
    """An empty database."""


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    file = str(tmp_path_factory.mktemp("shop") / "shop.db")
    with (
        shared.database("postgresql", prepare_nothing) as postgresql,
        shared.database("mariadb", prepare_nothing) as mariadb,
        psycopg.connect(postgresql) as first,
        closing(connect(mariadb)) as second,
        closing(sqlite3.connect(file)) as third,
    ):
        for one in (first, second, third):
            one.cursor().execute("create table ledger (line text)")
            one.commit()
        variables = {"SHOP_POSTGRESQL": postgresql, "SHOP_MARIADB": mariadb, "SHOP_SQLITE": file}
        variables["PYTHONPATH"] = str(Path(APP).parents[2])
        hosts = Hosts(app=(APP,), variables=variables)
        yield hosts, (first, second, third), variables
        hosts.close()


@pytest.fixture
def hosts(shop):
    return shop[0]


@pytest.fixture
def take_lines(shop):
    def take():
        lines = []
        for one in shop[1]:
            (cursor := one.cursor()).execute("delete from ledger returning line")
            lines += [line for (line,) in cursor.fetchall()]
            one.commit()
        return sorted(lines)

    return take


def run_to_its_end(rig, name, **arguments):
    """Give the job again if a process returns it unstarted, as a node does."""
    while (end := rig.run(name, **arguments)).kind == EndKind.NOT_STARTED:
        pass
    assert end.kind == EndKind.COMPLETED, end.error
    return end.result and decode_result(end.result)


@pytest.mark.parametrize(
    "way", [OF_A_THREAD[0], *(pytest.param(one, marks=SLOW) for one in (OF_A_THREAD[1], *OF_THE_PROCESS))]
)
@pytest.mark.parametrize("kind", KINDS)
def test_the_next_job_does_not_commit_half_a_transfer(hosts, take_lines, kind, way):
    with hosts.running(kind, 1) as rig:
        before = run_to_its_end(rig, "note", way=way)
        failed, queued = rig.submit(rig.job("transfer", way=way), rig.job("note", way=way))
        assert rig.end(failed).kind == EndKind.RAISED
        notes = 2 + (rig.end(queued).kind == EndKind.COMPLETED)
        after = run_to_its_end(rig, "note", way=way)
    assert take_lines() == ["note"] * notes
    assert (after == before) == (kind == "process" or way in OF_A_THREAD), "a process is replaced only in doubt"


@SLOW
@pytest.mark.parametrize("name", ["drops_its_session", "drops_its_session_async"])
@pytest.mark.parametrize("kind", ["thread", "asyncio"])
def test_a_session_that_only_the_failed_job_had_costs_no_process(hosts, take_lines, kind, name):
    with hosts.running(kind, 1) as rig:
        before = run_to_its_end(rig, "note", way="scoped session")
        assert rig.run(name).kind == EndKind.RAISED
        after = run_to_its_end(rig, "note", way="scoped session")
    assert (take_lines(), after) == (["note", "note"], before)


@SLOW
@pytest.mark.templates
def test_nor_in_a_spawned_process(shop, take_lines):
    with running("process", 1, app=(APP,), variables=shop[2], start_method="spawn") as rig:
        assert rig.run("transfer", way="session").kind == EndKind.RAISED
        run_to_its_end(rig, "note", way="session")
    assert take_lines() == ["note"]


@SLOW
@pytest.mark.parametrize("how", ["timeout", "snooze"])
@pytest.mark.parametrize("kind", KINDS)
def test_nor_after_a_timeout_or_a_snooze(hosts, take_lines, kind, how):
    with hosts.running(kind, 1) as rig:
        assert rig.run("transfer", way="scoped session", how=how, timeout_s=2).kind != EndKind.COMPLETED
        run_to_its_end(rig, "note", way="scoped session")
    assert take_lines() == ["note"]


@SLOW
@pytest.mark.parametrize("way", ["async session", "scoped session"])
@pytest.mark.parametrize("kind", KINDS)
def test_nor_after_an_async_job(hosts, take_lines, kind, way):
    with hosts.running(kind, 1) as rig:
        assert rig.run("transfer_async", way=way).error.kind == "ConnectionError"
        run_to_its_end(rig, "note_async", way=way)
    assert take_lines() == ["note"]


@SLOW
@pytest.mark.parametrize("way", [*OF_A_THREAD, "own session", "own connection", "session", "psycopg"])
@pytest.mark.parametrize("kind", ["thread", "asyncio"])
def test_the_transaction_of_a_running_job_is_left_alone(hosts, take_lines, tmp_path, kind, way):
    with hosts.running(kind, 2) as rig:
        slow = rig.start("slow_transfer", way=way, folder=str(tmp_path))
        eventually((tmp_path / "begun").exists, 30, "its transaction")
        assert rig.run("transfer", way="scoped session").kind == EndKind.RAISED
        (tmp_path / "go").touch()
        assert rig.end(slow).kind == EndKind.COMPLETED
        run_to_its_end(rig, "note", way="scoped session")
        assert bool(rig.recorder.of("job.left_behind")) == (way in OF_THE_PROCESS)
    assert take_lines() == ["note", "slow"]
