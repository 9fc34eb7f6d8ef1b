"""A program of either version: for each line of JSON that it reads it calls a function, and prints the result."""

from __future__ import annotations

import json
import os
import sys
from unittest.mock import patch

import side_app
from side_app import echo

import callboard
from callboard import Workflow, event, result
from callboard.messages import Scale

client = callboard.Client(os.environ["CALLBOARD_STORE"])
queue = client.queue


def push(job: str, name: str, arguments: dict, options: dict) -> str:
    return queue.push(getattr(side_app, job).bind(name, **arguments), id=name, **options)


def push_many(names: list[str], queue_name: str) -> list[str]:
    return queue.push_many([echo.bind(name) for name in names], ids=names, queue=queue_name)


def push_workflow(name: str, before: list[str], after: list[str]) -> str:
    """A list of jobs on each queue, an event, and a job on each queue: each takes the result of the step before it."""
    flow, given = Workflow("relay"), None
    for number, on in enumerate(before):
        step = f"before{number}"
        flow.add(step, [echo.bind(f"{name}/{step}/{part}", given) for part in range(2)], queue=on)
        given = result(step)
    flow.add("go", event("go"), after=step, queue="shared")
    given = [given, result("go")]
    for number, on in enumerate(after):
        step = f"after{number}"
        flow.add(step, echo.bind(f"{name}/{step}", given), queue=on)
        given = result(step)
    return queue.push(flow, id=name)


def ends(ids: list[str]) -> dict[str, list]:
    return {job.id: [job.state, job.losses, job.error] for job in map(queue.job, ids)}


def from_another_machine(slots: int) -> list:
    """Scale all nodes. Return the leader, the nodes that answer, those that have scaled, and the members."""
    with patch("socket.gethostname", return_value="elsewhere"), callboard.cluster_from_url(client.url) as cluster:
        try:
            client.dispatcher.ask(Scale("shared", slots))
            scaled = {line["node"] for line in client.events(event="worker.scaled") if line["slots"] == slots}
        except callboard.Unavailable as error:  # these have short timeouts, and the test asks again
            return [str(error)]
        status = client.status()
        return [
            status.leader,
            [node.node for node in status.nodes if node.reachable],
            sorted(scaled),
            [info.node for info in cluster.nodes()],
        ]


CALLS = {
    "from_another_machine": from_another_machine,
    "version": side_app.version,
    "push": push,
    "push_many": push_many,
    "push_workflow": push_workflow,
    "ends": ends,
    "send": queue.send,
    "results": queue.results,
    "push_named": client.push_named,
    "state": lambda job_id: queue.job(job_id).state,
    "limit": lambda key, running: client.limit_key(key, running=running),
    "drain": lambda node, draining: client.drain(node, draining=draining),
    "leader": lambda: client.status().leader,
}

if __name__ == "__main__":
    for line in sys.stdin:
        call, *args = json.loads(line)
        sys.stdout.write(json.dumps(CALLS[call](*args)) + "\n")
        sys.stdout.flush()
