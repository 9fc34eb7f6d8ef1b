"""Shutting a connection down from another thread."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest

from callboard.backends.sockets import shut_down


@pytest.fixture
def ends():
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname(), 20) as ours,
        server.accept()[0] as theirs,
    ):
        yield ours, theirs


def test_the_other_end_and_a_waiting_reader_see_the_end(ends):
    ours, theirs = ends
    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(ours.recv, 1)
        shut_down(ours)
        assert theirs.recv(1) == b""
        assert isinstance(reading.exception(), ConnectionError) or reading.result() == b""  # the first on Windows


def test_tls_stays_on(ends):
    context = ssl.create_default_context()
    with context.wrap_socket(ends[0], server_hostname="localhost", do_handshake_on_connect=False) as ours:
        shut_down(ours)
        with pytest.raises(ValueError, match="non-zero flags"):  # only a socket with TLS refuses them
            ours.send(b"secret", socket.MSG_OOB)


def test_a_closed_or_missing_socket_is_left_alone(ends):
    ours, _ = ends
    ours.close()
    assert (shut_down(ours), shut_down(None)) == (None, None)
