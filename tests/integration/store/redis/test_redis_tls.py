"""The Redis store over TLS. `make lowest` runs it, too: redis-py 5 checks no host's name by default."""

from __future__ import annotations

import threading
from urllib.parse import quote

import pytest
import servers
from rediskit import SOON, WAIT_S, job, opened

from callboard.backends.store.redis import open_redis
from callboard.core.errors import StoreUnavailable

pytestmark = pytest.mark.ci


def test_tls_with_a_certificate_that_is_checked():
    with servers.redis(tls=True, durable=True) as server:
        with opened(f"{server.url}?ca={quote(str(server.ca))}") as store:
            notified = threading.Event()
            store.listen("leader", notified.set)
            assert store.push([job("a")]).new == 1
            store.notify("leader")
            assert notified.wait(WAIT_S)
        with pytest.raises(StoreUnavailable, match="can't be reached"):
            open_redis(server.url, SOON)


def test_tls_with_a_certificate_for_somebody_else():
    with (
        servers.redis(tls=True, tls_names=("redis.example.org",)) as server,
        pytest.raises(StoreUnavailable, match="can't be reached"),
    ):
        open_redis(f"{server.url}?ca={quote(str(server.ca))}", SOON)


def test_tls_options_of_redis_py_are_honoured():
    with servers.redis(tls=True, tls_names=("redis.example.org",)) as server:
        ca = f"ssl_ca_certs={quote(str(server.ca))}"
        for query in ("ssl_cert_reqs=CERT_NONE", f"{ca}&ssl_check_hostname=false"):
            with opened(f"{server.url}?{query}") as store:
                assert store.push([job("a")]).ids == ("a",)
        for query in ("ssl_cert_reqs=optional", "ssl_check_hostname=false", f"{ca}&ssl_cert_reqs=required"):
            with pytest.raises(StoreUnavailable, match="certificate"):
                open_redis(f"{server.url}?{query}", SOON)
