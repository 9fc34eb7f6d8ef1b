"""The password function: its failures, its name, and the addresses that get its value."""

from __future__ import annotations

import importlib
import sys
import threading

import pytest

from callboard.backends import passwords
from callboard.backends.passwords import PasswordFunction, function_of
from callboard.config.password_function import find_password_function
from callboard.core.errors import InvalidArgument, StoreUnavailable

STORE = "postgresql://app@db/shop"


@pytest.fixture(autouse=True)
def _no_functions(monkeypatch, tmp_path):
    monkeypatch.setattr(passwords, "_functions", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("second", "message"),
    [
        (lambda: int("s3cret"), r"raised ValueError: invalid literal .* '\*\*\*'"),
        (sys.exit, "raised SystemExit"),
        (lambda: b"s3cret", "must return a str, not bytes"),
        (lambda: "", "must return one line"),
        (lambda: "s3cret\0", "must return one line"),
    ],
)
def test_a_failure_names_the_function_and_not_its_value(second, message):
    calls = iter([lambda: "s3cret\n", second, lambda: "next"])
    function = PasswordFunction("app:token", lambda: next(calls)())  # noqa: PLW0108 - another one each time
    assert function() == "s3cret"
    with pytest.raises(StoreUnavailable, match=f"the password function app:token {message}") as caught:
        function()
    assert "s3cret" not in f"{caught.value!r} {caught.value.__cause__} {function!r}"
    assert function() == "next"


def test_a_function_that_hangs_is_tried_again_on_few_threads(monkeypatch):
    monkeypatch.setattr(passwords, "TIMEOUT_S", 0.0)
    released = threading.Event()
    function = PasswordFunction("app:token", lambda: released.wait(30) and "token")
    for _ in range(passwords.HUNG_MAX + 2):
        with pytest.raises(StoreUnavailable, match="app:token has not returned within"):
            function()
    assert len(function._calls) == passwords.HUNG_MAX
    released.set()
    for call in function._calls:
        call.thread.join()
    monkeypatch.setattr(passwords, "TIMEOUT_S", 30.0)
    assert function() == "token"


@pytest.mark.parametrize(
    ("named", "address", "is_store", "gets_it"),
    [
        (STORE, "postgres://app:old@db/other?table=x", False, True),
        (STORE, "postgresql://app@other/shop", True, False),
        (STORE, "postgresql://admin@db/shop", True, False),
        (STORE, f"{STORE}?host=other", True, False),
        (STORE, "redis://app@db", True, False),
        ("", "rediss://app@cache", True, True),
        ("", "rediss://app@cache", False, False),
        ("", "mysql://app:own@db/shop", True, False),
        ("", "sqlite:///jobs.db", True, False),
    ],
)
def test_no_other_server_gets_the_password(monkeypatch, named, address, is_store, gets_it):
    monkeypatch.setenv("CALLBOARD_PASSWORD_FUNCTION", " 'secrets:token_hex' ")
    if named:
        monkeypatch.setenv("CALLBOARD_STORE", named)
    find_password_function(named)
    find_password_function(address, is_store=is_store)
    assert (function_of(address) is not None) is gets_it


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("s3cret", "must name a module and its function"),
        ("s3cret.with.dots", "no module has the name before its first dot"),
        ("secrets:token_hex()", "must name a module and its function"),
        ("no_such_module:token", "No module named 'no_such_module'"),
        ("secrets.token", "has no attribute 'token'"),
        ("os:sep", "must be a function"),
        ("asyncio:sleep", "not async"),
    ],
)
def test_a_wrong_name_is_refused(monkeypatch, name, message):
    monkeypatch.setenv("CALLBOARD_PASSWORD_FUNCTION", name)
    with pytest.raises(InvalidArgument, match=message) as caught:
        find_password_function(STORE)
    assert "s3cret" not in str(caught.value)


def test_a_function_may_import_the_package_that_is_connecting(tmp_path, monkeypatch):
    package = tmp_path / "connecting_shop"
    package.mkdir()
    (package / "config.py").write_text("TOKEN = 's3cret'")
    (package / "__init__.py").write_text(
        "from callboard.backends.passwords import PasswordFunction\n"
        "def token():\n"
        "    from connecting_shop import config\n"
        "    return config.TOKEN\n"
        "found = PasswordFunction('connecting_shop:token', token)()\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    assert importlib.import_module("connecting_shop").found == "s3cret"
