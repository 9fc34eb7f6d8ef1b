"""S7: an address that can't be read is refused without telling what may be its password."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from callboard.backends.cluster.consul.address import parse_address as consul_address
from callboard.backends.cluster.etcd.address import parse_address as etcd_address
from callboard.backends.cluster.zookeeper.address import parse_address as zookeeper_address
from callboard.backends.store.redis.address import parse_address as redis_address
from callboard.backends.store.sql.mariadb.address import parse_address as mariadb_address
from callboard.backends.store.sql.postgresql.address import PostgresqlAddress
from callboard.config.addresses import service_of
from callboard.core.errors import InvalidArgument, QueueError

if TYPE_CHECKING:
    from collections.abc import Callable

READERS: dict[str, Callable[[str], object]] = {
    "consul": consul_address,
    "etcd": etcd_address,
    "zookeeper": zookeeper_address,
    "redis": redis_address,
    "rediss": redis_address,
    "mariadb": mariadb_address,
    "postgresql": lambda url: PostgresqlAddress(url, 1.0),
}


def refusal(url: str) -> QueueError | None:
    """Return the message for the user; any other error would be a traceback."""
    try:
        service_of(url, "cluster")
        READERS[url.partition(":")[0]](url)
    except QueueError as error:
        return error
    return None


@pytest.mark.parametrize("scheme", READERS)
def test_a_password_that_was_not_quoted_is_in_no_error(scheme: str):
    for mark in [*"/?#@:[]%&=, \0\n\u2100", "://", "[::1", ":1/", ":x/", "?x="]:
        for login in (f"u:canary{mark}canary", f"canary{mark}canary", f"u:{mark}canary"):
            if error := refusal(f"{scheme}://{login}@host/name"):
                assert "canary" not in f"{error!r} {error.__cause__!r}", login
                assert error.__context__ is None or error.__suppress_context__, login


@pytest.mark.parametrize("mark", "/?#@")
@pytest.mark.parametrize("scheme", READERS)
def test_delimiter_in_a_password_gets_advice_to_quote_it(scheme: str, mark: str):
    with pytest.raises(InvalidArgument, match="write them as %2F %3F %23 %40"):
        service_of(f"{scheme}://u:pass{mark}word@host/name", "cluster")
