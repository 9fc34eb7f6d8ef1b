"""One node of a cluster on Redis, until Ctrl-C: `distributed.py NODE_ID HOST:PORT`. Start it on each machine."""

import sys
import time
from contextlib import suppress
from datetime import timedelta

from clusters import new_cluster
from jobs import SendEmailJob

import callboard

if __name__ == "__main__":
    node_id = sys.argv[1]
    cluster = new_cluster("redis", sys.argv[2], node_id)
    config = callboard.DistributedConfig(
        node_id=node_id,
        cluster=cluster,
        store=cluster.url,  # all nodes need the same store; the default is a file in each one's folder
        election_timeout=timedelta(seconds=30),
        lock_timeout=timedelta(seconds=10),
        heartbeat_interval=timedelta(seconds=5),
        enable_leader_election=True,
        enable_job_distribution=True,
        worker_count=3,
        max_concurrency=5,
    )
    queue = callboard.DistributedQueue(config)

    worker_pool = queue.worker_pool
    worker_pool.set_on_completed(lambda job: print(f"Distributed job completed: {job.payload}"))
    worker_pool.set_on_failed(lambda job, error: print(f"Distributed job failed: {job.payload} - {error}"))

    with cluster, queue, suppress(KeyboardInterrupt):  # the block calls queue.start() and queue.stop()
        ids = queue.push_many([SendEmailJob(to="user@example.com"), SendEmailJob(to="nobody", max_attempts=1)])
        queue.results(ids, timeout=60, return_exceptions=True)

        stats = queue.distributed_stats()
        print(f"Node: {stats.node_id}, leader: {stats.is_leader}")
        print("Nodes:", sorted(node.node for node in queue.cluster_nodes()))

        pool_stats = worker_pool.stats()
        print(f"Pool: {pool_stats.status}, workers: {pool_stats.total_workers}, active: {pool_stats.active_workers}")

        while True:
            queue.push_many(SendEmailJob(to=f"user{number}@example.com") for number in range(10))
            time.sleep(1)
