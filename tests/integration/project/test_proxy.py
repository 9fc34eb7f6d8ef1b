"""The proxy that makes links bad for the fault tests: each fault does what its name says, and is counted."""

from __future__ import annotations

import socket
import socketserver
import threading
import time

import pytest
from awake import awake_at_most
from kit import eventually
from servers.proxy import BACK, THERE, Proxy

SILENT_S = 0.15
"""Data that does not arrive in this time counts as held."""


class Echo(socketserver.ThreadingTCPServer):
    """Says everything back, and keeps it, and how connections ended."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Say)
        self.received: list[bytes] = []
        self.ends: list[str] = []
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()


class Say(socketserver.BaseRequestHandler):
    """One connection."""

    def handle(self):
        try:
            while data := self.request.recv(65_536):
                self.server.received.append(data)
                self.request.sendall(data)
            self.server.ends.append("closed")
        except ConnectionResetError:
            self.server.ends.append("reset")


@pytest.fixture
def echo():
    with Echo() as server:
        yield server
        server.shutdown()


@pytest.fixture
def proxy(echo):
    one = Proxy(echo.server_address[1], seed=1)
    yield one
    one.close()


@pytest.fixture
def client(proxy):
    with socket.create_connection(("127.0.0.1", proxy.port), 5.0) as one:
        assert exchange(one, b"hello") == b"hello"
        yield one


def exchange(client, data):
    """Say it, and hear as much."""
    client.sendall(data)
    received = b""
    while len(received) < len(data):
        piece = client.recv(65_536)
        if not piece:
            raise EOFError
        received += piece
    return received


def is_silent(client):
    client.settimeout(SILENT_S)
    try:
        return client.recv(1) is None  # an end or a byte: neither is silence
    except TimeoutError:
        return True
    finally:
        client.settimeout(5.0)


def test_a_delay_with_jitter_is_drawn_for_each_piece_and_order_stays(proxy, client):
    proxy.delay_s, proxy.jitter_s = 0.02, 0.019
    took = []
    for n in range(12):
        began_s = time.monotonic()
        assert exchange(client, b"%d" % n) == b"%d" % n
        took.append(time.monotonic() - began_s)
    assert min(took) >= 0.002
    assert max(took) - min(took) > 0.01
    assert proxy.did["late"] == 24
    sent = [b"%03d" % n for n in range(100)]
    for piece in sent:
        client.sendall(piece)
    assert b"".join(iter(lambda: client.recv(3, socket.MSG_WAITALL), sent[-1])) == b"".join(sent[:-1])
    proxy.heal()
    with awake_at_most(0.5):
        exchange(client, b"quick")


def test_every_nth_piece_resets_its_connection_at_both_ends(echo, proxy, client):
    proxy.reset_every = proxy.pieces + 10
    for n in range(4):
        exchange(client, b"%d" % n)
    client.sendall(b"the ninth passes")
    with pytest.raises(ConnectionResetError):
        client.recv(100)  # its answer is the tenth
    eventually(lambda: echo.ends == ["reset"], 5.0, "the server sees a reset, no end")
    assert echo.received[-1] == b"the ninth passes"
    assert proxy.did["reset"] == 1
    with socket.create_connection(("127.0.0.1", proxy.port), 5.0) as other:
        assert exchange(other, b"again") == b"again"


@pytest.mark.parametrize(("ways", "arrives"), [((), False), ((THERE,), False), ((BACK,), True)])
def test_a_cut_holds_what_it_is_to_hold_and_lets_it_through_late(echo, proxy, client, ways, arrives):
    proxy.cut(*ways)
    client.sendall(b"cut")
    assert is_silent(client)
    assert (b"cut" in echo.received) is arrives
    assert echo.ends == []
    proxy.heal()
    assert client.recv(3, socket.MSG_WAITALL) == b"cut"
    assert proxy.did == {BACK if arrives else THERE: 1, "on": 1}
    assert exchange(client, b"on") == b"on"


def test_data_held_by_a_cut_can_be_dropped_with_its_connection(echo, proxy, client):
    with socket.create_connection(("127.0.0.1", proxy.port), 5.0) as quiet:
        assert exchange(quiet, b"quiet") == b"quiet"
        proxy.cut()
        client.sendall(b"lost")
        eventually(lambda: proxy.did[THERE] == 1, 5.0, "it is held")
        proxy.heal(late=False)
        with pytest.raises(ConnectionResetError):
            client.recv(100)
        eventually(lambda: echo.ends == ["reset"], 5.0, "the server sees a reset")
        assert b"lost" not in echo.received
        assert proxy.did == {THERE: 1, "lost": 1}
        assert exchange(quiet, b"on") == b"on"


def test_a_reply_that_is_still_on_its_way_is_lost_too(proxy, client):
    assert exchange(client, b"before") == b"before"
    proxy.cut(BACK)
    proxy.delay_s = 0.05
    client.sendall(b"lost")
    proxy.lose_reply()
    with pytest.raises(ConnectionResetError):
        client.recv(100)


def test_an_end_does_not_pass_a_cut_either(echo, proxy, client):
    proxy.cut()
    client.shutdown(socket.SHUT_WR)
    eventually(lambda: proxy.did[THERE] == 1, 5.0, "it is held")
    assert echo.ends == []
    proxy.heal()
    eventually(lambda: echo.ends == ["closed"], 5.0, "the server sees the end")


def test_connection_made_during_a_cut_is_served_after_it(echo, proxy):
    proxy.cut(BACK)
    with socket.create_connection(("127.0.0.1", proxy.port), 5.0) as late:
        late.sendall(b"late")
        assert is_silent(late)
        assert echo.received == []
        proxy.heal()
        assert late.recv(4, socket.MSG_WAITALL) == b"late"
