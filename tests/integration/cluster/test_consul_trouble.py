"""A Consul that is killed, stopped, replaced, guarded by tokens and TLS, or no Consul at all."""

from __future__ import annotations

import http.server
import logging
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from urllib.parse import urlsplit

import pytest
import servers
from awake import awake_at_most
from kit import eventually
from servers import shared
from servers.proxy import Proxy, through

from callboard.backends.cluster.consul import open_consul_cluster
from callboard.backends.cluster.consul.address import parse_address
from callboard.backends.cluster.consul.client import ConsulClient
from callboard.core.errors import ClusterUnavailable
from callboard.core.records import NodeInfo

WAIT_S = 30.0
TTL_S = 3.0
POLICY = """
key_prefix "callboard/" { policy = "write" }
service_prefix "callboard-" { policy = "write" }
session_prefix "" { policy = "write" }
node_prefix "" { policy = "read" }
"""
"""As in docs/reference/servers.md."""


@pytest.fixture
def opened():
    """Opens clusters; closes them at the end."""
    with ExitStack() as cleanup:

        def make(url, **options):
            cluster = open_consul_cluster(url, **options)
            cleanup.callback(cluster.close)
            return cluster

        yield make


def tried(call):
    """Return the call's result, or None while there is no answer."""
    try:
        return call()
    except ClusterUnavailable:
        return None


@pytest.mark.slow
def test_after_a_request_without_an_answer_no_idle_connection_is_used():
    """Whatever took the one has most likely taken them too, and each would cost a timeout."""
    url = shared.url("consul")
    with (
        closing(Proxy(urlsplit(url).port)) as proxy,
        closing(ConsulClient(parse_address(through(url, proxy.port)), 0.5)) as client,
        ThreadPoolExecutor(4) as threads,
    ):

        def four_at_once():
            """The connections that were used by then."""
            proxy.delay_s = 0.1  # so that each needs one of its own
            list(threads.map(lambda _: client.get("status/leader"), range(4)))
            return set(proxy.round_trips)

        before = four_at_once()
        proxy.cut()
        with pytest.raises(ClusterUnavailable, match=r"no answer within 0\.5 s"):
            client.get("status/leader")
        proxy.heal()
        assert len(four_at_once() - before) == len(before) == 4


@pytest.mark.slow
def test_a_server_that_is_killed_and_started_again_in_mid_lease(opened):
    with servers.consul() as server:
        a, b = opened(server.url), opened(server.url)
        got, hint = [], threading.Event()
        b.subscribe(got.append)
        b.watch(hint.set)
        a.broadcast(b"before")
        eventually(lambda: got == [b"before"], WAIT_S, "it arrives")
        term, name = a.campaign("A", TTL_S), a.cluster_id
        lock = a.acquire_lock("k", "h", 600.0)
        a.register(NodeInfo("n1", "b1"), 600.0)
        server.kill()
        with pytest.raises(ClusterUnavailable, match="can't be reached"):
            a.renew(term, TTL_S)
        hint.clear()
        server.start()
        kept = eventually(lambda: (tried(lambda: a.renew(term, TTL_S)),), WAIT_S, "an answer")[0]
        if kept:  # then it is in force for all, and for its ttl
            assert b.leader() == term
            assert b.campaign("B", TTL_S) is None
        won = eventually(lambda: tried(lambda: b.campaign("B", 600.0)), WAIT_S, "the next leads")
        assert won.number > term.number
        assert a.renew(term, TTL_S) is False
        assert hint.wait(WAIT_S), "the watch goes on"
        assert b.cluster_id == name
        again = tried(lambda: a.acquire_lock("k", "h", 600.0))
        assert again.number >= lock.number
        a.broadcast(b"after")
        eventually(lambda: got == [b"before", b"after"], WAIT_S, "broadcasts go on")
        a.register(NodeInfo("n1", "b1"), 600.0)
        eventually(lambda: b.nodes() == (NodeInfo("n1", "b1"),), WAIT_S, "the member is there")


@pytest.mark.ci
def test_a_server_that_is_stopped_costs_the_timeout_and_holds_nobody_up(opened):
    with servers.consul() as server:
        a = opened(server.url, timeout_s=1.0)
        a.watch(lambda: None)
        term = a.campaign("A", 60.0)
        server.pause()
        with awake_at_most(3.0), pytest.raises(ClusterUnavailable, match=r"no answer within 1\.0 s"):
            a.renew(term, 60.0)
        with awake_at_most(3.0):
            a.close()
        server.resume()


@pytest.mark.slow
def test_a_server_that_lost_its_data_is_noticed(opened):
    with servers.consul() as server, servers.consul(token=server.password) as other:
        a = opened(server.url)
        term = a.campaign("A", 60.0)
        a._keys.client._clients[0].base_uri = f"http://127.0.0.1:{other.port}"
        a._renewals._clients[0].base_uri = f"http://127.0.0.1:{other.port}"
        for call in (a.leader, lambda: a.renew(term, 60.0) or a.leader(), lambda: a.campaign("A", 60.0)):
            with pytest.raises(ClusterUnavailable, match="was emptied or replaced"):
                call()


@pytest.mark.ci
def test_of_several_agents_the_next_is_asked(opened):
    with servers.consul() as server:
        a = opened(server.url.replace("127.0.0.1:", "127.0.0.1:1,127.0.0.1:"))
        term = a.campaign("A", 60.0)
        assert term is not None
        assert a.renew(term, 60.0)
        a.broadcast(b"x")
        a.resign(term)
        assert a.leader() is None
        with pytest.raises(ClusterUnavailable, match=r"can't be reached: .*refused"):
            opened(f"consul://{server.password}@127.0.0.1:1,localhost:2")


@pytest.mark.slow
@pytest.mark.timeout(240)
def test_three_servers_of_which_the_leading_one_is_killed(opened):
    with servers.consul_ensemble() as ensemble:
        a = opened(ensemble.url)
        first = a.campaign("A", 600.0)
        ensemble.leader().kill()
        ensemble.wait()
        b = opened(ensemble.url)
        assert b.cluster_id == a.cluster_id
        held = eventually(lambda: (tried(a.leader),), WAIT_S, "an answer")[0]
        assert held is None or held == first
        a.resign(first)
        term = eventually(lambda: tried(lambda: b.campaign("B", 600.0)), WAIT_S, "the next leads")
        assert term.number > first.number
        assert eventually(lambda: tried(a.leader), WAIT_S, "both see it") == term


@pytest.mark.slow
def test_tokens_the_least_that_is_enough_and_less(opened, caplog):
    with servers.consul() as server, caplog.at_level(logging.DEBUG):
        enough, less = server.token(POLICY), server.token('key_prefix "callboard/" { policy = "write" }')
        a = opened(server.url_of(enough))
        a.register(NodeInfo("n1", "b1"), 600.0)
        a.watch(lambda: None)
        a.broadcast(b"x")
        term = a.campaign("A", 600.0)
        lock = a.acquire_lock("k", "h", 600.0)
        assert a.nodes() == (NodeInfo("n1", "b1"),)
        assert a.renew(term, 600.0)
        a.resign(term)
        assert a.release_lock(lock)
        a.unregister("b1")
        reported = []
        for call in (
            lambda: opened(server.url_of("canary-token")),
            lambda: opened(server.url_of(less)).campaign("A", 9.0),
        ):
            with pytest.raises(ClusterUnavailable) as refused:
                call()
            reported.append(f"{refused.value}\n{refused.value!r}\n{refused.value.__cause__!r}")
        assert "the token may not do this" in reported[1]
        shown = f"{reported}{caplog.text}{vars(a)}{a._client.address!r}"
        for secret in (server.password, enough, less, "canary-token"):
            assert secret not in shown


@pytest.mark.ci
def test_missing_permission_is_not_mistaken_for_a_lost_race(opened):
    with servers.consul() as server:
        assert opened(server.url).leader() is None
        less = opened(
            server.url_of(
                server.token(
                    POLICY.replace(
                        'key_prefix "callboard/" { policy = "write" }', 'key_prefix "callboard/" { policy = "read" }'
                    )
                )
            )
        )
        for call in (lambda: less.campaign("A", 9.0), lambda: less.acquire_lock("k", "h", 9.0)):
            with pytest.raises(ClusterUnavailable, match="token may not"):
                call()


@pytest.mark.slow
def test_an_agent_without_a_leader_is_passed_over(opened):
    """It answers, with HTTP status 500; another one does better."""
    ensemble = servers.consul_ensemble()
    with ExitStack() as ending:
        ending.callback(ensemble.__exit__)
        lonely = ensemble.servers[0].start()
        server = ending.enter_context(servers.consul(token=lonely.password))
        a = opened(f"consul://{lonely.password}@127.0.0.1:{lonely.port},127.0.0.1:{server.port}")
        term = a.campaign("A", 9.0)
        assert term is not None
        assert a.renew(term, 9.0)


@pytest.mark.slow
@pytest.mark.parametrize(("status", "says"), [(429, "limits requests"), (503, "behind a proxy")])
def test_an_agent_that_is_busy_or_stops_is_left(status, says):
    """Consul since 1.14 answers so, and what stands before an agent that ends."""
    handler = type(
        "Handler",
        (Hostile,),
        {"do_GET": lambda self: self.send_error(status), "do_PUT": lambda self: self.send_error(status)},
    )
    with servers.consul() as server, http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as proxy:
        thread = threading.Thread(target=proxy.serve_forever, args=(0.01,))
        thread.start()
        busy = f"consul://{server.password}@127.0.0.1:{proxy.server_port}"
        try:
            with closing(ConsulClient(parse_address(busy), 2.0)) as client:
                for call in (lambda: client.get("kv/x"), lambda: client.put("kv/x")):
                    with pytest.raises(ClusterUnavailable, match=says):
                        call()
            with closing(ConsulClient(parse_address(f"{busy},127.0.0.1:{server.port}"), 2.0)) as client:
                if status == 503:  # nobody knows whether it was done
                    with pytest.raises(ClusterUnavailable, match=says):
                        client.put("kv/x")
                assert client.put("kv/x").data is True
            with closing(ConsulClient(parse_address(f"{busy},127.0.0.1:{server.port}"), 2.0)) as client:
                assert client.get("kv/x").status == 200
        finally:
            proxy.shutdown()
            thread.join()


@pytest.mark.slow
def test_a_load_balancer_before_agents_is_named(opened, caplog):
    with servers.consul_ensemble() as ensemble, closing(Proxy(ensemble.servers[0].port)) as balancer:
        a = opened(f"consul://{ensemble.servers[0].password}@127.0.0.1:{balancer.port}")
        term = a.campaign("A", 9.0)
        balancer._target = ensemble.servers[1].port
        for transport in a._renewals._transports:
            transport.close()
        assert not a.renew(term, 9.0)
        assert "load balancer" in caplog.text


@pytest.mark.slow
def test_tls_checks_who_answers(opened, tmp_path):
    import trustme  # noqa: PLC0415 - only who uses TLS needs it

    with servers.consul(tls=True) as server:
        a = opened(server.url)
        assert a.campaign("A", 60.0) is not None
        a.watch(lambda: None)
        stranger = tmp_path / "ca.pem"
        trustme.CA().cert_pem.write_to_path(str(stranger))
        for wrong in (server.url.replace(str(server.ca), str(stranger)), server.url.partition("?")[0]):
            with pytest.raises(ClusterUnavailable, match=r"(?i)certificate"):
                opened(wrong)
        with pytest.raises(ClusterUnavailable, match="HTTP request to an HTTPS server"):
            opened(server.url.partition("?")[0].replace("consuls:", "consul:"))


@pytest.mark.ci
def test_a_datacenter_is_the_agents_own(opened):
    with servers.consul() as server:
        assert opened(f"{server.url}dc=dc1").leader() is None
        with pytest.raises(ClusterUnavailable):
            opened(f"{server.url}dc=elsewhere")


@pytest.mark.slow
def test_the_environments_word_does_not_count(opened, monkeypatch):
    with servers.consul() as server:
        for name, value in {
            "CONSUL_HTTP_ADDR": "127.0.0.1:1",
            "CONSUL_HTTP_TOKEN": "other",
            "HTTP_PROXY": "http://127.0.0.1:1",
            "http_proxy": "http://127.0.0.1:1",
            "CONSUL_HTTP_SSL": "true",
        }.items():
            monkeypatch.setenv(name, value)
        assert opened(server.url).leader() is None


class Hostile(http.server.BaseHTTPRequestHandler):
    """No Consul."""

    seen: list[tuple[str, str | None]]
    how = ""

    def do_GET(self):
        self.seen.append((self.path, self.headers.get("X-Consul-Token")))
        if self.how == "redirects":
            self.send_response(307)
            self.send_header("Location", f"http://127.0.0.1:{self.server.server_port}/elsewhere")
            self.send_header("Content-Length", "0")
            self.end_headers()
            return
        self.send_response(200)
        self.end_headers()
        body = {"deep": b"[" * 100_000, "long": b" " * (17 << 20), "text": b"<html>", "other": b'{"a": 1}'}[self.how]
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.mark.parametrize("how", ["redirects", "deep", "long", "text", "other"])
def test_non_consul_server_is_refused_and_gets_the_token_once(opened, how):
    handler = type("Handler", (Hostile,), {"how": how, "seen": []})
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            with pytest.raises(
                ClusterUnavailable, match="16,777,216 bytes" if how == "long" else "cluster on consul://"
            ):
                opened(f"consul://canary@127.0.0.1:{server.server_port}")
        finally:
            server.shutdown()
            thread.join()
    assert not [path for path, _ in handler.seen if "elsewhere" in path]
