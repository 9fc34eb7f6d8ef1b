"""Passwords, tokens and certificates are renewed while programs and nodes run: they go on by the files as they are."""

from __future__ import annotations

import os
from contextlib import closing, contextmanager

import canaries
import psycopg
import pytest
import servers
import trustme
from clikit import Place
from kit import eventually
from servers import mariadbserver
from servers.process import HOST

import callboard
from callboard.backends.clock import SystemClock
from callboard.config.stores import open_cluster
from callboard.core.errors import ClusterUnavailable, QueueError, StoreUnavailable

WAIT_S = 40.0


@callboard.job(name="rotated_work")
def work() -> None:
    """Nothing."""


def sql(connect, statement):
    """The server knows the new password; then it is started again, as a failover would end all connections."""

    def rotate(server, new):
        with closing(connect(server.url)) as connection, connection.cursor() as cursor:
            cursor.execute(statement.format(new))
        again(server, new)

    return rotate


def again(server, new):
    """Its settings have the password."""
    server.stop()
    server.password = new
    server.start()


ROTATE = {
    "postgresql": sql(lambda url: psycopg.connect(url, autocommit=True), "ALTER ROLE callboard PASSWORD '{}'"),
    "mariadb": sql(mariadbserver.connect, "SET PASSWORD = PASSWORD('{}')"),
    "redis": again,
}


def secret_file(folder, address):
    """As Kubernetes mounts one: a link to a link, of which one is replaced."""
    version = folder / f"..{os.urandom(4).hex()}"
    version.mkdir()
    (version / "address").write_text(f"{address}\n")
    (version / "address").chmod(0o600)
    (folder / "..next").symlink_to(version.name)
    (folder / "..next").replace(folder / "..data")
    if not (folder / "address").is_symlink():
        (folder / "address").symlink_to("..data/address")
    return folder / "address"


def answers(operation, error):
    """Return the call's result once the dead connections are replaced."""

    def ask():
        try:
            return [operation()]
        except error:
            return []

    return eventually(ask, WAIT_S, "it answers by the new login")[0]


@pytest.fixture(params=ROTATE)
def server(request):
    with getattr(servers, request.param)() as one:
        yield one


@pytest.mark.ci
def test_a_program_and_its_cluster_find_the_new_password(server, tmp_path, monkeypatch):
    monkeypatch.setenv("CALLBOARD_STORE_FILE", str(secret_file(tmp_path, server.url)))
    with closing(callboard.driver()) as queue, closing(open_cluster(server.url, SystemClock())) as cluster:
        queue.push(work.bind())
        assert cluster.leader() is None
        ROTATE[server.name](server, canaries.made())
        with pytest.raises(QueueError):
            queue.push(work.bind())
        secret_file(tmp_path, server.url)
        assert queue.job(answers(lambda: queue.push(work.bind()), StoreUnavailable)).state == "ready"
        assert answers(cluster.leader, ClusterUnavailable) is None


APP = """
import callboard

@callboard.job
def last() -> int:
    return 7

@callboard.job(max_attempts=1)
def first() -> str:
    return last.push()
"""


@pytest.mark.slow
def test_a_node_and_what_its_jobs_push_find_it_too(server, tmp_path, monkeypatch):
    """In a worker process that has pushed by the old password, and in one that pushes for the first time."""
    (tmp_path / "rotating.py").write_text(APP)
    monkeypatch.chdir(tmp_path)
    place = Place(tmp_path)
    settings = tmp_path / "callboard.toml"

    def write():
        settings.write_text(f'store = "{server.url}"\n')
        settings.chmod(0o600)

    def run(name):
        first = place.ok("push", "first", "--queue", name).strip()
        with closing(callboard.connect(server.url)) as queue:
            return queue.result(queue.result(first, timeout=WAIT_S), timeout=WAIT_S)

    write()
    with place.node(app="rotating", CALLBOARD_QUEUES="default:1 unused:1"):
        assert run("default") == 7
        ROTATE[server.name](server, canaries.made())
        write()
        assert run("default") == 7
        assert run("unused") == 7


@contextmanager
def etcd():
    with servers.etcd() as server:

        def rotate():
            from etcd3 import etcdrpc  # noqa: PLC0415 - this server's alone

            with server.channel() as channel:
                auth = etcdrpc.AuthStub(channel)
                token = auth.Authenticate(etcdrpc.AuthenticateRequest(name=server.user, password=server.password))
                server.password = canaries.made()
                auth.UserChangePassword(
                    etcdrpc.AuthUserChangePasswordRequest(name=server.user, password=server.password),
                    metadata=(("token", token.token),),
                )

        yield lambda: server.url, rotate


@contextmanager
def consul():
    with servers.consul() as server:

        def token():
            return server.ask("acl/token", {"Policies": [{"Name": "global-management"}]}, "PUT")

        tokens = [token()]

        def rotate():
            tokens.append(token())
            server.ask(f"acl/token/{tokens[0]['AccessorID']}", verb="DELETE")

        yield lambda: f"consul://{canaries.keep(tokens[-1]['SecretID'])}@{HOST}:{server.port}", rotate


@contextmanager
def zookeeper():
    with servers.zookeeper(sasl=True) as server:
        yield lambda: server.url, lambda: again(server, canaries.made())


@pytest.mark.slow
@pytest.mark.parametrize("kind", [etcd, consul, zookeeper])
def test_a_cluster_of_its_own_finds_the_new_login(kind, tmp_path, monkeypatch):
    with kind() as (url, rotate):
        monkeypatch.setenv("CALLBOARD_CLUSTER_FILE", str(secret_file(tmp_path, url())))
        with closing(open_cluster(url(), SystemClock())) as cluster:
            assert cluster.leader() is None
            rotate()
            secret_file(tmp_path, url())
            assert answers(cluster.leader, ClusterUnavailable) is None


def renew(folder):
    """Certificates for server and client, by a new authority."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(folder / "ca.pem")
    for name in ("server", "client"):
        made = authority.issue_cert(HOST, "localhost")
        (folder / f"{name}.pem").write_bytes(b"".join(pem.bytes() for pem in made.cert_chain_pems))
        (folder / f"{name}.key").write_bytes(made.private_key_pem.bytes())


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["etcd", "consul", "redis"])
def test_certificates_by_a_new_authority_are_read_again(kind):
    more = {"client_certificates": True} if kind == "etcd" else {}
    with getattr(servers, kind)(tls=True, **more) as server:
        files = {"ca": "ca.pem", **({"cert": "client.pem", "key": "client.key"} if more else {})}
        options = "&".join(f"{name}={server.folder}/{file}" for name, file in files.items())
        with closing(open_cluster(f"{server.url.partition('?')[0]}?{options}", SystemClock())) as cluster:
            received = []
            cluster.subscribe(received.append)
            server.stop()
            renew(server.folder)
            server.start()
            assert answers(cluster.leader, ClusterUnavailable) is None
            answers(lambda: cluster.broadcast(b"x"), ClusterUnavailable)
            eventually(lambda: b"x" in received, WAIT_S, "who listens connects anew, too")
