"""The scenarios of `make cluster`. A fault lasts until it has had its effect; an outage of all lasts `OUTAGE_S`."""

import signal
import sys
import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import lab_app as app
import old_version
from lab_cluster import IN_FLIGHT_S
from lab_ledger import Excuse
from lab_network import HOME, run, send_signal
from lab_servers import SENTINEL_PORT, WAIT_S, answers, ask_redis, http_json, sql, start, start_postgresql, start_redis

import callboard
from callboard.core.config import SESSION_TTL_S
from callboard.messages import AskStatus

if TYPE_CHECKING:
    from collections.abc import Callable

OUTAGE_S = SESSION_TTL_S + 2


def cut_off_leader(cluster, what, *rule):
    leader = cluster.leader()
    ends = partial(cluster.events, "dispatcher.session_ended", of_node=leader)
    known = len(ends())
    with cluster.fault(what), cluster.network.dropping(leader, *rule):
        cluster.wait(lambda: len(ends()) > known, "another leader ends its session")


def silence(cluster, what, host):
    with cluster.fault(f"{what} is silent for {OUTAGE_S:g} s"), cluster.network.dropping(host):
        time.sleep(OUTAGE_S)


def partitions(cluster, store):
    network = cluster.network
    cluster.open(start(network, store))
    cluster.begin_load()
    cut_off_leader(cluster, "the leader is cut off")
    cut_off_leader(cluster, "the leader sends, but hears nothing", "", ["input"])
    with cluster.fault("a NAT forgets all connections"):
        network.forget_connections("db1")
    silence(cluster, "the store", "db1")
    with (
        cluster.fault("the leader loses 5 % of its packets"),
        network.dropping(cluster.leader(), "numgen random mod 100 < 5"),
    ):
        cluster.wait_for_progress(6)
    cluster.check()


def backend_partitions(cluster, backend):
    network = cluster.network
    cluster.open(start(network, "redis"), start(network, backend))
    cluster.begin_load()
    cut_off_leader(cluster, "the leader is cut off")
    for what, host in ((backend, "backend"), ("the store", "db1")):
        leader = cluster.leader()
        with (
            cluster.fault(f"the leader can't reach {what}"),
            network.dropping(leader, f"ip daddr {network.address(host)}", ["output"]),
        ):
            cluster.wait(lambda old=leader: cluster.leader() != old, "another node leads")
    silence(cluster, backend, "backend")
    cluster.check()


def promotion(cluster, hosts):
    network = cluster.network
    primary = start_postgresql(network)
    start_postgresql(network, "db2", standby_of="db1")
    network.point("db", "db1")
    cluster.open(f"postgresql://app@{hosts}/jobs")
    cluster.begin_load()
    with network.dropping("db1"), cluster.fault("the primary's host is silent, and its standby is promoted"):
        send_signal(primary, signal.SIGKILL)
        sql("db2", "SELECT pg_promote()")
        network.point("db", "db2")
    with cluster.fault("the old primary returns as a standby"):
        start_postgresql(network, "db1", standby_of="db2")
    silence(cluster, "the synchronous standby", "db1")
    cluster.check()


def replicates(host):
    answers(lambda: ask_redis(host, "INFO").get("master_link_status") == "up", f"{host} replicates")


def sentinel(cluster, *, is_planned):
    network, sentinels = cluster.network, ("s1", "s2", "s3")
    ask = partial(ask_redis, port=SENTINEL_PORT)
    start_redis(network)
    start_redis(network, "db2", f"replicaof {network.address('db1')} 6379")
    replicates("db2")
    for host in sentinels:
        start_redis(
            network,
            host,
            f"sentinel monitor jobs {network.address('db1')} 6379 2",
            "sentinel down-after-milliseconds jobs 5000",
            "sentinel failover-timeout jobs 10000",
            is_sentinel=True,
        )
    answers(lambda: all(len(ask(host, "SENTINEL", "SENTINELS", "jobs")) == 2 for host in sentinels), "they meet")
    cluster.open("redis+sentinel://s1,s2,s3/jobs/0")
    cluster.begin_load()
    first, from_s = cluster.load.rounds, time.time()
    with cluster.fault("SENTINEL FAILOVER" if is_planned else "the primary and a Sentinel are silent"):
        if is_planned:
            ask("s1", "SENTINEL", "FAILOVER", "jobs")
            answers(
                lambda: ask("s1", "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "jobs")[0] == network.address("db2"),
                "Sentinel names the new primary",
            )
            time.sleep(1)  # for which writes may still go to the old one
        else:
            network.drop("db1")
            network.drop("s1")
        may_lose = () if is_planned else range(first, cluster.load.rounds + 1)
        allow_lost_writes(cluster, from_s)
        if is_planned:
            replicates("db1")
    cluster.check(may_lose)


def allow_lost_writes(cluster, from_s):
    """Starts and ends of jobs wait for no replica. A node that notices a lost write exits, and its jobs run again."""
    cluster.may_exit = True
    cluster.excuses.append(Excuse(None, from_s - IN_FLIGHT_S, time.time() + app.LONG_S))


def redis_cluster(cluster):
    network, hosts = cluster.network, ("db1", "db2", "db3", "db4")
    for host in hosts:
        start_redis(network, host, "cluster-enabled yes", "cluster-node-timeout 5000")
    ours = ask_redis("db1", "CLUSTER", "KEYSLOT", "{callboard}")
    for host, slots in (("db1", [ours]), ("db2", range(ours)), ("db3", range(ours + 1, 16_384))):
        ask_redis(host, "CLUSTER", "ADDSLOTS", *slots)
        ask_redis("db4", "CLUSTER", "MEET", network.address(host), 6379)
    answers(lambda: ask_redis("db4", "CLUSTER", "REPLICATE", ask_redis("db1", "CLUSTER", "MYID")), "they meet")
    replicates("db4")
    answers(lambda: all("cluster_state:ok" in ask_redis(host, "CLUSTER", "INFO") for host in hosts), "it is whole")
    cluster.open(f"redis://{','.join(hosts)}/0")
    cluster.begin_load()
    with cluster.fault("the primary with the keys is silent"):
        first, from_s = cluster.load.rounds, time.time()
        network.drop("db1")
        allow_lost_writes(cluster, from_s)
    cluster.check({first})


def full_disk(cluster):
    disk = HOME / "disk"
    disk.mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=40m,uid=65534,mode=700", "tmpfs", disk)
    store = start(cluster.network, "postgresql")  # a host sees only earlier mounts
    sql("db1", f"CREATE TABLESPACE small OWNER app LOCATION '{disk}'", "ALTER DATABASE jobs SET TABLESPACE small")
    cluster.open(store)
    cluster.begin_load()
    with cluster.fault(f"the tables' volume refuses writes for {OUTAGE_S:g} s"):
        with suppress(OSError):  # it is larger than the volume
            (disk / "filler").write_bytes(bytes(40 << 20))
        cluster.wait(lambda: "No space left" in (cluster.network.logs / "db1.log").read_text(), "a write fails")
        time.sleep(OUTAGE_S)
        (disk / "filler").unlink()
    cluster.check()


def upgrade(cluster, store):
    files, old = old_version.from_history(old_version.LAST), str(HOME / "old")
    assert files, f"this clone lacks commit {old_version.LAST}: run `git fetch --unshallow`"
    old_version.lay_out(HOME / "old", files)
    cluster.open(start(cluster.network, store), release=old)
    cluster.begin_load()
    for what, release in (("a rolling upgrade from the last release", ""), ("a rollback", old)):
        with cluster.fault(what):
            for host in sorted(cluster.nodes):
                cluster.stop(host)
                cluster.start(host, release=release)
                cluster.wait_for_nodes()
                cluster.wait_for_progress(1)
    cluster.check()


def churn(cluster):
    """Nodes are replaced under new names. Then the last ones are killed, and an autoscaler must notice new work."""
    cluster.open(start(cluster.network, "redis"), nodes=2)
    cluster.network.start("web", sys.executable, "-m", "callboard", "web", "--monitor", "web:9465")
    cluster.begin_load()
    with cluster.fault("four nodes are replaced, two by SIGKILL"):
        for number in range(3, 7):
            cluster.start(f"n{number}")
            cluster.wait_for_nodes()
            cluster.stop(f"n{number - 2}", signal.SIGKILL if number % 2 else signal.SIGTERM)
            cluster.wait_for_progress(1)
    cluster.check()
    queue, scale = cluster.load.queue, lambda: http_json("http://web:9465/scale?queue=default")["jobs"]
    answers(lambda: scale() == 0, "no demand")
    for host in list(cluster.nodes):
        cluster.stop(host, signal.SIGKILL)
    flow = queue.push(callboard.Workflow().add("only", app.keyed.bind(-1)))
    answers(scale, "a demand for a node")
    cluster.start("n7")
    queue.result(flow, timeout=60)
    cluster.wait(lambda: [one.node for one in callboard.Client().status().nodes] == ["n7"], "no old name is left")
    answers(lambda: scale() == 0, "no demand")
    cluster.report.append("/scale asked for a node while none ran")


def remote_control(cluster):
    cluster.open(start(cluster.network, "postgresql"))
    command, client = partial(run, sys.executable, "-m", "callboard"), callboard.Client()
    assert client.dispatcher.ask(AskStatus(), timeout=30).node == cluster.leader()
    command("push", "plain", "--arg", "number=1")
    cluster.wait(cluster.effects, "the job runs")
    command("scale", "default", "3")
    command("scale", "default", "1", "--node", "n2")
    cluster.wait(lambda: [one.slots for one in client.status().nodes if one.reachable] == [3, 1, 3], "they scale")
    cluster.wait(lambda: {one["node"] for one in client.events(event="worker.scaled")} == set(cluster.nodes), "events")
    cluster.report.append("ask, push, scale, status and events work from a host without a node")


def broken_leader(cluster, store):
    cluster.open(start(cluster.network, store), nodes=1, DISK="broken")
    cluster.start("n2")
    cluster.start("n3")
    cluster.wait_for_nodes()
    cluster.begin_load()
    queue = cluster.load.queue
    with cluster.fault("the leader fails all jobs of one name"):
        ids = queue.push_many([app.thumbnail.bind(number) for number in range(300)])
        cluster.load.expected.update(("thumbnail", number) for number in range(300))
        cluster.wait(
            lambda: [one.node for one in callboard.Client().status().outliers if one.ejected] == ["n1"], "it is ejected"
        )
    cluster.check(ejected={"n1"})
    cluster.report.append(
        f"all 300 completed, after {sum(one.attempts - 1 for one in queue.store.records(ids))} failed runs"
    )


def work_on_each_node(cluster):
    """Push a job for each node at once, until each has run one. Single pushes prefer the same idle nodes."""
    from_s, load = time.time(), cluster.load
    while idle := set(cluster.nodes) - {one.host for one in cluster.effects() if one.began_s > from_s}:
        assert time.time() < from_s + WAIT_S, f"these ran no job: {sorted(idle)}"
        first = len(load.expected)
        numbers = range(first, first + len(cluster.nodes))
        load.expected.update(("thumbnail", number) for number in numbers)
        load.queue.results(load.queue.push_many([app.thumbnail.bind(number) for number in numbers]), timeout=WAIT_S)


def large(cluster, store):
    """The long jobs keep about as many slots busy as there are nodes."""
    cluster.open(start(cluster.network, store), nodes=cluster.size, flags=("--queue", "default:2"))
    cluster.begin_load(long_jobs=cluster.size / app.LONG_S)
    cluster.wait_for_progress(app.LONG_S)
    work_on_each_node(cluster)
    leader = cluster.leader()
    with cluster.fault(f"the leader of {cluster.size} nodes is killed"):
        cluster.stop(leader, signal.SIGKILL)
        cluster.wait(lambda: cluster.leader() != leader, "another node leads")
        cluster.wait(lambda: cluster.events("dispatcher.session_ended", of_node=leader), "its session ends")
        work_on_each_node(cluster)
    assert {one.node for one in callboard.Client().status().nodes} == set(cluster.nodes)
    cluster.check()


class Scenario(NamedTuple):
    play: Callable
    servers: tuple[str, ...]
    runs_alone: bool = False


_NEEDS = {
    "pgbouncer": ("pgbouncer", "postgresql"),
    "etcd": ("etcd", "redis"),
    "consul": ("consul", "redis"),
    "zookeeper": ("zookeeper", "java", "redis"),
}


def _on_each(name, play, *servers, runs_alone=False):
    return {
        f"{name}-{server}": Scenario(
            lambda cluster, server=server: play(cluster, server), _NEEDS.get(server, (server,)), runs_alone
        )
        for server in servers
    }


SCENARIOS = {  # the longest first
    **_on_each("partitions", partitions, "mysql", "postgresql", "redis"),
    **_on_each("partitions", backend_partitions, "consul", "zookeeper", "etcd"),
    "churn": Scenario(churn, ("redis",)),
    "promotion-list": Scenario(partial(promotion, hosts="db1,db2"), ("postgresql",)),
    "promotion-name": Scenario(partial(promotion, hosts="db"), ("postgresql",)),
    **_on_each("upgrade", upgrade, "postgresql", "redis"),
    "sentinel-planned": Scenario(partial(sentinel, is_planned=True), ("redis",)),
    "sentinel-silent": Scenario(partial(sentinel, is_planned=False), ("redis",)),
    "redis-cluster": Scenario(redis_cluster, ("redis",)),
    "full-disk": Scenario(full_disk, ("postgresql",)),
    **_on_each("broken-leader", broken_leader, "redis", "pgbouncer"),
    "remote-control": Scenario(remote_control, ("postgresql",)),
    **_on_each("large", large, "redis", "pgbouncer", runs_alone=True),
}
