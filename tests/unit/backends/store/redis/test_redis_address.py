"""Addresses of Redis: what they say, and what is refused."""

from __future__ import annotations

import subprocess
import sys

import pytest

from callboard.backends.store.redis.address import parse_address
from callboard.config.addresses import mask_url, service_of
from callboard.config.drivers import redis_address
from callboard.core.errors import InvalidArgument


@pytest.mark.whole_matrix
@pytest.mark.parametrize(
    ("url", "scheme", "arguments"),
    [
        ("redis://", "redis", {"host": "localhost", "port": 6379, "db": 0}),
        ("redis://h:7000/3", "redis", {"host": "h", "port": 7000, "db": 3}),
        ("redis://u%40x:p%2Fw@h", "redis", {"host": "h", "username": "u@x", "password": "p/w"}),
        ("redis://:secret@h", "redis", {"password": "secret"}),
        ("redis://[::1]:7000", "redis", {"host": "::1", "port": 7000}),
        (
            "rediss://h?ca=/ca.pem&cert=/c.pem&key=/k.pem",
            "rediss",
            {"ssl_check_hostname": True, "ssl_ca_certs": "/ca.pem", "ssl_certfile": "/c.pem", "ssl_keyfile": "/k.pem"},
        ),
        ("redis+unix:///run/r.sock?db=2", "redis+unix", {"path": "/run/r.sock", "db": 2}),
        ("unix://:secret@/run/my%20r.sock", "redis+unix", {"path": "/run/my r.sock", "password": "secret"}),
    ],
)
def test_address_parts_are_parsed(url: str, scheme: str, arguments: dict[str, object]):
    found = parse_address(url)
    assert found.scheme == scheme
    assert arguments.items() <= found.arguments.items()
    assert found.name == "callboard"


@pytest.mark.parametrize(
    ("url", "servers", "service", "shown"),
    [
        ("redis://u:p@a:1,b,[::1]:3/0", (("a", 1), ("b", 6379), ("::1", 3)), "", "redis://a:1,b:6379,::1:3/0"),
        (
            "redis+sentinel://:p@a,b:2/jobs/3?name=x",
            (("a", 26379), ("b", 2)),
            "jobs",
            "redis+sentinel://a:26379,b:2/jobs/3",
        ),
        ("rediss+sentinel://a?ca=/ca.pem", (("a", 26379),), "mymaster", "rediss+sentinel://a:26379/mymaster/0"),
    ],
)
def test_address_can_name_several_servers_or_sentinels(url: str, servers: tuple, service: str, shown: str):
    found = parse_address(url)
    assert (found.servers, found.service, found.shown) == (servers, service, shown)
    assert service_of(url, "store") == "redis"
    assert "p@" not in mask_url(url)


def test_a_name_is_another_installation():
    assert parse_address("redis://h?name=billing").name == "billing"


@pytest.mark.parametrize(
    "url",
    [
        "http://h",
        "redis://h:port",
        "redis://h:99999",
        "redis://h/db",
        "redis://h/-1",
        "redis://h?colour=5",
        "redis://h?ca=/ca.pem",
        "redis://h?name=",
        "redis://h?name={x}",
        "redis://h?name=a b",
        "redis+unix://",
        "unix://host/x",
        "redis+unix:///x?ssl=1",
        "rediss://h?ssl_cert_reqs=some",
    ],
)
def test_invalid_address_is_refused(url: str):
    with pytest.raises(InvalidArgument):
        parse_address(url)


def test_no_password_is_shown():
    for url in ("redis://u:canary@h", "unix://:canary@/run/r.sock", "rediss://:canary@h/1"):
        found = parse_address(url)
        assert "canary" not in f"{found} {found!r} {found.shown} {mask_url(url)}"


@pytest.mark.parametrize(
    "environ",
    [
        {},
        {"QUEUE_REDIS_HOST": "/run/r.sock", "QUEUE_REDIS_PASSWORD": "p w"},
        {"QUEUE_REDIS_HOST": "::1"},
    ],
)
def test_the_drivers_addresses_are_addresses(environ: dict[str, str]):
    url = redis_address(environ)
    parse_address(url)
    assert service_of(url, "store") == "redis"


def test_missing_redis_py_names_the_remedy():
    code = (
        "import sys, importlib.util as u; real = u.find_spec; "
        "u.find_spec = lambda name, *more: None if name == 'redis' else real(name, *more); "
        "from callboard.core.errors import UsageError\n"
        "try:\n    import callboard.backends.store.redis\n"
        "except UsageError as error:\n    print(error)\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)
    assert "which is not installed: pip install 'redis" in done.stdout
