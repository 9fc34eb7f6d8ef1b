"""Answers that are read from the socket itself, and those that are left to redis-py."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

import pytest

from callboard.backends.store.redis.client import pack
from callboard.backends.store.redis.wire import quick_answer, quick_message

if TYPE_CHECKING:
    from collections.abc import Iterator

Pair = tuple[socket.socket, socket.socket]


@pytest.fixture
def pair() -> Iterator[Pair]:
    """The server's end, and ours."""
    server, ours = socket.socketpair()
    with server, ours:
        ours.settimeout(20.0)
        yield server, ours


@pytest.mark.parametrize(
    ("sent", "meant"),
    [(b":0\r\n", 0), (b":-12\r\n", -12), (b"$0\r\n\r\n", b""), (b"$40\r\n" + b"\r\n" * 21, b"\r\n" * 20)],
    ids=range(4),
)
def test_a_number_or_a_string_is_read_and_nothing_behind_it(pair: Pair, sent: bytes, meant: object):
    pair[0].sendall(sent + b"next")
    assert (quick_answer(pair[1]), pair[1].recv(100)) == (meant, b"next")


@pytest.mark.parametrize(
    "sent",
    [
        b"-ERR no\r\n",
        b"+OK\r\n",
        b"$-1\r\n",
        b"*0\r\n",
        b":12",
        b":\r\n",
        b":--1\r\n",
        b"$99999999\r\n",
        b"HTTP/1.1 400 Bad Request\r\n",
    ],
    ids=range(9),
)
def test_all_else_is_left_as_it_came(pair: Pair, sent: bytes):
    pair[0].sendall(sent)
    assert (quick_answer(pair[1]), pair[1].recv(100)) == (None, sent)


def test_a_string_that_breaks_off_is_no_answer(pair: Pair):
    pair[0].sendall(b"$9\r\nhalf")
    pair[0].close()
    with pytest.raises(ConnectionError, match="within its answer"):
        quick_answer(pair[1])


def published(channel: bytes, payload: bytes) -> bytes:
    return pack(b"message", channel, payload)


@pytest.mark.parametrize("payload", [b"", b"\r\n" * 2_500, published(b"other", b"")], ids=range(3))
def test_published_message_is_read_and_nothing_beyond_it(pair: Pair, payload: bytes):
    pair[0].sendall(published(b"bell", payload) + b"next")
    assert (quick_message(pair[1]), pair[1].recv(100)) == ((b"bell", payload), b"next")


@pytest.mark.parametrize(
    "sent",
    [
        published(b"bell", b"job")[:-1],
        published(b"bell", b"job")[:20],
        published(b"bell", bytes(9_000)),
        published(b"a\r\n$0\r\n\r\n", b""),
        pack(b"pong", b""),
        pack(b"subscribe", b"bell", b"1"),
        b"-ERR no\r\n",
    ],
    ids=range(7),
)
def test_partial_message_is_left_untouched(pair: Pair, sent: bytes):
    pair[0].sendall(sent)
    assert (quick_message(pair[1]), pair[1].recv(10_000)) == (None, sent)
