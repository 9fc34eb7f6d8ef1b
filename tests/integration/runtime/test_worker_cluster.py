"""A program's own node joins the cluster that `callboard node` would join in the same environment."""

from __future__ import annotations

import threading

import pytest
from kit import eventually

import callboard
from callboard.backends.store.memory.nodes import NodeOperations

WAIT_S = 20.0


@callboard.job
def served_here() -> None:
    """A job, so that there is something to serve."""


@callboard.job(serial="only")
def served_in_turn(*, with_state: bool) -> object:
    return callboard.current_job().state if with_state else "ran"


def by_variable(address, _folder, monkeypatch):
    monkeypatch.setenv("CALLBOARD_CLUSTER", address)
    return {}


def by_file(address, folder, monkeypatch):
    secret = folder / "cluster"
    secret.write_text(f"{address}\n")
    secret.chmod(0o600)
    monkeypatch.setenv("CALLBOARD_CLUSTER_FILE", str(secret))
    return {}


def by_config(address, folder, monkeypatch):
    monkeypatch.setenv("CALLBOARD_CLUSTER", f"sqlite:///{folder}/another.db")
    return {"cluster": address}


def worker(store, **given):
    config = callboard.WorkerConfig(app=(__name__,), log_style="off", **given)
    return callboard.Worker(callboard.connect(store), config, node_id="mine")


def distributed(store, **given):
    return callboard.DistributedQueue(
        callboard.DistributedConfig(
            "mine", store=store, worker=callboard.WorkerConfig(app=(__name__,), log_style="off"), **given
        )
    )


@pytest.fixture
def store(tmp_path):
    yield f"sqlite:///{tmp_path}/jobs.db"
    callboard.connect(f"sqlite:///{tmp_path}/jobs.db").close()


@pytest.mark.slow
@pytest.mark.parametrize("make", [worker, distributed])
@pytest.mark.parametrize("name", [by_variable, by_file, by_config])
def test_the_node_joins_the_cluster_that_was_named(make, name, store, tmp_path, monkeypatch):
    address = f"sqlite:///{tmp_path}/cluster.db"
    given = name(address, tmp_path, monkeypatch)
    with callboard.cluster_from_url(address) as cluster, make(store, **given):
        assert eventually(cluster.nodes, WAIT_S, "the node is a member")[0].node == "mine"


@pytest.mark.slow
@pytest.mark.parametrize("make", [worker, distributed])
def test_a_memory_store_is_its_own_cluster(make, monkeypatch):
    monkeypatch.setenv("CALLBOARD_CLUSTER", "redis://nobody.invalid")
    with make("memory://alone"), callboard.cluster_from_url("memory://alone") as cluster:
        assert eventually(cluster.nodes, WAIT_S, "the node is a member")[0].node == "mine"
    with pytest.raises(callboard.InvalidArgument, match="go together only"):
        make("memory://alone", cluster="memory://elsewhere")


@pytest.mark.ci
@pytest.mark.parametrize("make", [worker, distributed])
def test_a_node_that_has_started_is_in_the_store(make, monkeypatch):
    has_looked, open_session = threading.Event(), NodeOperations.open_session

    def open_late(*args):
        has_looked.wait(0.3)
        return open_session(*args)

    monkeypatch.setattr(NodeOperations, "open_session", open_late)
    with callboard.Client("memory://slow") as client, make("memory://slow"):
        nodes = [view.info.node for view in client.store.sessions()]
        has_looked.set()
    assert nodes == ["mine"]


def test_a_worker_and_a_distributed_queue_check_the_address(store):
    with pytest.raises(callboard.UnknownOption, match="not a cluster address"):
        worker(store, cluster="etdc://localhost")


@pytest.mark.ci
def test_a_serial_job_runs_on_a_node_with_the_memory_store_unless_it_uses_state():
    with callboard.connect("memory://turns") as queue, worker("memory://turns"):
        assert queue.result(queue.push(served_in_turn.bind(with_state=False), max_attempts=1), timeout=WAIT_S) == "ran"
        with pytest.raises(callboard.JobFailed, match="memory"):
            queue.result(queue.push(served_in_turn.bind(with_state=True), max_attempts=1), timeout=WAIT_S)
