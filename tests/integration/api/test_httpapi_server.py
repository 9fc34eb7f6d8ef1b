"""The HTTP API on a socket: open streams, the command, each store, and outages."""
# ruff: noqa: F811 - fixtures are imported

from __future__ import annotations

import os
import shutil
import signal
import socket
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import apijobs
import httpx
import pytest
import servers
from apikit import DEADLINE_S, KEY, api_key, bearer, events, make_api, queue, served  # noqa: F401 - fixtures
from clikit import Place
from kit import eventually
from servers import shared

import callboard
from callboard import testing
from callboard.api import service, sse
from callboard.backends.system import raise_file_limit
from callboard.config.stores import migrate_store
from callboard.core.revocations import revoke
from callboard.web.server import WebServer


def client(url, headers=None):
    return httpx.Client(
        base_url=url,
        headers=headers or bearer(),
        timeout=DEADLINE_S + 10,
        trust_env=False,
        limits=httpx.Limits(max_keepalive_connections=0),  # a reuse would race the idle timeout
        verify=False,  # noqa: S501 - there is no TLS, and loading certificates takes long
    )


@pytest.fixture
def live(queue, make_api, monkeypatch):
    """A client of a server in this process, which allows one stream and has the sleeping job `a`."""
    monkeypatch.setattr(service, "TICK_S", 0.02)
    monkeypatch.setattr(service, "REVOCATIONS_S", 0.02)
    queue.push(apijobs.ask.bind(), id="a")
    testing.drain(queue)
    server = WebServer(api := make_api(streams_max=1), "127.0.0.1:0")
    server.start()
    with client(server.url) as http:
        http.quotas = api._service.quotas
        yield http
    api.close()
    server.stop()


@contextmanager
def following(http, job_id):
    """Yield a stream's further events, once its job has said hello and waits."""
    with http.stream("GET", f"/v1/jobs/{job_id}/stream") as response:
        coming = events(response.iter_lines())
        assert dict(next(coming)[:2] for _ in range(2)) == {
            "message": {"step": "hello", "value": "hello\nacme"},
            "waiting": {"for": "event", "name": "approved", "until": None},
        }
        yield coming


@contextmanager
def raw_request(url, path):
    with socket.create_connection(("127.0.0.1", urlsplit(str(url)).port), DEADLINE_S) as peer:
        peer.sendall(f"GET {path} HTTP/1.1\r\nHost: api\r\n\r\n".encode())
        yield peer


def read_until(peer, wanted):
    data = b""
    while wanted not in data:
        data += (part := peer.recv(4096))
        assert part, data


@pytest.mark.parametrize("why", ["Revoked", "Expired"])
def test_an_open_stream_ends_with_its_token(live, queue, monkeypatch, why):
    with following(live, "a") as coming:
        if why == "Revoked":
            revoke(queue.store, "shop", service.now_ms())
        else:
            monkeypatch.setattr(service, "now_ms", lambda: 1 << 60)
        assert [(one.name, one.data["error"]) for one in coming] == [("problem", why)]


@pytest.mark.parametrize("route", ["stream", "result?wait=60"])
def test_a_client_that_leaves_frees_its_place(live, queue, route):
    with raw_request(live.base_url, f"{queue.link('a')}/{route}"):
        eventually(lambda: live.quotas.open, 30, "it is open")
        assert live.get(f"/v1/jobs/a/{route}").json()["error"] == "TooManyStreams"
        assert live.get("/v1/jobs/a/result").status_code == 202
    eventually(lambda: not live.quotas.open, 30, "it is closed")


def test_an_idle_stream_gets_comments(live, queue, monkeypatch):
    monkeypatch.setattr(sse, "KEEPALIVE_S", 0.01)
    with raw_request(live.base_url, f"{queue.link('a')}/stream") as peer:
        read_until(peer, b": keep-alive\n\n")


def test_responses_do_not_wait_for_acknowledgements(make_api):
    server = WebServer(make_api(), "127.0.0.1:0")
    with raw_request(server.url, "/"), server._socket.accept()[0] as accepted:
        server.stop()
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


@callboard.job(name="httpapi.flood")
def flood():
    for _ in range(100):
        callboard.current_job().emit("\0" * 60_000)  # six times as much in JSON


def test_a_reader_that_takes_nothing_is_closed(live, queue, monkeypatch, caplog):
    monkeypatch.setattr(sse, "SEND_TIMEOUT_S", 0.05)
    link = queue.link(queue.push(flood.bind()))
    testing.drain(queue)
    with raw_request(live.base_url, f"{link}/stream"):
        eventually(lambda: "read nothing" in caplog.text and not live.quotas.open, 30, "it is closed")


@pytest.fixture
def place(tmp_path):
    shutil.copy(apijobs.__file__, tmp_path / "offered.py")
    made = Place(tmp_path)
    made.env["CALLBOARD_API_KEY"] = KEY
    return made


@pytest.fixture
def url(store, place):
    with ExitStack() as stack:
        if store == "sealed":
            place.env["CALLBOARD_PAYLOAD_KEY"] = "p" * 32
        found = (
            f"sqlite:///{place.folder}/callboard.db"
            if store in ("sqlite", "sealed")
            else stack.enter_context(
                shared.redis_database() if store == "redis" else shared.database(store, migrate_store)
            )
        )
        place.env["CALLBOARD_STORE"] = found
        yield found


def test_the_command_refuses_what_can_not_work(place):
    for args, env, words in [
        ((), {"CALLBOARD_API_KEY": ""}, "set CALLBOARD_API_KEY"),
        (("token", "--read"), {}, "would permit nothing"),
        (("--store", "sqlite:///other.db", "revoke", "a"), {}, "after `revoke`"),
        (("revoke", bearer()["Authorization"].split()[1]), {}, "not the token"),
    ]:
        done = place.run("api", *args, **env)
        assert (done.code, words in done.err) == (2, True), done


@pytest.mark.slow
@pytest.mark.commit("sqlite")
@pytest.mark.parametrize("store", ["sqlite", "sealed", "postgresql", "mariadb", "mysql", "redis"])
@pytest.mark.usefixtures("url")
def test_a_tenant_s_job_on_a_node(place):
    token = place.ok("api", "token", "--push", "http.*", "--read", "--send", "approved", "--tenant", "acme").strip()
    with (
        served(place, "--app", "offered") as server,
        place.node(app="offered"),
        client(server.url, {"Authorization": f"Bearer {token}", "Idempotency-Key": "k"}) as http,
    ):
        first, again = (http.post("/v1/jobs", json={"job": "http.ask"}).json() for _ in range(2))
        assert (first["created"], again) == (True, {"id": first["id"], "created": False})
        job = f"/v1/jobs/{first['id']}"
        pushed = http.get(job).json()["times"]["pushed"]
        with following(http, first["id"]) as coming:
            assert http.post(f"{job}/events/approved", json=5).json() == {"accepted": True}
            assert http.get(f"{job}/result?wait=60").json() == {"value": 5}
            assert [one.data for one in coming] == [{"step": "bye", "value": "bye"}, {"state": "completed"}]
        assert [http.get(job + more).status_code for more in ("", "%20", "%00", "%ff", "x" * 280)] == [200] + [404] * 4
        assert http.get(job).json()["times"]["pushed"] == pushed, "links depend on it"
        assert http.get(job, headers=bearer(tenant="other")).status_code == 404
        place.ok("api", "revoke", "default")
        eventually(lambda: http.get(job).status_code == 401, DEADLINE_S, "the token is refused")
    changes = place.ok("changes")
    assert "token default pushed 1 job" in changes
    assert "revoked the tokens named default" in changes
    assert f"token default sent the event 'approved' to job {first['id']}" in "".join(server.log)


@pytest.mark.slow
def test_a_job_makes_a_link_though_the_key_is_hidden_from_it(place):
    (place.folder / "mailer.py").write_text("""
import os, callboard
@callboard.job
def mail():
    return os.environ.get("CALLBOARD_API_KEY"), callboard.connect().link(callboard.current_job().job_id)
""")
    with (
        served(place, "--app", "mailer") as server,
        place.node(app="mailer", CALLBOARD_API_URL=server.url),
        client(server.url, bearer(push=["mail"])) as http,
    ):
        http.post("/v1/jobs", json={"job": "mail", "id": "m"})
        key, link = http.get("/v1/jobs/m/result?wait=60").json()["value"]
        assert (key, http.get(link).json()["id"]) == (None, "m")


@pytest.mark.slow
def test_an_outage_of_the_store_is_503_and_a_repeated_push_makes_one_job(place):
    with servers.redis() as redis, ExitStack() as stack:
        place.env["CALLBOARD_STORE"] = redis.url
        server = stack.enter_context(served(place, "--app", "offered"))
        http, body = stack.enter_context(client(server.url)), {"job": "http.add", "args": {"a": 1}}
        assert http.post("/v1/jobs", json=body).status_code == 201
        os.kill(redis.pid, signal.SIGSTOP)
        try:
            refused = http.post("/v1/jobs", json=body)
        finally:
            os.kill(redis.pid, signal.SIGCONT)
        assert (refused.status_code, refused.headers["retry-after"]) == (503, "1")
        assert "127.0.0.1" not in refused.text
        body["id"] = refused.json().get("id", "was-not-sent")
        eventually(lambda: http.post("/v1/jobs", json=body).is_success, DEADLINE_S, "the push succeeds")
        assert stack.enter_context(callboard.connect(redis.url)).store.counts()[0].ready == 2


def connections_to(pid, port):
    ours = {os.path.realpath(one).rpartition("[")[2][:-1] for one in Path(f"/proc/{pid}/fd").iterdir()}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    return len({row[9] for row in rows if row[2].endswith(f":{port:04X}")} & ours)


@pytest.mark.slow
@pytest.mark.linux
@pytest.mark.timeout(600)
@pytest.mark.parametrize("store", ["postgresql", "redis"])
def test_a_thousand_streams_share_a_few_connections(place, url, record_property):
    raise_file_limit()
    with callboard.connect(url) as queue, served(place) as server, ExitStack() as stack:
        ids, peers = queue.push_many(apijobs.ask.bind() for _ in range(1_001)), []
        for job_id in ids:
            peers.append(stack.enter_context(raw_request(server.url, f"{queue.link(job_id)}/stream")))
            read_until(peers[-1], b"id: start" if len(peers) <= 1_000 else b"TooManyStreams")
        with place.node(app="offered"):
            for peer in peers[:-1]:
                read_until(peer, b"hello")
        count = connections_to(server.process.pid, urlsplit(url).port)
        record_property("figures", f"1,000 streams: {count} connections to the store")
        assert 1 <= count <= 10
