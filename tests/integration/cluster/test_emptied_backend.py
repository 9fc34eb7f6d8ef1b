"""A node whose cluster backend has lost its data stops with the reason, and works again once it is restarted."""

from __future__ import annotations

import shutil
import subprocess

import pytest
import servers
from clikit import Place

from callboard.core.records import TermClaim

pytestmark = pytest.mark.slow

SERVERS = {
    "redis": lambda: servers.redis(durable=True),
    "etcd": lambda: servers.etcd(users=False),
    "consul": servers.consul,
    "zookeeper": servers.zookeeper,
}
WAIT_S = 60.0


@pytest.fixture(params=SERVERS)
def server(request):
    with SERVERS[request.param]() as started:
        yield started


def start_node(place, server):
    url = server.url + "name=callboard" if server.url.startswith("consul") else server.url
    return place.node("--queue", "emails:1", "--queue", "default:1", CALLBOARD_CLUSTER=url)


def restart_empty(server):
    server.kill()
    shutil.rmtree(server.folder / ("appendonlydir" if server.url.startswith("redis") else "data"))
    server.prepare()
    server.start()


def completed(status):
    return sum(queue["completed"] for queue in status["queues"])


def test_node_finishes_its_jobs_exits_and_leads_after_a_restart(tmp_path, server):
    place, gate = Place(tmp_path), tmp_path / "gate"
    with start_node(place, server) as node:
        place.push("wait_for", "--arg", f"path={gate}")
        place.until("the job runs", lambda status: any(queue["running"] for queue in status["queues"]), WAIT_S)
        restart_empty(server)
        assert "emptied" in node.wait_event("cluster.reset", WAIT_S)["error"]
        node.wait_event("supervisor.stopping", WAIT_S)
        gate.touch()
        assert node.wait(WAIT_S) == 1
        assert "emptied" in node.wait_event("node.stopped")["reason"]
    assert completed(place.status()) == 1

    with start_node(place, server):
        place.push("send_email", "--arg", "to=x", "--in", "0.1")  # a delayed job needs a leader
        place.until("the delayed job has run", lambda status: completed(status) == 2, WAIT_S)


def test_backend_that_is_restored_from_a_backup_elects_a_leader(tmp_path, server):
    place, backup = Place(tmp_path), tmp_path / "backup"
    data = server.folder / ("appendonlydir" if server.url.startswith("redis") else "data")
    with start_node(place, server) as node:
        node.wait_event("dispatcher.term_begun", WAIT_S)
    server.stop()
    subprocess.run(["cp", "-a", data, backup], check=True)  # with its owner, which may be the server's own user
    server.start()
    with start_node(place, server) as node:
        node.wait_event("dispatcher.term_begun", WAIT_S)
    store = place.client.store
    fence = store.fence()
    store.begin_term(TermClaim(fence.cluster_id, fence.backend, fence.term_number + 100_000, "a later leader"))
    server.stop()
    shutil.rmtree(data)
    subprocess.run(["cp", "-a", backup, data], check=True)
    server.start()

    with start_node(place, server) as node:
        node.wait_event("cluster.restored", WAIT_S)
        place.push("send_email", "--arg", "to=x", "--in", "0.1")
        place.until("the delayed job has run", lambda status: completed(status) == 1, WAIT_S)
        assert store.fence().epoch > fence.epoch


def test_restart_with_the_data_stops_no_node(tmp_path, server):
    place = Place(tmp_path)
    with start_node(place, server) as node:
        node.wait_event("dispatcher.term_begun", WAIT_S)
        server.kill()
        node.wait_event("elector.stepped_down", WAIT_S)
        server.start()
        place.push("send_email", "--arg", "to=x", "--in", "0.1")
        place.until("the delayed job has run", lambda status: completed(status) == 1, WAIT_S)
        assert node.stop() == 0
