"""Which server a version names, and which versions are refused."""

from __future__ import annotations

import pytest

from callboard.backends.store.sql.mariadb.address import parse_address
from callboard.backends.store.sql.mariadb.flavor import flavor_of
from callboard.core.errors import InvalidArgument, StoreUnavailable


@pytest.mark.parametrize(
    ("version", "title"),
    [("8.0.28", "MySQL"), ("8.0.36-28", "MySQL"), ("8.4.3-google", "MySQL"), ("10.11.0-MariaDB-log", "MariaDB")],
)
def test_the_version_names_the_server(version: str, title: str):
    assert flavor_of(version, "store").title == title


@pytest.mark.parametrize(
    ("version", "says"),
    [
        ("5.7.44-log", "is MySQL 5.7.44-log; callboard needs MySQL 8.0.28 or later"),
        ("8.0.27", "needs MySQL 8.0.28"),
        ("10.6.5-MariaDB", "needs MariaDB 10.11"),
        ("", "needs MySQL"),
    ],
)
def test_an_old_server_is_refused_by_name(version: str, says: str):
    with pytest.raises(StoreUnavailable, match=says):
        flavor_of(version, "store")


def test_messages_keep_the_scheme_of_the_address():
    assert parse_address("mysql://u:secret@h/shop").name == "mysql://u@h:3306/shop"
    with pytest.raises(InvalidArgument, match="MySQL store names a database: mysql://"):
        parse_address("mysql://u@h")
