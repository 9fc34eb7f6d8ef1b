"""The roles that Supabase serves to browsers get no rights on the store, and everybody else keeps theirs."""

from __future__ import annotations

from contextlib import closing
from urllib.parse import urlsplit, urlunsplit

import pytest
import servers
from old_version import SECOND
from postgresqlkit import edit
from stored_data import load

from callboard.backends.clock import SystemClock
from callboard.config.stores import open_cluster, open_store
from callboard.control.migration import administrators_sql, migrate_all
from callboard.core.errors import StoreError
from callboard.core.records import NewJob

pytestmark = pytest.mark.slow

ROLES = ("anon", "authenticated", "reports")
EVERYBODY = ", ".join(ROLES)
GRANT_ALL = "; ".join(f"GRANT ALL ON ALL {kind} IN SCHEMA public TO {EVERYBODY}" for kind in ("TABLES", "SEQUENCES"))
USABLE = """
SELECT c.relname::text FROM pg_class c
WHERE c.relnamespace::regnamespace::text IN ('public', 'jobs') AND CASE
    WHEN c.relkind = 'S' THEN has_sequence_privilege('{role}', c.oid, 'USAGE, SELECT, UPDATE')
    WHEN c.relkind IN ('r', 'p', 'v', 'm') THEN has_table_privilege('{role}', c.oid, 'DELETE, TRUNCATE, TRIGGER')
        OR has_any_column_privilege('{role}', c.oid, 'SELECT, INSERT, UPDATE, REFERENCES') END
UNION SELECT proname::text FROM pg_proc
WHERE pronamespace::regnamespace::text IN ('public', 'jobs') AND has_function_privilege('{role}', oid, 'EXECUTE')
"""
APPS = {"callboard_reports", "callboard_reports_id_seq"}
"""An application's own objects, whose names begin like ours."""


@pytest.fixture(scope="module")
def server():
    with servers.postgresql() as found:  # of its own: roles belong to a whole server
        edit(found.url, *(f"CREATE USER {role} PASSWORD 'secret'" for role in ("shop", *ROLES)))
        yield found


@pytest.fixture
def url(server):
    """A database of the user shop, with Supabase's default privileges."""
    edit(server.url, "CREATE DATABASE shop OWNER shop")
    found = as_user(urlunsplit(urlsplit(server.url)._replace(path="/shop")), "shop")
    edit(
        found,
        *(
            f"ALTER DEFAULT PRIVILEGES GRANT ALL ON {kind} TO {EVERYBODY}"
            for kind in ("TABLES", "SEQUENCES", "SCHEMAS")
        ),
        "CREATE TABLE callboard_reports (id serial)",
    )
    yield found
    edit(server.url, "DROP DATABASE shop WITH (FORCE)")


def as_user(url, role):
    at = urlsplit(url)
    return urlunsplit(at._replace(netloc=f"{role}:secret@{at.hostname}:{at.port}"))


def usable(url, role):
    return {name for (name,) in edit(url, USABLE.format(role=role))}


def assert_closed(url):
    assert usable(url, "anon") == usable(url, "authenticated") == APPS
    assert usable(url, "reports") == usable(url, "shop") > APPS


def migrate(url):
    migrate_all(url, None, lambda _: None)


def push(url):
    with closing(open_store(url, SystemClock())) as store:
        assert store.push([NewJob("mail-1", "mail", "default", b"\x80")]).new == 1


CREATORS = {
    "push": push,
    "cluster": lambda url: open_cluster(url, SystemClock()).close(),
    "migrate": migrate,
    "script": lambda url: edit(url.partition("?")[0], administrators_sql(url)),
}


@pytest.mark.parametrize("options", ["", "?schema=jobs&table=other"])
@pytest.mark.parametrize("creator", CREATORS)
def test_new_tables_are_closed(url, creator, options):
    CREATORS[creator](url + options)
    assert_closed(url)


@pytest.mark.parametrize(
    "grant", [GRANT_ALL, "GRANT SELECT (bodies) ON callboard_packs TO anon"], ids=["all", "column"]
)
def test_migrate_closes_a_current_store(url, grant):
    push(url)
    edit(url, grant)
    migrate(url)
    assert_closed(url)
    assert administrators_sql(url) == ""


@pytest.mark.parametrize("by_script", [False, True])
def test_migrate_closes_a_store_of_an_older_format(url, by_script):
    load("postgresql", url, SECOND)
    if by_script:
        edit(url, administrators_sql(url))
        assert "callboard_packs" in usable(url, "reports") - usable(url, "anon")
    migrate(url)
    assert_closed(url)


@pytest.mark.parametrize("lacks", ["", "REVOKE ALL ON callboard_keys FROM reports"], ids=["warned", "denied"])
def test_a_user_who_does_not_own_the_tables_is_told_what_the_owner_must_run(url, lacks):
    push(url)
    edit(url, f"{GRANT_ALL}; {lacks}")
    user = as_user(url, "reports")
    with pytest.raises(StoreError, match=r"anon or authenticated.*`callboard migrate --sql`"):
        migrate(user)
    edit(url, administrators_sql(user))
    assert usable(url, "anon") == usable(url, "authenticated") == APPS
    migrate(user)


def test_an_app_that_connects_as_one_of_the_roles_keeps_its_grants(url):
    migrate(url)
    edit(url, GRANT_ALL)
    app = as_user(url, "authenticated")
    edit(url, administrators_sql(app))
    migrate(app)
    push(app)
    assert usable(url, "anon") == APPS


def test_one_of_the_roles_keeps_the_tables_that_it_owns(url):
    edit(url, "GRANT CREATE ON SCHEMA public TO authenticated")
    app = as_user(url, "authenticated")
    edit(app, "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, shop")
    edit(app, "ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO anon, shop")
    migrate(app)
    migrate(url)
    push(app)
    assert usable(url, "anon") == APPS
