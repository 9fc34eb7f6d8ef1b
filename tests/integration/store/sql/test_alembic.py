"""callboard.alembic, with the code of its guide in a project that `alembic init` has made."""

from __future__ import annotations

import asyncio
import re
import subprocess
import sys
import textwrap
from contextlib import closing
from urllib.parse import urlsplit, urlunsplit

import pytest
import sqlalchemy
from manualkit import text_of
from old_version import SECOND
from servers import shared
from sqlalchemy.ext.asyncio import create_async_engine
from stored_data import load

import callboard
from callboard.alembic import include_name, migrate
from callboard.config.stores import tables_of
from callboard.core.errors import InvalidArgument, SchemaTooOld, StoreError, UnknownOption

REVISION, CONFIGURE, WITH_GRANTS = re.findall(r"```python\n(.*?)```", text_of("integrations/alembic.md"), re.DOTALL)
DRIVERS = {
    "sqlite": {"generic": "sqlite", "async": "sqlite+aiosqlite"},
    "postgresql": {"generic": "postgresql+psycopg", "async": "postgresql+asyncpg"},
    "mariadb": {"generic": "mysql+pymysql", "async": "mysql+aiomysql"},
    "mysql": {"generic": "mysql+pymysql", "async": "mysql+aiomysql"},
}
"""By the store and by Alembic's template."""
MODELS = """
import callboard.alembic, sqlalchemy
target_metadata = sqlalchemy.MetaData()
sqlalchemy.Table("callboard_reports", target_metadata, sqlalchemy.Column("id", sqlalchemy.Integer, primary_key=True))
"""
OWN_TABLE = '    op.execute("CREATE TABLE unmodelled (id integer PRIMARY KEY)")\n'


@callboard.job(name="alembic_add")
def add(a: int, b: int) -> int:
    return a + b


def leave_empty(url):
    """Prepare a database without tables."""


@pytest.fixture
def url(kind, tmp_path):
    if kind == "sqlite":
        yield f"sqlite:///{tmp_path}/shop.db"
        return
    with shared.database(kind, leave_empty) as found:
        yield found


def for_sqlalchemy(url, template="generic"):
    kind, _, rest = url.partition("?")[0].partition(":")
    return f"{DRIVERS[kind][template]}:{rest}"


def engine_of(url, **options):
    return sqlalchemy.create_engine(for_sqlalchemy(url), poolclass=sqlalchemy.NullPool, **options)


def run_sql(url, *statements):
    with engine_of(url).begin() as connection:
        for statement in statements:
            connection.execute(sqlalchemy.text(statement))


def tables(url, schema=None):
    return set(sqlalchemy.inspect(engine_of(url)).get_table_names(schema))


class Project:
    """A folder with Alembic's own `env.py`, changed as the guide says, and one revision."""

    def __init__(self, folder, url, template, revision):
        self.folder = folder
        self.alembic("init", "--template", template, "migrations").check_returncode()
        (folder / "alembic.ini").write_text(
            re.sub(
                r"(?m)^sqlalchemy.url = .*",
                f"sqlalchemy.url = {for_sqlalchemy(url, template).replace('%', '%%')}",
                (folder / "alembic.ini").read_text(),
            )
        )
        env = folder / "migrations/env.py"
        text, found = re.subn(
            r"( +)context.configure\(\s*connection=connection, target_metadata=target_metadata\s*\)\n",
            lambda call: textwrap.indent(CONFIGURE, call[1]),
            env.read_text().replace("target_metadata = None", MODELS),
        )
        assert found == 1
        env.write_text(text)
        (folder / "migrations/versions/first.py").write_text(f"revision, down_revision = 'a', None\n{revision}")

    def alembic(self, *arguments):
        command = [sys.executable, "-m", "alembic", *arguments]
        return subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=120, check=False)

    def upgrade(self):
        done = self.alembic("upgrade", "head")
        assert done.returncode == 0, done.stderr

    def drafted_tables(self):
        done = self.alembic("revision", "--autogenerate", "--rev-id", "b", "-m", "draft")
        assert done.returncode == 0, done.stderr
        upgrade = (self.folder / "migrations/versions/b_draft.py").read_text().partition("def downgrade")[0]
        return set(re.findall(r"op\.(\w+)\((?:op\.f\()?'(\w+)'", upgrade))


def assert_runs_jobs(url):
    with closing(callboard.connect(url)) as queue:
        config = callboard.WorkerConfig(executor="thread", app=(__name__,))  # not every other test's jobs
        with callboard.Worker(queue, config):
            assert queue.result(queue.push(add.bind(2, 3)), timeout=60) == 5


@pytest.mark.slow
@pytest.mark.parametrize("template", ["generic", "async"])
@pytest.mark.parametrize("kind", DRIVERS)
def test_a_revision_creates_the_store_and_autogenerate_drafts_only_the_applications_tables(url, template, tmp_path):
    project = Project(tmp_path, url, template, REVISION + OWN_TABLE)
    project.upgrade()
    assert tables_of(url) == "current"
    assert project.drafted_tables() == {("create_table", "callboard_reports"), ("drop_table", "unmodelled")}
    assert_runs_jobs(url)


@pytest.mark.slow
@pytest.mark.parametrize("template", ["generic", "async"])
@pytest.mark.parametrize("kind", ["postgresql", "mysql"])
def test_a_role_without_ddl_rights_runs_jobs_after_the_revision(kind, url, template, tmp_path):
    at = urlsplit(url)
    role = f"shop_{at.path[-12:]}"
    narrow = urlunsplit(at._replace(netloc=f"{role}:secret@{at.hostname}:{at.port}"))
    if kind == "postgresql":
        narrow += "?schema=jobs"
        revision = REVISION.partition("def ")[0] + WITH_GRANTS.replace("TO shop", f"TO {role}")
        make = [f"CREATE USER {role} PASSWORD 'secret'"]
        drop = ["DROP SCHEMA IF EXISTS jobs CASCADE", f"DROP USER {role}"]
    else:
        revision = REVISION
        make = [f"CREATE USER {role} IDENTIFIED BY 'secret'", f"GRANT SELECT, INSERT, UPDATE, DELETE ON * TO {role}"]
        drop = [f"DROP USER {role}"]
    run_sql(url, *make)
    try:
        with pytest.raises(StoreError, match="may not make them"):
            callboard.connect(narrow)
        Project(tmp_path, url, template, revision + OWN_TABLE).upgrade()
        assert "unmodelled" in tables(url)  # the rest of the revision has its search path back
        assert_runs_jobs(narrow)
    finally:
        run_sql(url, *drop)


@pytest.mark.parametrize("kind", DRIVERS)
def test_a_second_call_keeps_the_jobs(url):
    with engine_of(url).begin() as connection:
        migrate(connection, table="other")
    with closing(callboard.connect(f"{url}?table=other")) as queue:
        job_id = queue.push(add.bind(2, 3))
        with engine_of(url).begin() as connection:
            migrate(connection, table="other")
        assert queue.job(job_id).state == "ready"
    assert not any(include_name(name, "table", {}, table="other") for name in tables(url))
    assert all(include_name(name, "table", {}) for name in tables(url))


@pytest.mark.parametrize("kind", ["sqlite", "postgresql"])
def test_a_migration_that_was_rolled_back_can_be_run_again(kind, url):
    with engine_of(url).connect() as connection:
        migrate(connection)
        connection.rollback()
    assert tables_of(url) == ("none" if kind == "postgresql" else "current")
    with engine_of(url, isolation_level="AUTOCOMMIT").connect() as connection:
        migrate(connection)
    assert tables_of(url) == "current"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["sqlite"])
def test_an_older_format_is_refused_with_the_remedy_and_stays_unchanged(url):
    load("sqlite", url, SECOND)
    before = tables(url)
    with engine_of(url).begin() as connection, pytest.raises(SchemaTooOld, match="run `callboard migrate`"):
        migrate(connection)
    assert tables(url) == before


@pytest.mark.parametrize("kind", ["sqlite"])
def test_an_async_connection_is_told_to_use_run_sync(url):
    async def main():
        engine = create_async_engine(for_sqlalchemy(url, "async"), poolclass=sqlalchemy.NullPool)
        async with engine.begin() as connection:
            with pytest.raises(InvalidArgument, match="run_sync"):
                migrate(connection)
            await connection.run_sync(migrate)

    asyncio.run(main())
    assert tables_of(url) == "current"


@pytest.mark.parametrize("names", [{"schema": "jobs"}, {"schema": "a; DROP"}, {"table": "a; DROP"}])
def test_names_that_cannot_work_are_refused(names):
    with engine_of("sqlite://").begin() as connection, pytest.raises((InvalidArgument, UnknownOption), match="="):
        migrate(connection, **names)
