"""Trusted proxies and their forwarded headers."""

from __future__ import annotations

import socket

import pytest
from starlette.datastructures import Headers

from callboard.core.errors import InvalidArgument
from callboard.web.request_origin import RequestOrigin, hosts_of, inside, path_of, prefix_of, scheme_of
from callboard.web.standalone import Proxies


def header_list(*pairs):
    return Headers(raw=[(name.encode(), value.encode("latin-1")) for name, value in pairs])


@pytest.mark.parametrize(
    ("named", "peer", "one"),
    [
        (["10.0.0.1"], "10.0.0.1", True),
        (["10.0.0.1"], "10.0.0.2", False),
        (["10.0.0.1"], "::ffff:10.0.0.1", True),
        (["::ffff:10.0.0.1"], "10.0.0.1", True),
        (["10.0.0.0/8"], "10.200.3.4", True),
        (["10.1.2.3/8"], "10.200.3.4", True),
        (["10.0.0.0/8"], "11.0.0.1", False),
        (["0.0.0.0/0"], "203.0.113.7", True),
        (["0.0.0.0/0"], "2001:db8::1", False),
        (["2001:db8::/32"], "2001:db8::7", True),
        (["2001:DB8:0:0::1"], "2001:db8::1", True),
        (["[::1]"], "::1", True),
        (["192.0.2.1,192.0.2.2 192.0.2.3"], "192.0.2.3", True),
        (["127.0.0.1"], "", False),
        (["127.0.0.1"], "127.0.0.1, 10.0.0.1", False),
        ([], "127.0.0.1", False),
    ],
)
def test_a_proxy_by_its_address(named, peer, one):
    assert Proxies(named).has_address(peer) is one
    assert not Proxies(named).by_name


def test_a_proxy_by_its_name(monkeypatch, caplog):
    found = {"traefik": ["172.18.0.3", "172.18.0.4"], "proxy.internal": ["fd00::7"]}

    def look_up(name, *_, **__):
        if name not in found:
            raise socket.gaierror(socket.EAI_NONAME, "unknown")
        return [(0, 0, 0, "", (address, 0)) for address in found[name]]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    proxies = Proxies(["traefik", "proxy.internal", "gone"])
    assert proxies.by_name
    assert [proxies.has_name(peer) for peer in ("172.18.0.4", "fd00::7", "172.18.0.5", "")] == [
        True,
        True,
        False,
        False,
    ]
    assert [message.split(",")[0] for message in caplog.messages] == ["the proxy 'gone' can't be resolved"]


@pytest.mark.parametrize(
    "text", ["*", "10.0.0.300", "10.0.0.1:8080", "10.0.0.0/33", "http://proxy", "a b/c", "-x", "1"]
)
def test_invalid_proxy_is_refused(text):
    with pytest.raises(InvalidArgument, match="a proxy is named by"):
        Proxies([text])


@pytest.mark.parametrize(
    ("text", "path"),
    [
        ("", ""),
        ("/", ""),
        ("board", "/board"),
        ("/board", "/board"),
        ("/board/", "/board"),
        ("a/b/", "/a/b"),
        ("https://tools.example.org/board/", "/board"),
        ("https://board.example.org", ""),
        ("/büro", "/b%C3%BCro"),
        ("/b%C3%BCro", "/b%C3%BCro"),
    ],
)
def test_a_path_as_people_write_it(text, path):
    assert path_of(text) == path


@pytest.mark.parametrize(
    "text", ["/a//b", "/../etc", "/a/..", "/a?b", "/a\\b", "/a;Domain=example.org", "/a b\n", "a" * 600]
)
def test_no_path(text):
    with pytest.raises(InvalidArgument, match="such as /board"):
        path_of(text)


@pytest.mark.parametrize(
    ("values", "path"),
    [
        (["/board"], "/board"),
        (["/board/"], "/board"),
        (["/tools, /board"], "/tools/board"),
        (["/tools", "/board"], "/tools/board"),
        (["/"], ""),
        ([""], ""),
        ([], ""),
        (["//elsewhere.example"], ""),
        (["/\\elsewhere.example"], ""),
        (["/, /elsewhere.example"], "/elsewhere.example"),
        (["https://elsewhere.example"], ""),
        (["board"], ""),
        (["/a/../b"], ""),
        (["/a;Domain=example.org"], ""),
        (['/a"><script>'], ""),
        (["/" + "a" * 600], ""),
        (["/\u00fc"], ""),
    ],
)
def test_a_prefix_that_a_proxy_took_away(values, path):
    assert prefix_of(header_list(*(("x-forwarded-prefix", value) for value in values))) == path


@pytest.mark.parametrize(
    ("path", "below", "found"),
    [
        ("/", "", ("/", ".")),
        ("/jobs", "", ("/jobs", ".")),
        ("/jobs/", "", ("/jobs", "..")),
        ("//jobs", "", ("/jobs", ".")),
        ("/static/board.css", "", ("/static/board.css", "..")),
        ("/board", "/board", ("/", ".")),
        ("/board/", "/board", ("/", ".")),
        ("/board/jobs", "/board", ("/jobs", ".")),
        ("/jobs", "/board", ("/jobs", ".")),
        ("/boards", "/board", ("/boards", ".")),
        ("/büro/jobs", "/b%C3%BCro", ("/jobs", ".")),
        ("/jobs", "/jobs", ("/jobs", ".")),
        ("/jobs/", "/jobs", ("/", ".")),
        ("/jobs/jobs", "/jobs", ("/jobs", ".")),
    ],
)
def test_a_path_within_the_board(path, below, found):
    assert inside(path, below, ["", "jobs"]) == found


def test_other_forwarded_headers_are_read():
    assert scheme_of(header_list(("x-forwarded-proto", "HTTPS, http"))) == "https"
    assert scheme_of(header_list(("x-forwarded-proto", "javascript"))) == ""
    headers = header_list(
        ("host", "Board"),
        ("x-forwarded-host", "Tools.example.org:81, b"),
        ("x-forwarded-port", "8080"),
        ("x-forwarded-port", "x"),
    )
    assert hosts_of(headers) == ("tools.example.org:81", "b", "board:8080")


def test_where_another_application_has_mounted_the_board():
    assert RequestOrigin.of({"root_path": "/ops/board/"}) == RequestOrigin("/ops/board")
    assert RequestOrigin.of({}).root == ""
    for raw, path, root in (
        ("/ops/board/jobs", "/jobs/", "/ops/board"),
        ("/ops/board/", "/", "/ops/board"),
        ("/b%C3%BCro/jobs?q=a/b", "/jobs", "/b%C3%BCro"),
        ("/jobs", "/jobs", ""),
        ("/", "/jobs", ""),
        ("//elsewhere.example/jobs", "/jobs", "/elsewhere.example"),
        ("/;a/jobs", "/jobs", ""),
    ):
        assert RequestOrigin.of({"raw_path": raw.encode(), "path": path}).root == root, raw
