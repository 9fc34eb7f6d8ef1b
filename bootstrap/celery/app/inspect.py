"""`app.control.inspect()`: the state of nodes, read from the store and shaped like Celery's replies."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, NoReturn

from callboard.celery.app.missing import NotThere
from callboard.celery.canvas import listed
from callboard.celery.routes import celery_name
from callboard.celery.values import original
from callboard.config.local_defaults import cluster_beside
from callboard.connections import default_queue

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from callboard.core.records import SessionView
    from callboard.reads.jobs import JobView

    Answers = dict[str, Any] | None


class Inspect:
    """Queries about nodes. Each returns a dict by node name, or None if no live node matches.

    Args:
        destination: Only the nodes with these names.
        pattern: Only the nodes whose names match this shell pattern.
    """

    def __init__(self, destination: Any = None, pattern: str | None = None, **_: Any) -> None:
        """Keep the filters. Other options, such as `timeout`, are ignored."""
        self._names = listed(destination)
        self._pattern = pattern or "*"

    def ping(self, destination: Any = None) -> Answers:
        """Return `{"ok": "pong"}` for each live node."""
        return Inspect(destination or self._names, self._pattern)._each(lambda _: {"ok": "pong"})  # noqa: SLF001 - ours

    def active(self, safe: Any = None) -> Answers:
        """Return the running jobs. `safe` omits their arguments."""
        return self._held("running", safe=bool(safe))

    def reserved(self, safe: Any = None) -> Answers:
        """Return the jobs that are assigned to a node but not started."""
        return self._held("assigned", safe=bool(safe))

    def scheduled(self, safe: Any = None) -> Answers:
        """Return the delayed jobs. No node holds them, so each is listed under the first that serves its queue."""
        nodes = _living()
        first = {queue: node.info.node for node in reversed(nodes) for queue in _queues(node)}
        jobs = [(job, job.due_at) for job in _jobs("delayed") if job.due_at is not None]
        return self._each(
            lambda node: [
                {"eta": due_at.isoformat(), "priority": job.priority, "request": _request(job, safe=bool(safe))}
                for job, due_at in jobs
                if first.get(job.queue) == node.info.node
            ],
            nodes,
        )

    def active_queues(self) -> Answers:
        """Return the queues that each node serves."""
        return self._each(
            lambda node: [{"name": celery_name(queue), "routing_key": celery_name(queue)} for queue in _queues(node)]
        )

    def stats(self) -> Answers:
        """Return each node's `pid`, and its slots as the `max-concurrency` of its `pool`."""
        return self._each(
            lambda node: {
                "pid": node.info.pid,
                "pool": {"max-concurrency": sum(pool.report.slots for pool in node.pools)},
            }
        )

    def _held(self, state: str, *, safe: bool) -> Answers:
        jobs = list(_jobs(state))
        return self._each(lambda node: [_request(job, safe=safe) for job in jobs if job.node == node.info.node])

    def _each(self, answer: Callable[[SessionView], Any], nodes: list[SessionView] | None = None) -> Answers:
        return {
            node.info.node: answer(node)
            for node in (_living() if nodes is None else nodes)
            if (not self._names or node.info.node in self._names) and fnmatchcase(node.info.node, self._pattern)
        } or None

    def __getattr__(self, name: str) -> NoReturn:
        """Raise Unsupported, with the remedy."""
        raise NotThere(
            f"app.control.inspect().{name} is not supported: there are ping, active, reserved, scheduled, "
            "active_queues and stats; app.tasks has the tasks, and callboard.Client().status() more"
        )


def _living() -> list[SessionView]:
    from callboard.client import Client  # noqa: PLC0415 - keeps a producer's import fast

    url = default_queue().url
    with Client(url, cluster_beside(url, None)) as client:
        return sorted(client.living(), key=lambda node: node.info.node)


def _queues(node: SessionView) -> list[str]:
    return [share.queue for pool in node.pools for share in pool.report.queues]


def _jobs(state: str) -> Iterator[JobView]:
    page = default_queue().jobs(state=state, limit=1_000)
    yield from page
    while page.next is not None:
        page = default_queue().jobs(state=state, limit=1_000, before=page.next)
        yield from page


def _request(job: JobView, *, safe: bool) -> dict[str, Any]:
    is_task = {"args", "kwargs"} <= job.arguments.keys()
    args, kwargs = (job.arguments["args"], job.arguments["kwargs"]) if is_task else ([], job.arguments)
    return {
        "id": job.id,
        "name": job.name,
        "type": job.name,
        "hostname": job.node,
        "acknowledged": False,
        "args": None if safe else _shown(args),
        "kwargs": None if safe else _shown(kwargs),
        "time_start": job.started_at.timestamp() if job.started_at and job.state == "running" else None,
        "delivery_info": {
            "exchange": "",
            "routing_key": celery_name(job.queue),
            "priority": job.priority,
            "redelivered": job.losses > 0,
        },
    }


def _shown(arguments: Any) -> Any:
    try:
        return original(arguments)
    except Exception:  # noqa: BLE001 - a row that is gone: its model and key say more than an error would
        return arguments
