"""Members, locks, an election and a broadcast on each cluster backend: `clusters.py BACKEND HOST:PORT`."""

import os
import sys
from datetime import timedelta
from queue import SimpleQueue

import callboard


def new_cluster(backend: str, address: str, node_id: str) -> callboard.Cluster:
    """Return a cluster on redis, etcd, consul or zookeeper."""
    user = os.environ.get("CLUSTER_USER", "")
    password = os.environ.get("CLUSTER_PASSWORD", "")
    match backend:
        case "redis":
            db = int(os.environ.get("CLUSTER_DB", "0"))
            return callboard.RedisCluster(
                callboard.RedisClusterConfig(addr=address, password=password, db=db, node_id=node_id, user=user)
            )
        case "etcd":
            return callboard.EtcdCluster(
                callboard.EtcdClusterConfig(endpoints=[address], node_id=node_id, user=user, password=password)
            )
        case "consul":
            return callboard.ConsulCluster(
                callboard.ConsulClusterConfig(address=address, node_id=node_id, token=password)
            )
        case "zookeeper":
            return callboard.ZooKeeperCluster(
                callboard.ZooKeeperClusterConfig(servers=[address], node_id=node_id, user=user, password=password)
            )
        case _:
            sys.exit(f"the backend must be redis, etcd, consul or zookeeper, not {backend!r}")


if __name__ == "__main__":
    with new_cluster(sys.argv[1], sys.argv[2], "node-1") as cluster:
        cluster.register("node-1", {"host": "here"})
        print("nodes:", [node.node for node in cluster.nodes()])

        token = cluster.acquire_lock("report", timedelta(seconds=10))
        print("locked:", token is not None)
        if token is not None:
            cluster.release_lock(token)

        terms = SimpleQueue()
        cluster.start_election(terms.put)
        print("leads:", terms.get(timeout=60) is not None)
        cluster.stop_election()

        messages = SimpleQueue()
        cluster.subscribe(messages.put)
        cluster.broadcast(b"hello")
        print("heard:", messages.get(timeout=60))

        cluster.unregister("node-1")
