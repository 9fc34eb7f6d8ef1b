"""Session cookies: every dashboard with the same users accepts them, and nobody else can forge them."""

from __future__ import annotations

import pytest

from callboard.web.signin import Session, key_of, opened, sealed

ADA = Session("ada.löwe", 1_000, "mark")
KEY = key_of(ADA.name, "scrypt$hash", "of the cluster")


def keys(name):
    return [key_of(name, "other", ""), KEY] if name == ADA.name else []


def test_a_session_is_read_until_it_ends():
    assert opened(sealed(ADA, KEY), keys, 999.0) == ADA
    assert opened(sealed(ADA, KEY), keys, 1_000.0) is None


@pytest.mark.parametrize(
    "key",
    [
        key_of(ADA.name, "scrypt$another", "of the cluster"),
        key_of("eve", "scrypt$hash", "of the cluster"),
        key_of(ADA.name, "scrypt$hash", ""),
        b"",
    ],
)
def test_session_is_invalid_for_another_password_user_or_cluster(key):
    assert opened(sealed(ADA, key), keys, 0.0) is None


def test_tampered_cookie_is_invalid():
    cookie = sealed(ADA, KEY)
    name, until, mark, mac = cookie.split(".")
    for wrong in (
        f"{name}.9999.{mark}.{mac}",
        f"{b'eve'.hex()}.{until}.{mark}.{mac}",
        f"{name}.{until}.x.{mac}",
        f"{name}.{until}.{mark}.",
        f"{name}.{until}.{mark}",
        f"{cookie}.",
        f".{cookie}",
        f"{cookie}é",
        "",
        ".",
        "...",
        "zz.1.a.b",
        f"ff.1.a.{mac}",
        f"{name}.{'9' * 5_000}.{mark}.{mac}",
    ):
        assert opened(wrong, keys, 0.0) is None, wrong
