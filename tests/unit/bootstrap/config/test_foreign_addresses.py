"""Addresses as SQLAlchemy and hosting providers write them. Nothing connects."""

import ssl

import pytest
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import URL

from callboard.backends.store.redis import address as redis
from callboard.backends.store.sql.mariadb import address as mysql
from callboard.backends.store.sql.postgresql.address import PostgresqlAddress
from callboard.config.addresses import canonical_url, mask_url
from callboard.core.errors import UsageError


def libpq(url):
    return conninfo_to_dict(PostgresqlAddress(canonical_url(url), 5).conninfo)


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("postgresql+asyncpg://h/d", "postgresql://h/d"),
        ("MySQL+PyMySQL://h/d", "mysql://h/d"),
        ("valkeys://h", "rediss://h"),
        ("sqlite+aiosqlite:////a.db?timeout=30&table=t", "sqlite:////a.db?table=t"),
        ("sqlite:///file:/a%20b.db?uri=true&cache=shared", "sqlite:////a b.db"),
        ("sqlite:///file:///a.db?uri=true", "sqlite:////a.db"),
    ],
)
def test_foreign_scheme_names_the_same_store(given, meant):
    assert canonical_url(given) == meant


@pytest.mark.parametrize(
    ("query", "mode"),
    [
        ("ssl-mode=REQUIRED", "required"),
        ("sslmode=require", "required"),
        ("ssl=true", "required"),
        ("useSSL=false", "disabled"),
        ("charset=utf8mb4&reconnect=true", "preferred"),
        ("ssl_cert=c", "required"),
        ("sslaccept=strict", "verify_identity"),
        ('ssl={"rejectUnauthorized":true}', "verify_identity"),
        ("sslMode=VERIFY_IDENTITY", "verify_identity"),
        ("ssl_verify_cert=true", "verify_identity"),
        ("ssl_ca=f&ssl_verify_cert=true", "verify_ca"),
        ("ssl_ca=f&ssl_check_hostname=false", "verify_ca"),
        ("ssl_ca=f&ssl_verify_cert=true&ssl_verify_identity=true", "verify_identity"),
        ("ssl=true&ssl_capath=d", "verify_identity"),
        ("ssl_disabled=False", "preferred"),
    ],
)
def test_mysql_tls_options_give_a_mode(query, mode):
    assert mysql.parse_address(f"mysql://h/d?{query}").ssl_mode == mode


def test_mysql_context_is_not_strict_about_extensions(monkeypatch):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(ssl, "create_default_context", lambda **_: context)
    mysql.parse_address("mysql://h/d?ssl_ca=f").arguments()
    assert not context.verify_flags & ssl.VERIFY_X509_STRICT
    assert context.verify_mode == ssl.CERT_REQUIRED


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("ssl=verify-full&prepared_statement_cache_size=0", {"sslmode": "verify-full"}),
        ("sslmode=verify-full&ssl=true", {"sslmode": "verify-full"}),
        ("sslmode=require&supa=base-pooler.x&pgbouncer=true", {"sslmode": "require"}),
        ("channel_binding=require&options=endpoint%3Dep-1", {"channel_binding": "require", "options": "endpoint=ep-1"}),
        ("host=/cloudsql/project:region:name", {"host": "/cloudsql/project:region:name"}),
        ("host=::1", {"host": "::1"}),
        ("options=-c%20timezone%3DUTC+1", {"options": "-c timezone=UTC+1"}),
    ],
)
def test_postgresql_options_reach_libpq(query, expected):
    assert libpq(f"postgres://u@/d?{query}").items() >= expected.items()


def test_url_rendered_by_sqlalchemy_keeps_its_parts():
    url = URL.create(
        "postgresql+psycopg",
        "u",
        "a b+c@/",
        database="d",
        query={"host": ["a:1", "b:2"], "options": "-c search_path=x"},
    )
    assert (
        libpq(url.render_as_string(hide_password=False)).items()
        >= {"password": "a b+c@/", "host": "a,b", "port": "1,2", "options": "-c search_path=x"}.items()
    )
    url = URL.create("sqlite", database="file:/a.db", query={"uri": "true"})
    assert canonical_url(str(url)) == "sqlite:////a.db"


@pytest.mark.parametrize(
    ("parse", "url"),
    [
        (canonical_url, "sqlite+pysqlcipher://:canary@/a.db"),
        (canonical_url, "sqlite:///file:a?uri=true&mode=ro"),
        (canonical_url, "mysql+ssl://u:canary@h/d"),
        (libpq, "postgres://h/d?sslaccept=strict"),
        (libpq, "postgres://h/d?sslmode=require&ssl=false"),
        (mysql.parse_address, "mysql://h/d?ssl-crl=f"),
        (mysql.parse_address, "mysql://h/d?ssl_mode=required&ssl-mode=disabled"),
        (mysql.parse_address, "mysql://h/d?ssl_mode=required&ssl_verify_cert=1"),
        (mysql.parse_address, 'mysql://h/d?ssl={"key":"canary"}'),
        (redis.parse_address, "redis://h?ssl=true"),
        (redis.parse_address, "redis://h?ssl_cert_reqs=required"),
        (redis.parse_address, "rediss://h?ssl_validate_ocsp=1"),
    ],
)
def test_security_option_that_cannot_be_honoured_is_refused(parse, url):
    with pytest.raises(UsageError) as caught:
        parse(url)
    assert "canary" not in str(caught.value)


@pytest.mark.parametrize(
    ("parse", "url"),
    [
        (mysql.parse_address, "mysql://h/d?ssl_cert=c&ssl_key_password=canary"),
        (redis.parse_address, "rediss://h?password=canary&ssl_password=canary&socket_timeout=5"),
    ],
)
def test_secret_in_an_option_is_not_shown(parse, url):
    assert "canary" not in f"{parse(url)!r} {mask_url(url)}"


@pytest.mark.parametrize("hosts", ["db1", "db1:5433", "db1,db2", "db1:5432,db2:5433", "db1,db2:5433"])
def test_messages_show_postgresql_hosts_as_written(hosts):
    assert PostgresqlAddress(f"postgresql://app:secret@{hosts}/jobs", 5).name == f"postgresql://app@{hosts}/jobs"
