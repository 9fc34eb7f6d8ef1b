"""Commands on a store that is there, by an address that is wrong in one place: a line that names the cause, no more."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit, urlunsplit

import mariadbkit
import postgresqlkit
import pytest
import servers
from clikit import Done, Place
from servers import shared

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.ci

SECRET = "canary-of-an-address"  # noqa: S105 - a test's own
COMMANDS = (("status",), ("push", "send_email", "--arg", "to=x", "--app", "shop"), ("node", "--app", "shop"))
LACKS = {
    "redis": ("/99999", "has no database 99999"),
    "postgresql": ("/nowhere", '"nowhere" does not exist'),
    "mariadb": ("/nowhere", "there is no such database"),
}
PASSWORDS = {
    "redis": "does not know this user and password",
    "postgresql": "password authentication failed",
    "mariadb": "user and password are not accepted",
}


def changed(url: str, *, login: str = "", host: str = "", **parts: Any) -> str:
    """The address with other parts."""
    at = urlsplit(url)
    place = f"{login or f'{at.username}:{at.password}'}@{host or at.hostname}:{at.port}"
    return urlunsplit(at._replace(netloc=place, **parts))


def refused(folder: Path, url: str, code: int = 3) -> list[Done]:
    """Return the commands' errors: one line each, without any part of the password."""
    place = Place(folder)
    found = [place.run(*command, CALLBOARD_STORE=url) for command in COMMANDS]
    for done in found:
        *before, last = done.err.splitlines()
        assert done.code == code, done
        assert last.startswith("callboard: error: job store "), done
        assert not [line for line in before if not line.startswith(("{", "the app prints"))], "one line"
    checks = place.run("doctor", "--json", CALLBOARD_STORE=url)
    failed = [check["text"] for check in checks.json if check["result"] == "failed"]
    assert checks.code == code
    assert failed
    found.append(Done(checks.code, checks.out, "\n".join(failed)))
    assert not [done for done in found if SECRET in done.out + done.err or "Traceback" in done.out + done.err]
    return found


@pytest.mark.parametrize("kind", LACKS)
def test_a_database_that_the_server_lacks(kind: str, tmp_path: Path):
    path, says = LACKS[kind]
    assert all(says in done.err for done in refused(tmp_path, changed(shared.url(kind), path=path)))


@pytest.mark.parametrize("kind", PASSWORDS)
def test_a_password_that_is_wrong(kind: str, tmp_path: Path):
    url = changed(shared.url(kind), login=f"callboard:{SECRET}")
    assert all(PASSWORDS[kind] in done.err for done in refused(tmp_path, url))


@pytest.mark.parametrize("kind", PASSWORDS)
def test_unknown_host(kind: str, tmp_path: Path):
    url = changed(shared.url(kind), login=f"callboard:{SECRET}", host="nowhere.invalid")
    assert all("nowhere.invalid" in done.err and "not known" in done.err for done in refused(tmp_path, url))


@pytest.mark.parametrize(
    ("kind", "options", "says"),
    [("postgresql", "sslmode=require", "server does not support SSL"), ("mariadb", "ssl_mode=required", "offers none")],
)
def test_tls_where_there_is_none(kind: str, options: str, says: str, tmp_path: Path):
    assert all(says in done.err for done in refused(tmp_path, changed(shared.url(kind), query=options)))


def test_no_tls_where_there_is_some(tmp_path: Path):
    with servers.redis(tls=True) as server:
        found = refused(tmp_path, server.url.replace("rediss:", "redis:"))
        assert all("if it speaks TLS, write rediss://" in done.err for done in found)


def limited(kind: str, ending: ExitStack) -> str:
    """The address of a user who gets in, and may do nothing there."""
    if kind == "redis":
        return ending.enter_context(servers.redis(durable=True, limited="~other:* &other:* +@all")).url_of("limited")
    prepare = {"postgresql": postgresqlkit.prepare, "mariadb": mariadbkit.prepare}[kind]
    url = ending.enter_context(shared.database(kind, prepare))
    role = f"idle_{urlsplit(url).path[-12:]}"
    edit, make = {
        "postgresql": (postgresqlkit.edit, f"CREATE ROLE {role} LOGIN PASSWORD '{SECRET}'"),
        "mariadb": (mariadbkit.asked, f"CREATE USER {role} IDENTIFIED BY '{SECRET}'"),
    }[kind]
    edit(url, make)
    ending.callback(edit, url, f"DROP {'ROLE' if kind == 'postgresql' else 'USER'} {role}")
    return changed(url, login=f"{role}:{SECRET}")


@pytest.mark.parametrize(
    ("kind", "says"),
    [
        ("redis", "this user may not do that"),
        ("postgresql", "permission denied for table"),
        ("mariadb", "this user may not use the database"),
    ],
)
def test_a_user_without_rights(kind: str, says: str, tmp_path: Path):
    with ExitStack() as ending:
        for done in refused(tmp_path, limited(kind, ending), 1 if kind == "postgresql" else 3):
            assert says in done.err
