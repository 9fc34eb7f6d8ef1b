"""gRPC over HTTP/2 to etcd: kept connections, large messages, and servers that are silent or no etcd."""

import os
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from uuid import uuid4

import etcdkit
import pinned
import pytest
import servers
from awake import awake_at_most
from etcd3 import etcdrpc
from etcdkit import WAIT_S
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import StreamEnded
from hyperframe.frame import GoAwayFrame
from kit import eventually
from servers.process import HOST

from callboard.backends.cluster.etcd import connection
from callboard.backends.cluster.etcd import requests as ask
from callboard.backends.cluster.etcd.channel import CONNECTIONS_MAX, Channel
from callboard.backends.cluster.etcd.connection import CallFailed

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def server():
    with servers.etcd(users=False) as started:
        yield started


@pytest.fixture
def channel(server):
    with closing(Channel(HOST, server.port, None, etcdkit.TIMEOUT_S)) as made:
        yield made


def put_and_get(channel, value, timeout_s=WAIT_S):
    key = uuid4().hex.encode()
    request = etcdrpc.TxnRequest(success=[ask.put(key, value), ask.get(key)])
    return channel.call("KV/Txn", request, etcdrpc.TxnResponse, timeout_s).responses[1].response_range.kvs[0].value


def watch(channel, read=list, timeout_s=600.0):
    requests = [ask.watch(b"nothing", prefix=False)]
    return channel.stream("Watch/Watch", requests, etcdrpc.WatchResponse, timeout_s, "", read)


def connections(channel):
    return [slot.connection for slot in channel._slots if slot.connection]


def test_one_connection_carries_calls_of_any_size_and_cancelled_streams(channel):
    put_and_get(channel, b"")
    [first] = connections(channel)
    for size in (1, 16_384, 65_535, *[1_000_000] * 10):  # past a frame, and each window of both directions
        assert put_and_get(channel, b"x" * size) == b"x" * size
        assert watch(channel, next).created
    assert connections(channel) == [first]


def test_many_threads_share_few_connections_and_each_gets_its_own_answer(server, monkeypatch):
    opened, greet = [], connection.Connection.greet
    monkeypatch.setattr(connection.Connection, "greet", lambda self, end_s: (opened.append(self), greet(self, end_s)))
    values, together = [b"%d" % number for number in range(200)], threading.Barrier(100)

    def call(value):
        together.wait(WAIT_S)
        return put_and_get(channel, value)

    with closing(Channel(HOST, server.port, None, WAIT_S)) as channel, ThreadPoolExecutor(100) as threads:
        assert list(threads.map(call, values)) == values
    assert len(opened) <= CONNECTIONS_MAX
    assert [one.socket.fileno() for one in opened] == [-1] * len(opened)


def test_the_wait_for_a_connection_does_not_count_while_the_server_answers(channel):
    """The first caller's slow reading takes the second's whole timeout."""
    del channel._slots[1:]
    reading = threading.Event()

    def read(_):
        reading.set()
        time.sleep(1.2)  # past the other's deadline, which only the clock tells

    with ThreadPoolExecutor(1) as threads:
        first = threads.submit(watch, channel, read)
        assert reading.wait(WAIT_S)
        assert put_and_get(channel, b"x", timeout_s=1.0) == b"x"
        first.result()


def test_callers_that_wait_for_a_hanging_server_fail_together(server, channel):
    put_and_get(channel, b"before")
    del channel._slots[1:]
    server.pause()
    try:
        with awake_at_most(5.0), ThreadPoolExecutor(40) as threads:
            calls = [threads.submit(put_and_get, channel, b"x", 0.5) for _ in range(40)]
    finally:
        server.resume()
    assert all(isinstance(call.exception(), CallFailed) for call in calls)


INTERRUPTED = """
import random, signal, sys
import callboard

def interrupt(*_):
    global armed
    if armed:  # a signal may come after its round
        armed = False
        raise KeyboardInterrupt

random.seed(1)
signal.signal(signal.SIGALRM, interrupt)
with callboard.cluster_from_url(sys.argv[1]) as cluster:
    cluster.register("member")
    for _ in range(1_000):
        try:
            armed = True
            signal.setitimer(signal.ITIMER_REAL, random.uniform(0.0001, 0.003))
            while signal.getitimer(signal.ITIMER_REAL)[0]:
                cluster.nodes()
            armed = False
        except KeyboardInterrupt:
            pass
        assert [one.node for one in cluster.nodes()] == ["member"]
"""


@pytest.mark.linux
def test_ctrl_c_at_any_moment_spoils_no_later_call(server):
    subprocess.run([sys.executable, "-c", INTERRUPTED, f"{server.url}?name=interrupted"], timeout=60, check=True)


GREEN = """
import sys
from gevent import monkey

monkey.patch_all(thread=sys.argv[2] == "all")
import gevent, threading, callboard

with callboard.cluster_from_url(sys.argv[1]) as cluster:
    received = threading.Event()
    cluster.subscribe(lambda _: received.set())
    cluster.broadcast(b"hello")
    assert received.wait(20)
    gevent.joinall([gevent.spawn(cluster.nodes) for _ in range(50)], raise_error=True)
    assert gevent.get_hub().threadpool.apply(cluster.nodes) == ()
"""


@pytest.mark.slow
@pytest.mark.parametrize("patched", ["all", "sockets"])
def test_greenlets_and_real_threads_share_a_cluster(server, patched):
    command = [sys.executable, "-c", GREEN, f"{server.url}?name={patched}", patched]
    env = os.environ | {"PYTHONPATH": pinned.packages("gunicorn")}  # it has gevent
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (0, "")


EVENTLET = """
import sys, warnings

warnings.simplefilter("ignore")  # that eventlet is deprecated
import eventlet

eventlet.monkey_patch()
import threading, callboard

with callboard.cluster_from_url(sys.argv[1]) as cluster:
    received = threading.Event()
    cluster.subscribe(lambda _: received.set())
    cluster.broadcast(b"hello")
    assert received.wait(20)
"""


@pytest.mark.linux
def test_a_cluster_that_listens_closes_under_eventlet(server):
    command = [sys.executable, "-c", EVENTLET, f"{server.url}?name=eventlet"]
    env = os.environ | {"PYTHONPATH": pinned.packages("broker-addons")}  # it has eventlet
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_a_request_that_is_refused_before_it_is_sent_whole_says_why(channel):
    with pytest.raises(CallFailed, match=r"RESOURCE_EXHAUSTED .*larger than max"):
        put_and_get(channel, b"x" * 8_000_000)
    assert put_and_get(channel, b"next") == b"next"


def test_an_answer_over_the_limit_is_refused(channel, monkeypatch):
    monkeypatch.setattr(connection, "ANSWER_MAX_BYTES", 1_000)
    with pytest.raises(CallFailed, match=r"RESOURCE_EXHAUSTED .*larger than max"):
        put_and_get(channel, b"x" * 1_000)


@pytest.mark.parametrize("late_s", [0.0, WAIT_S])
def test_a_stream_ends_at_its_deadline(channel, monkeypatch, late_s):
    """If this process wakes late, the server's own error comes first, with another status."""
    read = connection.Connection._read
    monkeypatch.setattr(connection.Connection, "_read", lambda self, wait_s: read(self, wait_s + late_s))
    with pytest.raises(CallFailed, match="DEADLINE_EXCEEDED"):
        watch(channel, timeout_s=0.2)


def test_closing_ends_a_stream_that_waits(channel):
    with ThreadPoolExecutor(1) as threads:
        reading = threads.submit(watch, channel)
        eventually(lambda: connections(channel), WAIT_S, "the stream has begun")
        channel.close()
        assert isinstance(reading.exception(WAIT_S), CallFailed)


def test_a_stream_notices_a_server_that_hangs(server, channel, monkeypatch):
    monkeypatch.setattr(connection, "PING_S", 0.1)
    try:
        with pytest.raises(CallFailed, match="UNAVAILABLE no answer to a ping"):
            watch(channel, lambda answers: [server.pause() for _ in answers])
    finally:
        server.resume()


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_restart_of_the_server_fails_no_later_call(server, channel, end):
    put_and_get(channel, b"before")
    getattr(server, end)()
    server.start()
    assert put_and_get(channel, b"after") == b"after"


def test_a_silent_ip_address_of_a_name_is_passed_over(server, monkeypatch):
    with socket.create_server((HOST, 0)) as silent, closing(Channel("etcd.test", 1, None, 2.0)) as channel:
        ports = (silent.getsockname()[1], server.port)
        found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (HOST, port)) for port in ports]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
        assert put_and_get(channel, b"x") == b"x"


def test_a_name_that_is_no_host_s_is_unavailable():
    with closing(Channel("a..b", 1, None, WAIT_S)) as channel, pytest.raises(CallFailed, match="can't look up a"):
        put_and_get(channel, b"x")


@contextmanager
def other_server(serve):
    """Yield a channel to a server that has `serve` answer its one connection."""
    with socket.create_server((HOST, 0)) as listener:

        def accept():
            with listener.accept()[0] as sock:
                serve(sock)

        thread = threading.Thread(target=accept, daemon=True)
        thread.start()
        with closing(Channel(HOST, listener.getsockname()[1], None, WAIT_S)) as channel:
            yield channel
        thread.join(WAIT_S)


def await_request(sock):
    protocol = H2Connection(H2Configuration(client_side=False))
    protocol.initiate_connection()
    while not any(isinstance(event, StreamEnded) for event in protocol.receive_data(sock.recv(65_536))):
        sock.sendall(protocol.data_to_send())
    return protocol


def test_a_call_is_finished_on_a_connection_that_the_server_retires():
    """As nginx does after 1,000 calls. A repeated `release_lock` would say that the lock was not held."""
    retired = threading.Event()

    def serve(sock):
        protocol = await_request(sock)
        protocol.send_headers(1, [(":status", "200")])
        protocol.send_data(1, bytes(5))
        protocol.send_headers(1, [("grpc-status", "0")], end_stream=True)
        sock.sendall(GoAwayFrame(last_stream_id=1).serialize() + protocol.data_to_send())
        retired.wait(WAIT_S)

    with other_server(serve) as channel:
        assert channel.call("KV/Txn", etcdrpc.TxnRequest(), etcdrpc.TxnResponse, WAIT_S) == etcdrpc.TxnResponse()
        assert not connections(channel)[0].is_usable()
        retired.set()


def test_a_server_of_another_protocol_is_unavailable():
    def serve(sock):
        sock.recv(65_536)
        sock.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    with other_server(serve) as channel, pytest.raises(CallFailed, match=f"UNAVAILABLE can't connect to {HOST}"):
        put_and_get(channel, b"x")


@pytest.mark.parametrize(
    ("status", "body", "trailers", "expected"),
    [
        ("503", b"<html>", [], "UNAVAILABLE the HTTP status is 503"),
        ("200", bytes(5), [], "INTERNAL the answer has no gRPC status"),
        ("200", b"", [("grpc-status", "0")], "INTERNAL .* exactly one answer"),
        ("200", bytes(10), [("grpc-status", "0")], "INTERNAL .* exactly one answer"),
        ("200", b"\0\0\0\0\1\xff", [("grpc-status", "0")], "UNAVAILABLE the answer is not valid gRPC"),
        ("200", bytes(5), [("grpc-status", "7"), ("grpc-message", "no%20way%0A")], r"PERMISSION_DENIED no way[^\n]*\Z"),
    ],
)
def test_an_answer_that_is_no_success_is_an_error(status, body, trailers, expected):
    def serve(sock):
        protocol = await_request(sock)
        protocol.send_headers(1, [(":status", status)])
        protocol.send_data(1, body, end_stream=not trailers)
        if trailers:
            protocol.send_headers(1, trailers, end_stream=True)
        sock.sendall(protocol.data_to_send())

    with other_server(serve) as channel, pytest.raises(CallFailed, match=expected):
        put_and_get(channel, b"x")
