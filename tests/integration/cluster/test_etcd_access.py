"""The cluster on etcd: users, TLS, several servers; no secret is shown."""

import logging
from contextlib import closing
from uuid import uuid4

import etcdkit
import pytest
import servers
from etcdkit import WAIT_S, node, works
from kit import eventually

from callboard.backends.cluster.etcd import open_etcd_cluster
from callboard.backends.cluster.etcd import requests as ask
from callboard.backends.cluster.etcd.connection import CallFailed
from callboard.core.errors import ClusterUnavailable, QueueError

server = etcdkit.server
opened = etcdkit.opened


@pytest.fixture(scope="module")
def tls():
    """A server that speaks TLS alone and asks clients for a certificate."""
    with servers.etcd(tls=True, client_certificates=True) as started:
        yield started


@pytest.mark.ci
def test_tls_with_a_client_certificate_user_and_password(tls):
    files = f"?ca={tls.ca}&cert={tls.folder}/client.pem&key={tls.folder}/client.key"
    with closing(open_etcd_cluster(tls.url_of("limited") + files)) as cluster:
        got = []
        cluster.subscribe(got.append)
        term = cluster.campaign("A", 9.0)
        assert cluster.renew(term, 9.0)
        cluster.broadcast(b"x")
        eventually(lambda: got == [b"x"], WAIT_S, "the broadcast arrives")


@pytest.mark.ci
def test_without_a_ca_the_system_s_authorities_apply(tls, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(tls.ca))
    with closing(open_etcd_cluster(f"{tls.url}?cert={tls.folder}/client.pem&key={tls.folder}/client.key")) as cluster:
        assert cluster.nodes() == ()


@pytest.mark.ci
def test_certificates_that_are_gone_still_serve_new_connections(tls, tmp_path, caplog):
    files = {"ca": "ca.pem", "cert": "client.pem", "key": "client.key"}
    copies = {option: (tls.folder / name).copy_into(tmp_path) for option, name in files.items()}
    options = "&".join(f"{option}={path}" for option, path in copies.items())
    with closing(open_etcd_cluster(f"{tls.url}?name=gone&{options}")) as cluster:
        copies["key"].unlink()
        assert cluster.renew(cluster.campaign("A", 9.0), 9.0)  # renewals have a connection of their own
    assert "certificates can't be read again" in caplog.text


@pytest.mark.ci
@pytest.mark.parametrize("change", ["no ca", "another ca", "no certificate", "in the clear"])
def test_untrusted_peer_is_refused(tls, change, tmp_path):
    import trustme  # noqa: PLC0415 - for this test alone

    other = tmp_path / "ca.pem"
    trustme.CA().cert_pem.write_to_path(other)
    own = f"&cert={tls.folder}/client.pem&key={tls.folder}/client.key"
    url = {
        "no ca": f"{tls.url}?{own[1:]}",
        "another ca": f"{tls.url}?ca={other}{own}",
        "no certificate": f"{tls.url}?ca={tls.ca}",
        "in the clear": tls.url.replace("etcds:", "etcd:"),
    }[change]
    with pytest.raises(ClusterUnavailable) as refused:
        open_etcd_cluster(url, 1.0).close()
    assert tls.password not in str(refused.value)


@pytest.mark.parametrize("secret", ["callboard:canary@", "nobody:canary@", ""])
def test_a_wrong_login_is_refused_and_no_secret_is_shown(server, caplog, capfd, secret):
    caplog.set_level(logging.DEBUG)
    with pytest.raises(QueueError, match=r"no such user|refuses") as refused:
        open_etcd_cluster(f"etcd://{secret}127.0.0.1:{server.port}").close()
    output = capfd.readouterr()
    assert "canary" not in f"{refused.value!r} {refused.value.__cause__} {caplog.text} {output.out} {output.err}"


def test_no_secret_is_in_what_a_cluster_says_of_itself(server, opened, caplog, capfd):
    caplog.set_level(logging.DEBUG)
    cluster = opened()
    cluster.subscribe(print)
    cluster.close()
    with pytest.raises(ClusterUnavailable) as gone:
        cluster.leader()
    shown = f"{cluster!r} {vars(cluster)!r} {cluster.characteristics} {cluster._client.login.address!r} {gone.value}"
    output = capfd.readouterr()
    for secret in (server.password, cluster._client.login.token):
        assert secret
        assert secret not in f"{shown} {caplog.text} {output.out} {output.err}"
    assert not [record for record in caplog.records if record.name.startswith("hpack")], "they have it, compressed"


def test_rights_to_its_own_keys_are_enough_and_without_them_it_says_so(server):
    with closing(open_etcd_cluster(f"{server.url_of('limited')}?name={uuid4().hex}")) as cluster:
        term, lock = cluster.campaign("A", 9.0), cluster.acquire_lock("k", "h", 9.0)
        cluster.register(node(), 9.0)
        cluster.broadcast(b"x")
        assert cluster.renew(term, 9.0)
        assert cluster.release_lock(lock)
        cluster.unregister("boot-n1")
        cluster.resign(term)
        cluster._at = b"/other/"
        with pytest.raises(ClusterUnavailable, match="PERMISSION_DENIED"):
            cluster._transact(do=[ask.get(b"/other/x")])


@pytest.mark.slow
def test_operations_continue_when_one_of_three_servers_dies():
    with servers.etcd_ensemble() as three, closing(open_etcd_cluster(three.url)) as cluster:
        term = cluster.campaign("A", 60.0)
        got = []
        cluster.subscribe(got.append)
        for message in (b"one", b"two"):
            dead = three.leader()
            dead.kill()
            assert works(lambda: cluster.renew(term, 60.0)) is True
            works(lambda: cluster.broadcast(message))  # noqa: B023 - used at once
            dead.start()
        eventually(lambda: {b"one", b"two"} <= set(got), WAIT_S, "both broadcasts arrive")
        assert works(cluster.leader) == term


@pytest.mark.ci
@pytest.mark.parametrize("user", ["limited", ""])
def test_leases_are_kept_by_way_of_etcds_proxy(user):
    """It takes the end of a client's requests for the end of its interest in an answer.

    A lease that was kept a moment before, it may keep only later: so a busy machine needs another try.
    """
    with servers.etcd(users=bool(user)) as behind, servers.etcd_proxy(behind) as proxy:
        url = behind.url_of(user).replace(f":{behind.port}/", f":{proxy.port}/")
        with closing(open_etcd_cluster(url)) as cluster:
            term, got = cluster.campaign("A", 9.0), []
            for _ in range(3):
                assert works(lambda: cluster.renew(term, 9.0))
            cluster.register(node(), 9.0)
            cluster.register(node(), 9.0)
            cluster.subscribe(got.append)
            cluster.broadcast(b"x")
            eventually(lambda: got == [b"x"], WAIT_S, "the broadcast arrives")


@pytest.mark.slow
def test_a_learner_is_passed_over():
    """A member without a vote refuses reads and writes."""
    with servers.etcd(users=False) as leader, servers.etcd_learner(leader) as learner:
        for at in (f"{learner.port},127.0.0.1:{leader.port}", f"{leader.port},127.0.0.1:{learner.port}"):
            with closing(open_etcd_cluster(f"etcd://127.0.0.1:{at}")) as cluster:
                cluster._client._turn = cluster._renewals._turn = at.startswith(str(leader.port))
                term = cluster.campaign("A", 9.0)
                assert cluster.renew(term, 9.0)
                cluster.resign(term)
        with pytest.raises(ClusterUnavailable, match="learner"):
            open_etcd_cluster(f"etcd://127.0.0.1:{learner.port}")


@pytest.mark.slow
def test_error_code_of_newer_learners_is_recognised(opened):
    client = opened()._client
    newer = CallFailed("FAILED_PRECONDITION", "etcdserver: rpc not supported for learner")
    assert "learner" in client._retryable_error(client._servers[0], newer)
    assert client._skipped_until_s[client._servers[0]] > 0
