"""What `callboard doctor` says of a provider's limits, grants and certificates."""

from __future__ import annotations

from contextlib import ExitStack

import psycopg
import pytest
import servers
from clikit import Place
from hostedkit import KINDS, hosted
from postgresqlkit import edit
from servers.process import HOST

import callboard

pytestmark = pytest.mark.slow


@pytest.fixture
def doctor(tmp_path):
    def finding(url, subject):
        checks = Place(tmp_path).run("doctor", "--json", CALLBOARD_STORE=url).json
        return next(f"{one['result']}: {one['text']}" for one in checks if one["subject"] == subject)

    return finding


@pytest.mark.parametrize("kind", KINDS)
def test_the_budget_of_connections_and_other_roles(kind, doctor):
    with hosted(kind, 20) as server:
        callboard.connect(server.url).close()
        assert doctor(server.url, "budget").startswith(
            "ok: 1 node(s), their replacements in a deploy and 3 programs take up to 8 connections of 2"
        )
        assert "may be refused: raise" in doctor(f"{server.url}?connection_limit=4", "budget")
        if kind != "postgresql":
            assert doctor(server.url, "rights").startswith("note: other roles' rights are not checked")
            server.set_user("shop +acl") if kind == "redis" else server.run("GRANT SELECT ON mysql.* TO shop")
        server.add_user("anon", has_rights=True)
        server.add_user("stranger", has_rights=False)
        found = doctor(server.url, "rights")
        assert found.startswith("warn: other roles have rights on the store: anon")
        assert "stranger" not in found
        assert "shop" not in found


def test_default_grants_row_level_security_and_libpqs_form(doctor):
    with hosted("postgresql") as server:
        server.run(f"CREATE USER reports PASSWORD '{server.password}'")
        edit(server.url, "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO reports")
        for url, result in ((server.url, "warn"), (f"{server.url}?schema=jobs", "ok")):
            callboard.connect(url).close()
            assert doctor(url, "rights").startswith(result)
        tables = edit(server.url, "SELECT tablename FROM pg_tables WHERE schemaname = 'public'")
        edit(server.url, *(f"ALTER TABLE {name} ENABLE ROW LEVEL SECURITY" for (name,) in tables))
        keywords = f"host={HOST} port={server.server.port} dbname=shop password={server.password}"
        assert doctor(f"{keywords} user=shop", "rights").startswith("ok")
        assert "row-level security hides its rows" in doctor(f"{keywords} user=reports", "store")


def test_redis_names_the_missing_right(doctor):
    with hosted("redis") as server:
        server.set_user("shop -@dangerous")
        assert "may not run INFO" in doctor(server.url, "store")
        server.set_user("shop +info -time")
        assert "this user may not do that" in doctor(server.url, "store")
        server.set_user("shop +time")
        assert doctor(server.url, "store").startswith("ok")


def test_redis_names_the_option_for_a_self_signed_certificate(doctor):
    with servers.redis(tls=True) as server:
        url = server.url.partition("?")[0]
        assert "?ssl_cert_reqs=none" in doctor(url, "store")
        assert doctor(f"{url}?ssl_cert_reqs=none", "store").startswith("ok")


def test_a_budget_that_fits_is_no_ok_while_nearly_all_connections_are_in_use(doctor):
    with hosted("postgresql", 20) as server, ExitStack() as others:
        callboard.connect(server.url).close()
        for _ in range(17):
            others.enter_context(psycopg.connect(server.url))
        assert doctor(server.url, "budget").startswith("warn: 1 node(s), their replacements")
