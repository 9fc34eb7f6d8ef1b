"""As `every_name.py`: what runs jobs, gives orders, and coordinates programs."""

from __future__ import annotations

import threading
from datetime import UTC, datetime, timedelta

from every_name import STORE, Resize, plain, raises, refused, slow

import callboard
from callboard import messages

# Nodes ----------------------------------------------------------------------------------------------------------------


def nodes() -> None:
    config = callboard.DistributedConfig(
        node_id="node-1",
        cluster=None,
        store=STORE,
        queue="default",
        queues=("default", "pictures", "letters"),
        election_timeout=2,
        lock_timeout=timedelta(seconds=5),
        heartbeat_interval=0.5,
        enable_leader_election=True,
        enable_job_distribution=True,
        worker_count=2,
        max_concurrency=4,
        worker=callboard.WorkerConfig(
            concurrency=2,
            timeout=30,
            sleep=1,
            max_attempts=1,
            retry_after=1,
            executor="process",
            app=("every_name",),
            stop_grace=5,
            lease_ttl=2,
            session_ttl=2,
            log_level="error",
            log_style="off",
            cluster=None,
            restarts=0,
        ),
    )
    ends = []
    callboard.connect(STORE).push_many([plain.bind(1), plain.bind(2)], queue="many")
    with callboard.DistributedQueue(config) as queue:
        queue.worker_pool.set_on_completed(
            lambda end: ends.append((end.name, end.queue, end.attempt, end.payload, end.id))
        )
        queue.worker_pool.set_on_failed(callback=lambda end, error: ends.append((end.name, str(error))))
        done = queue.push(slow.bind("abc"))
        assert queue.result(done, timeout=30) == "ABC"
        bad = queue.push(Resize("a.png", 0), headers={"from": "me"})
        with refused(callboard.JobFailed):
            queue.result(bad, 30)
        assert queue.result(queue.push(raises.bind("none")), timedelta(seconds=30)) is None
        queue.set_concurrency(3)
        stats = queue.distributed_stats()
        assert isinstance(stats, callboard.DistributedStats)
        assert (stats.node_id, stats.status, stats.is_leader, stats.leader, stats.epoch, stats.nodes) == (
            "node-1",
            "running",
            True,
            "node-1",
            1,
            1,
        )
        assert (stats.active_workers, queue.node_id) == (0, "node-1")
        pool = queue.worker_pool.stats()
        assert isinstance(queue.worker_pool, callboard.WorkerPool)
        assert isinstance(pool, callboard.PoolStats)
        assert (pool.status, pool.node, pool.failed, pool.total_workers in (2, 3)) == ("running", "node-1", 1, True)
        assert pool.active_workers <= pool.completed
        assert [node.node for node in queue.cluster_nodes()] == ["node-1"]
        assert queue.cluster.release_lock(queue.lock(key="key", timeout=1))
        client(bad)
    assert ("named@7", "letters", 1, {"text": "abc"}, done) in ends
    assert ("resize", "ValueError: too narrow") in ends
    failed_list(callboard.connect(STORE), bad)


def client(bad: str) -> None:
    """An operator's program beside a running node."""
    with callboard.Client(STORE, cluster=None, cluster_key=None) as client:
        status = client.status()
        node = status.nodes[0]
        assert (status.leader, status.epoch, status.paused, status.unknown) == ("node-1", 1, (), ())
        assert status.health in {"healthy", "warning"}  # 0.1.0 did not mind jobs in a queue that no node serves
        assert (node.node, node.leader, node.reachable, node.draining, node.isolating) == (
            "node-1",
            True,
            True,
            False,
            False,
        )
        assert node.pools[0].queues == {"default": 1, "pictures": 1, "letters": 1}
        client.scale("default", 2, node="node-1")
        client.scale("default", slots=2)
        assert client.scale_total("default", total=3) == {"node-1": 3}
        client.pause("many")
        assert client.status().paused == ("many",)
        client.resume("many")
        waits = client.push(plain.bind(20), delay=3600)
        assert client.cancel(waits).name == "CANCELLED"
        assert client.push_named("plain", arguments={"number": 21}, delay=3600, id="by-name") == "by-name"
        assert client.purge("many") == 2
        client.drain("node-2")
        client.drain(node="node-2", draining=False)
        events = list(client.events(follow=False, actor="worker", job=bad, event="job.", level="warning", last=5))
        assert [(event["event"], event["error_kind"]) for event in events] == [("job.failed", "ValueError")]
        following = client.events(follow=True, event="dispatcher.term_begun", last=1)
        assert next(following)["node"] == "node-1"
        following.close()
        told(client)


def told(client: callboard.Client) -> None:
    """Messages to the Dispatcher."""
    ask = client.dispatcher.ask
    status = ask(messages.AskStatus(), timeout=5)
    assert isinstance(status, messages.NodeStatus)
    assert (status.node, status.leading, status.epoch, status.pools[0].slots >= 2) == ("node-1", True, 1, True)
    assert ask(messages.SetPaused("later", True)) == messages.Done(count=0, text="")  # noqa: FBT003 - as users may
    assert ask(messages.SetPaused(queue="later", paused=False)) == messages.Done()
    assert ask(messages.Scale("default", 2, "node-1")) == ask(messages.Scale(queue="default", slots=2, node=None))
    assert ask(messages.DrainNode("node-3")) == ask(messages.DrainNode(node="node-3", draining=False))
    assert ask(messages.PurgeQueue("later")).count == 0
    assert isinstance(status, messages.Message)
    new = messages.NewJob(
        "by-message",
        "plain",
        "later",
        body=b"\x81\xa1a\x81\xa6number\x01",
        priority=1,
        delay_s=3600.0,
        max_attempts=2,
        timeout_s=30.0,
        backoff=callboard.Backoff(1.0),
        unique="k",
        expires_s=7200.0,
        has_failed_hook=False,
        at_most_once=False,
        result_ttl_s=60.0,
    )
    assert ask(messages.PushJobs((new,))) == messages.Pushed(("by-message",))
    assert ask(messages.CancelJob("by-message")).count == 0
    with refused(callboard.NotFound):
        ask(messages.CancelJob(job_id="nobody"))
    assert messages.Refused(error="NotFound", text="no job") == messages.Refused("NotFound", "no job")
    client.dispatcher.tell(messages.SetPaused("later", paused=False))


def failed_list(queue: callboard.Queue, bad: str) -> None:
    (job,) = queue.failed.list(limit=10, before=None)
    assert isinstance(job, callboard.FailedJob)
    assert (job.id, job.name, job.queue, job.arguments, job.attempts, job.losses, job.error_kind, job.error) == (
        bad,
        "resize",
        "pictures",
        {"path": "a.png", "width": 0},
        1,
        0,
        "ValueError",
        "too narrow",
    )
    assert "too narrow" in job.traceback
    assert job.failed_at <= datetime.now(UTC)
    assert isinstance(job.token, callboard.Token)
    assert (job.token.epoch, job.token.seq > 0) == (1, True)
    queue.failed.retry(job)
    with refused(callboard.NotFound):
        queue.failed.retry(bad)
    assert (queue.failed.forget(bad), queue.named("pictures").failed.flush()) == (0, 0)


def workers() -> None:
    queue = callboard.connect("memory://workers")
    worker = callboard.Worker(
        queue,
        callboard.WorkerConfig(concurrency=1, executor="thread", app=("every_name",), log_style="off"),
        queues=["default"],
        node_id="w",
    )
    worker.start()
    worker.set_concurrency(2)
    worker.set_timeout(timedelta(seconds=20))
    assert queue.result(queue.push(plain.bind(5)), 30) == 10
    assert worker.pool.stats().node == worker.node_id == "w"
    worker.stop()
    queue.close()


# Coordination ---------------------------------------------------------------------------------------------------------


def clusters() -> None:
    leads, heard, terms = threading.Event(), threading.Event(), []
    with callboard.cluster_from_url(STORE, node_id="web-1") as cluster:
        assert isinstance(cluster, callboard.Cluster)
        cluster.register("web-1", {"host": "here", "version": "3"})
        info = callboard.NodeInfo("web-2", boot_id="boot", host="there", pid=1, version="4", socket="", started_ms=5)
        cluster.register("web-2", info=info)
        found = {node.node: (node.host, node.version) for node in cluster.nodes()}
        other = next(node for node in cluster.nodes() if node.node == "web-2")
        assert (other.boot_id, other.pid, other.socket, other.started_ms) == ("boot", 1, "", 5)
        assert (found["web-1"], found["web-2"]) == (("here", "3"), ("there", "4"))
        cluster.unregister("web-2")
        token = cluster.acquire_lock("report", ttl=60)
        assert isinstance(token, callboard.LockToken)
        assert (token.key, token.number > 0, token.ttl_s) == ("report", True, 60)
        assert cluster.acquire_lock("report", 60) is None
        assert cluster.release_lock(token)
        bell = cluster.subscribe(lambda message: heard.set() if message == b"hello" else None)
        cluster.broadcast(b"hello")
        assert heard.wait(10)
        bell.close()
        cluster.start_election(callback=lambda term: terms.append(term) or leads.set(), name="web", ttl=2)
        assert leads.wait(10)
        assert isinstance(terms[0], callboard.Term)
        assert (terms[0].number > 0, bool(terms[0].owner), terms[0].ttl_s) == (True, True, 2)
        assert cluster.trust_left_s() > 0
        cluster.stop_election()
        assert cluster.characteristics
    place, login = "127.0.0.1:1", {"node_id": "n", "user": "u", "password": "p"}
    for made in (  # none of them is opened
        callboard.RedisCluster(callboard.RedisClusterConfig(addr=place, db=1, **login)),
        callboard.EtcdCluster(callboard.EtcdClusterConfig(endpoints=[place], **login)),
        callboard.ConsulCluster(callboard.ConsulClusterConfig(address=place, node_id="n", token=login["password"])),
        callboard.ZooKeeperCluster(callboard.ZooKeeperClusterConfig(servers=[place], **login)),
    ):
        assert (made.node_id, place in repr(made), "p@" in repr(made)) == ("n", True, False)


if __name__ == "__main__":
    for part in (nodes, workers, clusters):
        part()
