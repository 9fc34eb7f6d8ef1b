"""bootstrap/config/stores.py: which addresses are a store's, which a cluster's, and how they are shown."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from callboard.backends.clock import SystemClock
from callboard.backends.cluster.address import split_address
from callboard.config.addresses import SERVICES, STORE_SCHEMES, mask_url, service_of
from callboard.config.stores import migrate_store, open_cluster, open_store, tables_of
from callboard.core.errors import InvalidArgument, UnknownOption, UsageError

if TYPE_CHECKING:
    from collections.abc import Callable


@pytest.mark.whole_matrix
@pytest.mark.parametrize("scheme", STORE_SCHEMES)
def test_each_stores_address_is_a_clusters_too(scheme: str):
    assert service_of(f"{scheme}://h", "store") == service_of(f"{scheme}://h", "cluster") == SERVICES[scheme]


@pytest.mark.whole_matrix
@pytest.mark.parametrize("scheme", ["etcd", "consul", "zookeeper"])
def test_a_service_that_keeps_no_jobs_is_no_store(scheme: str):
    with pytest.raises(UnknownOption, match=f"{scheme}:// keeps no jobs"):
        service_of(f"{scheme}://h", "store")


@pytest.mark.parametrize("url", ["redis:u:canary@h", "consul:canary@h", "host=db password=canary"])
def test_invalid_address_is_refused_without_showing_it(url: str):
    with pytest.raises(UnknownOption, match="is not a cluster address") as caught:
        service_of(url, "cluster")
    assert "canary" not in str(caught.value)


def test_unknown_name_gets_a_suggestion():
    with pytest.raises(UnknownOption, match="did you mean 'redis'"):
        service_of("redi://h", "cluster")


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("redis://u:canary@h:6379/1", "redis://u:***@h:6379/1"),
        ("etcd://u:canary@h1:2379,h2:2379/?name=x", "etcd://u:***@h1:2379,h2:2379/?name=x"),
        ("unix://:canary@/run/r.sock", "unix://:***@/run/r.sock"),
        ("consul://h:8500", "consul://h:8500"),
        ("consul://canary@h1:8500,h2:8500?name=x", "consul://***@h1:8500,h2:8500?name=x"),
        ("consuls://:canary@h", "consuls://***@h"),
        ("postgresql://u@h/db", "postgresql://u@h/db"),
        ("redis://u:can@ary@[::1]:7000", "redis://u:***@[::1]:7000"),
        ("postgresql://u@h/db?password=canary&sslmode=require", "postgresql://u@h/db?password=***&sslmode=require"),
        ("postgresql://h/db?sslmode=require&sslpassword=canary", "postgresql://h/db?sslmode=require&sslpassword=***"),
        ("redis://canary@h:1/0", "redis://***@h:1/0"),  # without its colon, it stands where a user does
        ("rediss+sentinel://canary@h:1,i:2/main", "rediss+sentinel://***@h:1,i:2/main"),
        ("etcd://canary@h", "etcd://***@h"),
        ("redis://h/0?pasword=canary&name=x", "redis://h/0?pasword=***&name=x"),
        ("redis://h/0?PASSWORD=canary", "redis://h/0?PASSWORD=***"),
        ("postgresql://u@h/db?pwd=can@ary", "postgresql://u@h/db?pwd=***"),
        ("postgresql://can/ary@h/db", "postgresql://***@h/db"),
        ("redis://:can@a/ry?canary@h:1/0", "redis://:***@h:1/0"),
        ("redis://:can@a/ry?a=canary@h:1/0", "redis://:***@h:1/0"),
        ("postgresql://u@h/db?schema=a@b", "postgresql://u@h/db?schema=a@b"),
        ("zookeeper://h/x?auth=sasl", "zookeeper://h/x?auth=sasl"),
        ("sqlite://u:canary@h/jobs.db", "sqlite://u:***@h/jobs.db"),
        ("consul://h:8500?token=canary", "consul://h:8500?token=***"),
        ("redis://u:can/ary@h:1/0", "redis://u:***@h:1/0"),  # what should be %2F, %3F, %23
        ("redis://u:can?ary@h/0?db=1", "redis://u:***@h/0?db=1"),
        ("mariadb://u:can#ary@h/db", "mariadb://u:***@h/db"),
        ("redis://u:canary@[bad", "redis://u:***@[bad"),
        ("etcd://h1:1,[::1]:2/?name=a@b", "etcd://h1:1,[::1]:2/?name=a@b"),
        ("consl://canary@h:8500", "consl://***@h:8500"),
        ("sqlite:////a:b/c@d/e.db", "sqlite:////a:b/c@d/e.db"),
        ("unix:///run/u:x@h.sock", "unix:///run/u:x@h.sock"),
        ("host=db user=x password=canary", "***"),  # a DSN of libpq's
        ("host=db password=can://ary", "***"),
        ("u:canary@h/db", "***"),
        ("consul:canary@h", "consul:***"),
        ("redis:/u:canary@h", "redis:***"),
        ("jobs.db", "jobs.db"),
        ("localhost:6379/0", "localhost:6379/0"),
        ("sqlite:my jobs@home.db", "sqlite:my jobs@home.db"),
    ],
)
def test_an_address_is_shown_without_its_password(url: str, shown: str):
    assert mask_url(url) == shown


def _open_store(url: str) -> object:
    return open_store(url, SystemClock())


def _open_cluster(url: str) -> object:
    return open_cluster(url, SystemClock())


@pytest.mark.whole_matrix
@pytest.mark.parametrize(
    ("scheme", "package", "open_it"),
    [
        *(
            (scheme, package, open_it)
            for scheme, package in (("postgres", r"psycopg\[binary\]"), ("mariadb", "pymysql"))
            for open_it in (_open_store, _open_cluster, tables_of, migrate_store)
        ),
        ("zookeeper", "kazoo", _open_cluster),
    ],
)
def test_missing_driver_names_the_remedy(
    monkeypatch: pytest.MonkeyPatch, scheme: str, package: str, open_it: Callable[[str], object]
):
    monkeypatch.setattr("callboard.config.stores.find_spec", lambda _name: None)  # as where no extra is installed
    with pytest.raises(UsageError, match=rf"not installed: pip install '{package}>="):
        open_it(f"{scheme}://u@127.0.0.1:1/x")


@pytest.mark.parametrize("password", ["123?secret", "123?secret=x", "123?secret&x"])
def test_a_question_mark_in_a_password_shows_nothing_of_it(password):
    with pytest.raises(InvalidArgument, match="%3F") as raised:
        split_address(f"etcd://user:{password}@host", "etcd", {"etcd": 2379}, most=1).files(tls=False)
    assert "secret" not in str(raised.value)
