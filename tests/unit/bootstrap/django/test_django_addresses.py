"""Django's OPTIONS in the store's address. Nothing connects."""

import runpy
import ssl
from importlib.util import find_spec
from types import SimpleNamespace

import django
import pymysql
import pytest
from psycopg.conninfo import conninfo_to_dict

from callboard.backends.store.sql.mariadb.address import parse_address
from callboard.core.errors import UsageError


@pytest.fixture
def address(monkeypatch):
    def address_of(vendor, options, driver="pymysql", name="shop"):
        connections = {
            "default": SimpleNamespace(
                vendor=vendor,
                settings_dict={"NAME": name, "OPTIONS": options},
                Database=SimpleNamespace(__name__=driver),
                get_connection_params=lambda: {"database": name, **options},
                is_in_memory_db=lambda: False,
            )
        }
        # The real django.db would stay imported, and all later tests of this process would count as Django's.
        monkeypatch.setattr(django, "db", SimpleNamespace(connections=connections), raising=False)
        return runpy.run_path(find_spec("callboard.django.databases").origin)["address_of"]("default")

    return address_of


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"ssl_disabled": True, "ssl_ca": "f"},
        {"ssl": {"any": True}},
        {"ssl": {"ca": None}},
        {"ssl": {"ca": "f"}},
        {"ssl": {"capath": "d"}},
        {"ssl": {"ca": "f", "check_hostname": False}},
        {"ssl": {"ca": "f", "verify_mode": ssl.CERT_REQUIRED}},
        {"ssl": {"ca": "f"}, "ssl_verify_cert": False},
        {"ssl_ca": "f", "ssl_verify_cert": True},
        {"ssl_ca": "f", "ssl_verify_cert": False},
        pytest.param(
            {"ssl_ca": "f", "ssl_verify_identity": True},
            marks=pytest.mark.skipif(
                pymysql.VERSION[:3] == (1, 2, 0), reason="this PyMySQL itself raises for these options"
            ),
        ),
        {"port": 3307, "init_command": "SET sql_mode='ANSI'"},
    ],
    ids=str,
)
def test_mysql_store_checks_what_pymysql_checks(address, options, monkeypatch):
    def checks(arguments):
        driver = pymysql.connect(**arguments, defer_connect=True)
        return driver.port, driver.ssl and (driver._ssl_required, driver.ctx.verify_mode, driver.ctx.check_hostname)

    monkeypatch.setattr(ssl, "create_default_context", lambda **_: ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    assert checks(parse_address(address("mysql", options)).arguments()) == checks(options)


@pytest.mark.parametrize(
    ("driver", "secret", "mode", "socket"),
    [("pymysql", r"a\sb # c", "verify_identity", "/s"), ("MySQLdb", "a b", "verify_ca", "")],
)
def test_option_file_is_read_as_the_driver_reads_it(address, tmp_path, driver, secret, mode, socket):
    file = tmp_path / "my.cnf"
    file.write_text("[client]\nuser = 'a#b'\npassword = a\\sb # c\nhost=other\nsocket=/s\nssl-ca=f\n[mysqld]\nuser=x\n")
    found = parse_address(address("mysql", {"read_default_file": file, "host": "h"}, driver))
    assert (found.user, found.password, found.host, found.ssl_mode, found.socket) == ("a#b", secret, "h", mode, socket)


def test_included_option_file_counts(address, tmp_path):
    (tmp_path / "main").write_text(f"!includedir {tmp_path}\n")
    (tmp_path / "tls.cnf").write_text("[shop]\nloose-ssl-verify-server-cert\n")
    options = {"read_default_file": tmp_path / "main", "read_default_group": "shop"}
    assert parse_address(address("mysql", options, "MySQLdb")).ssl_mode == "verify_identity"


@pytest.mark.whole_matrix
@pytest.mark.parametrize(
    ("vendor", "name", "value"),
    [
        ("mysql", "ssl", ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)),
        ("mysql", "server_public_key", b"canary"),
        ("mysql", "auth_plugin", "authentication_kerberos_client"),
        ("mysql", "init_command", "set role shop"),
        ("postgresql", "sslfuture", "canary"),
        ("postgresql", "conninfo", "sslmode=require"),
        ("sqlite", "init_command", "PRAGMA key='canary'"),
        ("sqlite", "init_command", "PRAGMA query_only=ON"),
    ],
)
def test_unsupported_security_option_is_refused_by_name(address, vendor, name, value):
    with pytest.raises(UsageError, match=f"DATABASES.*{name}") as caught:
        address(vendor, {name: value})
    assert "canary" not in str(caught.value)


def test_postgresql_keeps_tls_and_role(address):
    found = conninfo_to_dict(address("postgresql", {"sslmode": "verify-full", "assume_role": "shop owner"}))
    assert found == {"sslmode": "verify-full", "options": r"-c role=shop\ owner"}


def test_sqlite_uri_names_its_file(address):
    assert address("sqlite", {"timeout": 20}, name="file:/srv/a.db?cache=shared") == "sqlite:////srv/a.db"
    with pytest.raises(UsageError, match="mode"):
        address("sqlite", {}, name="file:/srv/a.db?mode=ro")
