"""`app.control` and `inspect()`.

The calling process carries out a command on the store, and answers for `--celery` nodes. Celery's own workers get the
commands that concern their process, and answer themselves.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

from celery.utils.functional import maybe_list
from celery.utils.time import rate
from kombu.matcher import match

from callboard.celery_broker.options import hostname_of
from callboard.celery_broker.revocation import Revocation, find_tasks, live_tasks, record_revoked
from callboard.control.commands import carry_out
from callboard.control.discovery import living
from callboard.core.body import read_body
from callboard.core.celery_broker import catalog, revoked
from callboard.core.celery_broker.names import escape, unescape
from callboard.core.errors import InvalidArgument, NotFound
from callboard.core.lifecycle import HELD
from callboard.core.messages import PurgeQueue, SetKeyLimit
from callboard.core.records import JobState
from callboard.core.storage.wait_lists import shown_state
from callboard.reads.jobs import scan_newest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from callboard.core.celery_broker.messages import Message
    from callboard.core.records import JobRecord, KeyLimit, SessionView
    from callboard.queue import Queue

    Task = tuple[JobRecord, Message]
    NamedNode = tuple[str, SessionView, dict[str, Any]]
    Reply = Callable[[SessionView, dict[str, Any]], object]

_LOG: Final = logging.getLogger("callboard.celery_broker")
_PAGE: Final = 500
_COMMANDS: Final = (
    "ping",
    "stats",
    "clock",
    "active",
    "reserved",
    "scheduled",
    "query_task",
    "revoked",
    "revoke",
    "terminate",
    "revoke_by_stamped_headers",
    "rate_limit",
)
_FACTS: Final = ("registered", "active_queues")
_ON_STORE: Final = ("reserved", "scheduled", "query_task", "revoked", "rate_limit")
"""Commands about waiting tasks, which Celery's own worker never has."""
_REVOKES: Final = ("revoke", "terminate", "revoke_by_stamped_headers")
_OF_MONITORS: Final = ("heartbeat", "enable_events", "disable_events")
"""Commands that monitors send unasked. A `--celery` node goes by its app's settings."""
_INSTEAD: Final = {
    "add_consumer": "start a node with --queue, or use `callboard resume`",
    "cancel_consumer": "use `callboard pause`",
    "shutdown": "stop the nodes, or use `callboard drain`",
    "time_limit": "set it on the task, or with apply_async",
    **dict.fromkeys(("conf", "report"), "nodes store no settings, which may hold secrets; use `celery report`"),
    **dict.fromkeys(("pool_grow", "pool_shrink", "autoscale"), "use `callboard scale`"),
}


def is_for_workers(command: dict[str, Any]) -> bool:
    """Return True for a command that Celery's workers run themselves. The others only change the store."""
    method = command["method"]
    terminates = method == "terminate" or bool(command["arguments"].get("terminate"))
    return method not in _ON_STORE and (method not in _REVOKES or terminates)


def answer(queue: Queue, command: dict[str, Any], exchange: str) -> tuple[list[dict[str, object]], int]:
    """Carry out a command. Return the replies, and the number of workers that must get it. Raises InvalidArgument."""
    method, commands = command["method"], Commands(queue)
    addressed = _addressed(commands.named(exchange), command)
    if is_for_workers(command):
        commands.workers = {view.info.node for _, view, facts in addressed if facts.get("has_remote_control")}
    workers = len(commands.workers)
    others = [(name, view, facts) for name, view, facts in addressed if view.info.node not in commands.workers]

    if method not in (*_COMMANDS, *_FACTS):
        if others and not workers:
            _refuse(command, [facts for *_, facts in others])
        return [], workers
    if method == "rate_limit" and command.get("destination"):
        raise InvalidArgument("a rate limit holds for all nodes together: leave out the destination")
    if not others and method not in (*_REVOKES, "rate_limit"):
        return [], workers
    reply = getattr(commands, method)(**command["arguments"]) if method in _COMMANDS else partial(_fact, method)
    if not command.get("reply_to"):
        return [], workers
    return [{name: reply(view, facts)} for name, view, facts in others], workers


def _refuse(command: dict[str, Any], nodes: list[dict[str, Any]]) -> None:
    """Raise InvalidArgument for a command that none of these nodes runs, unless its sender must not fail."""
    method = command["method"]
    if not command.get("reply_to"):
        if method in _OF_MONITORS:
            return
        if any(method in facts.get("commands", ()) for facts in nodes):
            _LOG.warning("the app's remote control command %s is not supported on callboard: no node runs it", method)
            return
    instead = _INSTEAD.get(method, f"there are {', '.join((*_COMMANDS, *_FACTS))}")
    raise InvalidArgument(
        f"the remote control command {method} is not supported on callboard: {instead}. Only `celery worker` has all"
    )


def broadcast_queues(queue: Queue, exchange: str) -> set[str]:
    """Return the Broadcast queues that live workers have bound to an exchange."""
    return {
        name
        for _, facts in Commands(queue).nodes
        for name, bound in facts.get("broadcast_queues", {}).items()
        if bound == exchange
    }


def purge(queue: Queue, name: str) -> int:
    """Delete the jobs that wait in a queue, and return their number."""
    try:
        return carry_out(queue.store, PurgeQueue(escape(name)), sleep=time.sleep).count
    except NotFound:  # nothing was ever sent to it
        return 0


def _addressed(nodes: list[NamedNode], command: dict[str, Any]) -> list[NamedNode]:
    """Return the nodes that a command is for. A `--celery` node also answers to celery@HOST, if nobody is so named."""
    found = [(name, view, facts) for name, view, facts in nodes if _is_addressed(name, command)]
    missing = set[str](command.get("destination") or ()) - {name for name, *_ in found}
    for _, view, facts in nodes:
        if "hostname" not in facts and (alias := hostname_of(view.info.host)) in missing:
            missing.remove(alias)
            found.append((alias, view, facts))
    return found


def _is_addressed(name: str, command: dict[str, Any]) -> bool:
    if command.get("destination"):
        return name in command["destination"]
    return not command.get("pattern") or bool(match(name, command["pattern"], command.get("matcher")))


def _fact(name: str, _view: SessionView, facts: dict[str, Any]) -> object:
    return facts.get(name)


def _same(reply: object) -> Reply:
    return lambda *_: reply


class Commands:
    """The commands, with Celery's names and arguments. Each returns a function from a node to its reply."""

    def __init__(self, queue: Queue) -> None:
        self._queue, self._store = queue, queue.store
        self.workers: set[str] = set()
        """The nodes of Celery's own workers that get this command themselves."""

    @cached_property
    def nodes(self) -> list[tuple[SessionView, dict[str, Any]]]:
        """The live nodes that run a Celery app."""
        views = {view.info.node: view for view in living(self._store)}
        return [(views[node], facts) for node, facts in sorted(catalog.read_nodes(self._store, list(views)).items())]

    def named(self, exchange: str) -> list[NamedNode]:
        """Return the nodes that listen to a control exchange, each with its name in Celery."""
        return [
            (_hostname(view, facts), view, facts)
            for view, facts in self.nodes
            if facts.get("control_exchange", exchange) == exchange
        ]

    def ping(self, **_: Any) -> Reply:
        """Confirm that a node's session is live."""
        return _same({"ok": "pong"})

    def clock(self, **_: Any) -> Reply:
        """Return the number of a node's heartbeats."""
        return lambda view, _: {"clock": view.counter}

    def stats(self, **_: Any) -> Reply:
        """Describe a node. It counts no tasks by name, so `total` is empty."""
        now_ms = self._store.store_now_ms()
        return lambda view, _: {
            "pid": view.info.pid,
            "uptime": (now_ms - view.info.started_ms) // 1000,
            "clock": str(view.counter),
            "total": {},
            "broker": {"transport": "callboard"},
            "prefetch_count": sum(pool.report.capacity for pool in view.pools),
            "pool": {"implementation": "callboard", "max-concurrency": sum(pool.report.slots for pool in view.pools)},
        }

    def active(self, *, safe: bool = False, **_: Any) -> Reply:
        """List the tasks that have started."""
        tasks = [task for task in self._in_states(JobState.RUNNING) if _state_of(task[0]) == "active"]
        return lambda view, facts: [_info(view, facts, *task, safe=safe) for task in self._of_node(view, tasks)]

    def reserved(self, *, safe: bool = False, **_: Any) -> Reply:
        """List the tasks that a node has prefetched."""
        tasks = [
            task for task in self._in_states(JobState.RUNNING, JobState.ASSIGNED) if _state_of(task[0]) == "reserved"
        ]
        return lambda view, facts: [_info(view, facts, *task, safe=safe) for task in self._of_node(view, tasks)]

    def scheduled(self, *, safe: bool = False, **_: Any) -> Reply:
        """List the tasks that wait for their ETA."""
        tasks = [task for task in self._in_states(JobState.DELAYED, JobState.WAITING) if task[1].headers["eta"]]
        return lambda view, facts: [
            {
                "eta": message.headers["eta"],
                "priority": message.properties.get("priority"),
                "request": _info(view, facts, job, message, safe=safe),
            }
            for job, message in self._of_node(view, tasks)
        ]

    def query_task(self, ids: Any, **_: Any) -> Reply:
        """Describe the tasks with these ids that have not ended."""
        tasks = find_tasks(self._store, maybe_list(ids))
        return lambda view, facts: {
            message.task_id: [_state_of(job), _info(view, facts, job, message, safe=False)]
            for job, message in self._of_node(view, tasks)
        }

    def revoked(self, **_: Any) -> Reply:
        """List the revoked ids."""
        (known := revoked.Revoked()).refresh(self._store)
        return _same([unescape(one) for one in known.job_ids()])

    def revoke(self, task_id: Any, *, terminate: bool = False, signal: object = None, **_: Any) -> Reply:
        """Keep tasks from starting and, with `terminate`, stop those that run."""
        ids = [str(one) for one in maybe_list(task_id) or ()]
        Revocation(self._queue, terminate=terminate, signal_name=signal, workers=self.workers).revoke(ids)
        return _same({"ok": f"tasks {', '.join(ids)} flagged as revoked"})

    def terminate(self, task_id: Any, signal: object = None, **_: Any) -> Reply:
        """Revoke tasks, including those that run."""
        return self.revoke(task_id, terminate=True, signal=signal)

    def revoke_by_stamped_headers(
        self, headers: Any, *, terminate: bool = False, signal: object = None, **_: Any
    ) -> Reply:
        """Revoke the tasks that have one of these stamps."""
        stamps = dict(one.split("=", 1) for one in headers) if isinstance(headers, list) else headers
        record_revoked(self._store, keys := set(revoked.stamp_keys(stamps)))
        # A delayed task may outlast the revocation.
        tasks = self._in_states(JobState.DELAYED, JobState.WAITING, JobState.RUNNING)
        stamped = [(job, message) for job, message in tasks if not keys.isdisjoint(revoked.keys_of(message))]
        Revocation(self._queue, terminate=terminate, signal_name=signal, workers=self.workers).cancel(stamped)
        how = "revoked" if terminate else "flagged as revoked, but not terminated"
        return _same({"ok": f"headers {stamps} {how}"})

    def rate_limit(self, task_name: str, rate_limit: Any, **_: Any) -> Reply:
        """Override a task's rate limit, until `callboard limit --key rate:TASK --reset`."""
        if (options := catalog.read_options(self._store, [task_name]).get(task_name)) is None:
            raise InvalidArgument(f"no node has a task named {task_name!r}")
        with suppress(ValueError, KeyError):
            if (per_s := float(rate(rate_limit))) >= 0:
                catalog.override_rate(self._store, task_name, options, per_s, self._set_limit)
                return _same({"ok": "new rate limit set successfully"})
        raise InvalidArgument(f"{rate_limit!r} is not a rate limit: write it as in '10/s', '100/m' or '5/h'")

    def _set_limit(self, key: str, limit: KeyLimit) -> None:
        carry_out(self._store, SetKeyLimit(key, *limit))

    def _in_states(self, *wanted: JobState) -> list[Task]:
        return [
            task
            for state in wanted
            for page, _ in scan_newest(self._store, state, None, _PAGE, None)
            for task in live_tasks(page)
        ]

    def _of_node(self, view: SessionView, tasks: Iterable[Task]) -> list[Task]:
        """Return a node's tasks. One that no node holds counts for the first that serves its queue."""
        first = {
            share.queue: one.info.node
            for one, _ in reversed(self.nodes)
            for pool in one.pools
            for share in pool.report.queues
        }
        return [
            (job, message)
            for job, message in tasks
            if view.info.node == (job.node if job.state in HELD else first.get(job.queue))
        ]


def _state_of(job: JobRecord) -> str:
    if job.state is JobState.RUNNING and job.started_ms is not None:
        return "active"
    if job.state in HELD:
        return "reserved"
    return "scheduled" if shown_state(job) is JobState.DELAYED else "ready"


def _hostname(view: SessionView, facts: dict[str, Any]) -> str:
    return str(facts.get("hostname") or hostname_of(view.info.node))


def _info(view: SessionView, facts: dict[str, Any], job: JobRecord, message: Message, *, safe: bool) -> dict[str, Any]:
    """Describe a task as `Request.info` does. Arguments that are not JSON are never decoded."""
    plain = {} if safe else read_body(job.body).arguments
    headers, is_active = message.headers, _state_of(job) == "active"
    return {
        "id": message.task_id,
        "name": headers["shadow"] or message.task,
        "type": message.task,
        "args": plain.get("args", headers["argsrepr"]),
        "kwargs": plain.get("kwargs", headers["kwargsrepr"]),
        "hostname": _hostname(view, facts),
        "worker_pid": None,
        "acknowledged": is_active and job.at_most_once,
        "time_start": job.started_ms / 1000 if is_active and job.started_ms else None,
        "delivery_info": {
            "priority": message.properties.get("priority"),
            "redelivered": job.losses > 0,
            **message.properties.get("delivery_info", {}),
        },
    }
