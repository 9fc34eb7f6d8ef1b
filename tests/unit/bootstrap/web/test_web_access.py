"""The dashboard's checks of hosts, origins and roles."""

from __future__ import annotations

import pytest

from callboard.core.errors import InvalidArgument, UnknownOption
from callboard.web.access import Role, is_loopback, is_ours, is_served, role_of
from callboard.web.server import address_of


@pytest.mark.parametrize(
    ("host", "served"),
    [
        ("127.0.0.1:8400", True),
        ("localhost", True),
        ("LOCALHOST:1", True),
        ("[::1]:8400", True),
        ("192.168.1.5:8400", True),
        ("evil.example", False),
        ("127.0.0.1.evil.example:8400", False),
        ("", False),
        ("[::1]evil", False),
        ("2130706433", False),
    ],
)
def test_only_hosts_that_are_served(host, served):
    assert is_served(host, ["localhost"]) is served
    assert is_served(host, ())


@pytest.mark.parametrize(
    ("host", "loopback"),
    [
        ("127.0.0.1", True),
        ("127.9.9.9", True),
        ("::1", True),
        ("localhost", True),
        ("10.0.0.0", False),
        ("::", False),
        ("10.0.0.1", False),
        ("board.example", False),
    ],
)
def test_local_addresses_are_recognised(host, loopback):
    assert is_loopback(host) is loopback


@pytest.mark.parametrize(
    ("headers", "ours"),
    [
        ({"sec-fetch-site": "same-origin"}, True),
        ({"sec-fetch-site": "same-site", "origin": "http://a:1", "host": "a:1"}, False),
        ({"sec-fetch-site": "cross-site"}, False),
        ({"sec-fetch-site": "none"}, False),
        ({"origin": "http://board.example", "host": "board.example"}, True),
        ({"origin": "https://board.example", "host": "Board.example"}, True),
        ({"origin": "http://evil.example", "host": "board.example"}, False),
        ({"origin": "null", "host": "board.example"}, False),
        ({"origin": "http://board.example@evil.example", "host": "board.example"}, False),
        ({"host": "board.example"}, False),
        ({}, False),
    ],
)
def test_commands_must_come_from_our_own_pages(headers, ours):
    assert is_ours(headers) is ours


def test_role_includes_the_lower_ones():
    assert Role.READ < Role.OPERATE < Role.DELETE
    assert role_of("operate") is Role.OPERATE
    with pytest.raises(UnknownOption, match="did you mean 'operate'"):
        role_of("operator")


@pytest.mark.parametrize(
    ("text", "found"),
    [("127.0.0.1:0", ("127.0.0.1", 0)), ("[::1]:80", ("::1", 80)), ("localhost:8400", ("localhost", 8400))],
)
def test_an_address(text, found):
    assert address_of(text) == found


@pytest.mark.parametrize("text", ["", "8400", ":8400", "a:", "a:x", "a:65536", "::1:80", "a:-1"])
def test_no_address(text):
    with pytest.raises(InvalidArgument, match="HOST:PORT"):
        address_of(text)
