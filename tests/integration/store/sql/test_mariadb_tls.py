"""A MariaDB or MySQL that speaks TLS alone."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

import pytest
import servers
from mariadbkit import KINDS, at, job, tls_server

from callboard.backends.store.sql import open_mariadb
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(scope="module", params=KINDS)
def tls(request) -> Iterator[tuple[str, Path]]:
    """The server's address and the folder with the certificates."""
    with tls_server(request.param) as server:
        yield server.url, server.folder


def cipher(url: str) -> str:
    """Return the cipher of the store's connection, after a job went over it."""
    with closing(open_mariadb(url)) as store:
        store.push([job("a")])
        with store._database.read() as (connection, _):
            return str(connection.run("SHOW STATUS LIKE 'Ssl_cipher'").fetchone()[1])


@pytest.mark.slow
def test_a_server_that_is_who_it_should_be(tls: tuple[str, Path]):
    url, folder = tls
    assert cipher(f"{url}?ssl_ca={folder}/ca.pem")
    assert cipher(f"{url}?ssl_ca={folder}/ca.pem&ssl_mode=verify_ca")
    assert cipher(f"{url}?ssl_mode=required")
    assert cipher(url)


@pytest.mark.ci
def test_a_server_that_somebody_else_vouches_for_is_refused(tls: tuple[str, Path]):
    url, folder = tls
    with pytest.raises(StoreUnavailable, match="certificate"):
        open_mariadb(f"{url}?ssl_ca={folder}/other.pem")


def test_a_server_of_another_name_is_refused(tls: tuple[str, Path]):
    url, folder = tls
    elsewhere = at(url, "localhost", int(url.rpartition("@")[2].partition("/")[0].rpartition(":")[2]))
    with pytest.raises(StoreUnavailable, match="certificate"):
        open_mariadb(f"{elsewhere}?ssl_ca={folder}/ca.pem")
    assert cipher(f"{elsewhere}?ssl_ca={folder}/ca.pem&ssl_mode=verify_ca")


@pytest.mark.ci
def test_without_encryption_there_is_no_way_in(tls: tuple[str, Path]):
    url, _ = tls
    with pytest.raises(StoreUnavailable, match="ssl_mode"):
        open_mariadb(f"{url}?ssl_mode=disabled")


@pytest.mark.slow
def test_a_server_without_tls_is_refused_where_it_is_required():
    with servers.mariadb() as plain, pytest.raises(StoreUnavailable, match="encrypted"):
        open_mariadb(f"{plain.url}?ssl_mode=required")


@pytest.mark.slow
def test_tls_options_of_other_clients_are_honoured(tls: tuple[str, Path]):
    url, folder = tls
    assert cipher(f"{url}?ssl-mode=REQUIRED&charset=latin1")
    assert cipher(f"{url}?ssl-ca={folder}/ca.pem&ssl_verify_cert=true&ssl_verify_identity=true")
    for query in ("sslaccept=strict", "ssl_verify_cert=true", f"ssl_ca={folder}/other.pem&ssl_check_hostname=false"):
        with pytest.raises(StoreUnavailable, match="certificate"):
            open_mariadb(f"{url}?{query}")
