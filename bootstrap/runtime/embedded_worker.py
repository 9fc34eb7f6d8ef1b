"""Embedded workers: a node started from a program, with callbacks in that program."""

from __future__ import annotations

import itertools
import os
import sys
import time
import traceback
import warnings
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final, Self

from callboard.backends.clock import SystemClock
from callboard.backends.executors.app import IMPORTING, SCRIPT_NAME
from callboard.config.addresses import service_of
from callboard.config.connection_budget import CONNECTIONS_MAX
from callboard.config.executors import EXECUTORS, executor_of, parse_executors, split_executors, unused_executors
from callboard.config.local_defaults import cluster_beside
from callboard.config.own_masks import own_masks
from callboard.config.settings import NodeSettings, default_node_name
from callboard.config.stores import open_cluster
from callboard.core.body import decode_body
from callboard.core.checks import name_of, seconds, several, whole
from callboard.core.config import LEASE_TTL_S, SESSION_TTL_S, PoolConfig
from callboard.core.definitions.options import ATTEMPTS_MAX, backoff_of, retry_delays_of, warn_if_constant
from callboard.core.errors import CodecError, InvalidArgument, QueueError, Unavailable
from callboard.core.execution.lost_jobs import EXTRA_PROCESSES
from callboard.core.execution.readiness import START_TIMEOUT_S
from callboard.core.execution.runs import SLOTS_MAX
from callboard.core.records import QueueShare
from callboard.core.registry import registry
from callboard.queue.redirects import target_of
from callboard.queue.unnamed_store import expect_node
from callboard.runtime.background_thread import BackgroundThread
from callboard.runtime.handle import InProcessNode, NodeHandle, ProcessNode

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from datetime import timedelta
    from types import TracebackType

    from callboard.queue import Queue

_SCRIPTS: Final = ("__main__", SCRIPT_NAME)
RESTARTS_MAX: Final = 1_000
"""The upper limit of `WorkerConfig.restarts`, per minute."""


@dataclass(frozen=True, slots=True)
class WorkerConfig:
    """Settings of a `Worker`. Durations are seconds or a timedelta.

    Attributes:
        concurrency: Jobs that run at once, 0 to 1,000. Defaults to 5.
        timeout: The time limit per attempt, for jobs that set none. Defaults to 300 seconds.
        sleep: The interval of the poll that covers lost notifications. A push is normally noticed at once. Defaults to
            1 second.
        max_attempts: Attempts in all, for jobs that set none. Defaults to 3.
        retry_after: The delay, list of delays or `Backoff` before a retry, for jobs that set none. Defaults to 60
            seconds.
        executor: "process" (the default), "thread" or "asyncio".
        app: Modules or script paths that define the jobs. Defaults to those of all registered jobs.
        stop_grace: The time that a graceful shutdown gives running jobs. Defaults to 30 seconds.
        lease_ttl: The time until a killed leader can be replaced, 0.5 to 3,600 seconds. Defaults to 5.
        session_ttl: The time until a killed node's jobs are reassigned, 0.5 to 3,600 seconds. Defaults to 10.
        log_level: The lowest level of events that the node logs. Defaults to "warning".
        log_style: The log's format. Defaults to "auto". See `callboard node --help`.
        cluster: The cluster backend's address. Defaults to `CALLBOARD_CLUSTER`, else the store itself.
        restarts: The maximum restarts per minute of a killed or crashed node process. 0 disables them. Defaults to 5.
        job_secrets: Secret environment variables that jobs may see too, such as `CALLBOARD_STORE`.
        connections_max: The most connections of its node and jobs to the store's server, 9 to 1,000. Defaults to 12.
        start_method: How worker processes start: "fork", "spawn" or "auto" (the default), which forks if that is safe.
        start_timeout: The time limit for the app's import, and for each worker process's start. Defaults to 600.
        threads_per_slot: Threads of numeric libraries in each slot. Defaults to `OMP_NUM_THREADS`, else 1 on Linux.
        disabled_patches: The patches that worker processes leave out, such as "threads"; see docs/reference/workers.md.
        pools: Queues that get a pool of their own, with its slots, such as `{"model": 32, "api": 300}`. The worker's
            other queues share `concurrency`.
        executors: The executor of a queue's pool, where it is not `executor`, such as `{"api": "asyncio"}`.
        extra_processes: The most extra processes in which a thread or asyncio pool runs lost jobs. Defaults to 1.
        masks: Names whose values the log masks, such as "iban", besides the built-in ones and those of `web_masks`.
    """

    concurrency: int = 5
    timeout: float | timedelta = 300
    sleep: float | timedelta = 1
    max_attempts: int = 3
    retry_after: Any = 60
    executor: str = "process"
    app: tuple[str, ...] = ()
    stop_grace: float | timedelta = 30
    lease_ttl: float | timedelta = LEASE_TTL_S
    session_ttl: float | timedelta = SESSION_TTL_S
    log_level: str = "warning"
    log_style: str = "auto"
    cluster: str | None = field(default=None, repr=False)
    restarts: int = 5
    job_secrets: tuple[str, ...] = ()
    connections_max: int = CONNECTIONS_MAX
    start_method: str = "auto"
    start_timeout: float | timedelta = START_TIMEOUT_S
    threads_per_slot: int | None = None
    disabled_patches: tuple[str, ...] = ()
    pools: Mapping[str, int] | None = field(default=None, hash=False)
    executors: Mapping[str, str] | None = field(default=None, hash=False)
    extra_processes: int = EXTRA_PROCESSES
    masks: tuple[str, ...] = ()

    def pool(self, queues: Sequence[str]) -> PoolConfig:
        """Return the pool configuration for these settings.

        Args:
            queues: The names of the queues that the pool serves.

        Raises:
            InvalidArgument: A value is out of range.
        """
        return PoolConfig(
            queues=tuple(QueueShare(name_of(queue, "queue")) for queue in several(queues, "queues")),
            slots=whole(self.concurrency, "concurrency", 0, SLOTS_MAX),
            max_attempts=whole(self.max_attempts, "max_attempts", 1, ATTEMPTS_MAX),
            timeout_s=seconds(self.timeout, "timeout", above_zero=True),
            backoff=backoff_of(self.retry_after),
            retry_delays_s=retry_delays_of(self.retry_after),
        )


def _pools_of(config: WorkerConfig, queues: Sequence[str]) -> tuple[PoolConfig, ...]:
    """Return the pool that a worker's queues share, and then those of single queues. Raises InvalidArgument."""
    own = config.pools or {}
    if not hasattr(own, "items"):
        raise InvalidArgument(f'pools must be a dict of slots by queue, such as {{"model": 32}}, not {own!r}')
    shared = [queue for queue in several(queues, "queues") if name_of(queue, "queue") not in own]
    pools = [config.pool(shared)] if shared else []
    for queue, slots in own.items():
        pools.append(replace(config.pool([queue]), slots=whole(slots, f"pools[{queue!r}]", 0, SLOTS_MAX)))
    return tuple(pools)


def _queue_executors(config: WorkerConfig, pools: Sequence[PoolConfig]) -> dict[str, str]:
    """Validate a worker's executors, and return those that it names by queue. Raises UsageError."""
    example = 'executors={"model": "thread"}'
    if config.executor not in EXECUTORS:
        raise InvalidArgument(
            f"executor must be one of {', '.join(EXECUTORS)}, not {config.executor!r}; for one pool, write {example}"
        )
    default, by_queue = split_executors(parse_executors(config.executors or {}, "executors"))
    if default is not None:
        raise InvalidArgument(f"executors must name queues, as in {example}; for all, write executor={default!r}")
    if problems := unused_executors(by_queue, pools):
        raise InvalidArgument(f"in executors, {problems[0]}: correct the name, or add it to pools")
    for pool in pools:
        executor_of(pool, by_queue, config.executor)  # raises if its queues disagree
    return by_queue


@dataclass(frozen=True, slots=True)
class JobEnd:
    """A finished job, as passed to a `WorkerPool` callback.

    Attributes:
        id: The job's id.
        name: Its registered name.
        queue: Its queue.
        attempt: The number of its last attempt.
        payload: Its arguments as plain data. Empty if they can't be read from the store any more.
    """

    id: str
    name: str
    queue: str
    attempt: int
    payload: dict[str, Any]


@dataclass(frozen=True, slots=True)
class PoolStats:
    """A snapshot of a worker pool, as returned by `WorkerPool.stats`.

    Attributes:
        status: "running" or "stopped".
        total_workers: The number of slots.
        active_workers: The number of slots that run a job.
        completed: Jobs completed since the worker was first started.
        failed: Jobs that failed permanently in that time.
        node: The node's name.
    """

    status: str
    total_workers: int
    active_workers: int
    completed: int
    failed: int
    node: str


class WorkerPool:
    """The callbacks and statistics of an embedded worker. Get it from `Worker.pool`."""

    def __init__(self, queue: Queue, node: str) -> None:
        self._queue = queue
        self._node = node
        self._on_completed: Callable[[JobEnd], None] | None = None
        self._on_failed: Callable[[JobEnd, QueueError], None] | None = None
        self._counts = {"job.completed": 0, "job.failed": 0}
        self._calls: BackgroundThread[dict[str, Any]] = BackgroundThread(
            self._call, "callboard-callbacks", "job outcomes wait for this program's callbacks"
        )
        self.handle: NodeHandle | None = None

    def set_on_completed(self, callback: Callable[[JobEnd], None]) -> None:
        """Set the callback for completed jobs.

        Callbacks run one at a time on their own thread, in the order in which jobs end. Jobs never wait for them. If
        100,000 calls are pending, further ones are dropped until the callbacks catch up, with a warning on standard
        error. `Worker.stop` waits for pending calls within its grace period.

        Args:
            callback: Called with a `JobEnd`. Its exceptions are printed to standard error.
        """
        self._on_completed = callback
        self.follow()

    def set_on_failed(self, callback: Callable[[JobEnd, QueueError], None]) -> None:
        """Set the callback for permanently failed jobs. It runs as described at `set_on_completed`.

        Args:
            callback: Called with a `JobEnd` and a `QueueError` that holds the original error's kind and message as
                text.
        """
        self._on_failed = callback
        self.follow()

    def has_callbacks(self) -> bool:
        """Return True if a callback is set, so that the node must report each job's end."""
        return self._on_completed is not None or self._on_failed is not None

    def follow(self) -> None:
        """Ask the running node to report each job's end, if a callback is set. Internal."""
        if self.handle is not None and self.has_callbacks():
            self.handle.follow_jobs()

    def stats(self) -> PoolStats:
        """Return the pool's slot usage and job counts.

        Raises:
            Unavailable: The node does not answer.
        """
        completed, failed = self._counts["job.completed"], self._counts["job.failed"]
        if self.handle is None:
            return PoolStats("stopped", 0, 0, completed, failed, self._node)
        status = self.handle.status()
        slots = sum(pool.slots for pool in status.pools)
        return PoolStats("running", slots, min(len(status.running), slots), completed, failed, self._node)

    def on_event(self, line: dict[str, Any]) -> None:
        """Count a job event from the node, and queue its callback. Internal.

        Args:
            line: The event's fields.
        """
        event = line["event"]
        if event == "worker.completed":
            self._counts["job.completed"] += line["jobs"]
            return
        if event not in self._counts:
            return
        self._counts[event] += 1
        if (self._on_completed if event == "job.completed" else self._on_failed) is not None:
            self._calls.put(line)

    def finish_calls(self, timeout_s: float) -> None:
        """Wait for pending callbacks. A callback that calls this does not wait for itself.

        Args:
            timeout_s: The maximum wait, in seconds.
        """
        self._calls.finish(timeout_s)

    def _call(self, line: dict[str, Any]) -> None:
        """Run the callback for an event, and print any exception that it raises."""
        try:
            if line["event"] == "job.completed" and self._on_completed is not None:
                self._on_completed(self._end(line))
            elif line["event"] == "job.failed" and self._on_failed is not None:
                error = QueueError(f"{line.get('error_kind', '')}: {line.get('error', '')}", job=line["job"])
                self._on_failed(self._end(line), error)
        except BaseException:  # noqa: BLE001 - not even SystemExit may end the callback thread
            traceback.print_exc()

    def _end(self, line: dict[str, Any]) -> JobEnd:
        payload: dict[str, Any] = {}
        with suppress(CodecError, Unavailable):
            record = self._queue.store.job(line["job"])
            if record is not None and record.body:
                payload = decode_body(record.body)[0]
        return JobEnd(line["job"], line.get("name", ""), line.get("queue", ""), line.get("attempt", 0), payload)


class Worker:
    """A worker embedded in a program: the same node as `callboard node`, in the same cluster.

    The node runs in its own process or, with the memory store, on threads of this one. A `with` block starts and stops
    it. The node imports the modules that define the jobs, so start it under `if __name__ == "__main__":`.

    Args:
        queue: The queue whose jobs to run.
        config: The worker's settings. Defaults to `WorkerConfig()`.
        queues: Queue names to serve instead of `queue.name`. They share the slots, unless `config.pools` names them.
        node_id: The node's name. Defaults to the host, the process id and a number.

    Attributes:
        pool: The `WorkerPool`, for callbacks and statistics.

    Raises:
        UsageError: A name or a setting is invalid.
    """

    _numbers = itertools.count(1)

    def __init__(
        self,
        queue: Queue,
        config: WorkerConfig | None = None,
        *,
        queues: Sequence[str] | None = None,
        node_id: str | None = None,
    ) -> None:
        """Validate the settings without starting the node."""
        number = next(Worker._numbers)
        self.queue = queue
        self.config = config or WorkerConfig()
        warn_if_constant(self.config.retry_after)
        self.node_id = name_of(node_id or f"{default_node_name()}-{number}", "node_id")
        self._cluster = cluster_beside(queue.url, self.config.cluster)
        self._pools = _pools_of(self.config, queues or (queue.name,))
        self._app = several(self.config.app, "app")
        self._restarts = whole(self.config.restarts, "restarts", 0, RESTARTS_MAX)
        self._queue_executors = _queue_executors(self.config, self._pools)
        self.pool = WorkerPool(queue, self.node_id)
        self._started_by = 0
        expect_node(queue)

    def start(self) -> None:
        """Start the node and wait until it is ready.

        Raises:
            AppImportFailed: The node can't import the modules that define the jobs.
            InvalidArgument: No importable job is registered and `app` is not set, or a setting is out of range.
            Unavailable: The store can't be reached.
            QueueError: The worker is already running, or a node is importing the calling module.
        """
        if self.pool.handle is not None:
            raise QueueError("this worker has been started already")
        if IMPORTING.is_set():
            raise QueueError(
                "a node imports this module to know its jobs, and must start no other node by that: what "
                'starts a worker belongs below `if __name__ == "__main__":`'
            )
        handle = self._make()
        handle.start()
        self.pool.handle = handle
        self.pool.follow()  # a callback may have been set while it started
        self._started_by = os.getpid()

    def stop(self) -> None:
        """Shut down gracefully: running jobs and then pending callbacks get `stop_grace` in total. Idempotent.

        Callbacks still pending after that run as long as the program lives. In a fork of the process that started the
        worker, this does nothing.
        """
        if self._started_by != os.getpid():
            return
        handle, self.pool.handle = self.pool.handle, None
        if handle is not None:
            grace_s = seconds(self.config.stop_grace, "stop_grace")
            end_s = time.monotonic() + grace_s
            handle.stop(grace_s)
            self.pool.finish_calls(max(0.0, end_s - time.monotonic()))

    def set_concurrency(self, number: int, *, queue: str | None = None) -> None:
        """Change the running worker's concurrency. No job is interrupted.

        Args:
            number: Jobs that run at once, 0 to 1,000.
            queue: The queue whose pool to change. Defaults to the pool of `concurrency`, else the first of `pools`.

        Raises:
            InvalidArgument: The number is out of range, or the worker does not serve the queue.
            QueueError: The worker is not running.
        """
        slots = whole(number, "concurrency", 0, SLOTS_MAX)
        for pool in self._pools:
            if queue is None or any(share.queue == queue for share in pool.queues):
                self._handle().adjust(pool.name, slots=slots)
                return
        raise InvalidArgument(f"this worker does not serve the queue {queue!r}")

    def set_timeout(self, timeout: float | timedelta) -> None:
        """Change the time limit of jobs that set none, for attempts that start from now on.

        Args:
            timeout: Seconds or a timedelta.

        Raises:
            InvalidArgument: The timeout is not positive.
            QueueError: The worker is not running.
        """
        for pool in self._pools:
            self._handle().adjust(pool.name, timeout_s=seconds(timeout, "timeout", above_zero=True))

    def __enter__(self) -> Self:
        """Start the worker."""
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop the worker gracefully."""
        self.stop()

    def _handle(self) -> NodeHandle:
        if self.pool.handle is None:
            raise QueueError("the worker is not running: start() it first")
        return self.pool.handle

    def node_settings(self) -> NodeSettings:
        """Return the settings that the node is started with. Raises InvalidArgument if no job is registered."""
        return NodeSettings(
            app=self._app or app_of_this_program(),
            store=self.queue.url,
            cluster=self._cluster if target_of(self.queue) is self.queue else cluster_beside(self.queue.url, None),
            pools=self._pools,
            queue_executors=self._queue_executors,
            node=self.node_id,
            executor=self.config.executor,
            log_level=self.config.log_level,
            log_style=self.config.log_style,
            masks=own_masks(self.config.masks),
            job_secrets=several(self.config.job_secrets, "job_secrets"),
            disabled_patches=several(self.config.disabled_patches, "disabled_patches"),
            connections_max=self.config.connections_max,
            start_method=self.config.start_method,
            extra_processes=self.config.extra_processes,
            threads_per_slot=self.config.threads_per_slot,
            start_timeout_s=seconds(self.config.start_timeout, "start_timeout", above_zero=True),
            stop_grace_s=seconds(self.config.stop_grace, "stop_grace"),
            poll_s=seconds(self.config.sleep, "sleep", above_zero=True),
            lease_ttl_s=seconds(self.config.lease_ttl, "lease_ttl"),
            session_ttl_s=seconds(self.config.session_ttl, "session_ttl"),
        )

    def _make(self) -> NodeHandle:
        settings = self.node_settings()
        if getattr(self.queue.store, "is_stand_in", False):
            warnings.warn(
                "a Worker runs no jobs of a test's queue: call testing.drain(queue), or open the Worker's queue "
                "by its address",
                stacklevel=3,
            )
        if service_of(self.queue.url, "store") == "memory":
            cluster = open_cluster(self.queue.url, SystemClock())
            return InProcessNode(settings, self.queue.store, cluster, self.pool.on_event, self.pool.has_callbacks)
        return ProcessNode(settings, self.pool.on_event, self._restarts, self.pool.has_callbacks)


def app_of_this_program() -> tuple[str, ...]:
    """Return the modules that define the registered jobs. A running script is given by its path.

    Raises:
        InvalidArgument: No job is registered, or all were defined in a shell or notebook.
    """
    found = [_importable(module) for module in sorted(registry.origins())]
    names = tuple(filter(None, found))
    if None in found:
        why = "jobs typed into a shell can't be imported by a node: put them into a module"
        if not names:
            raise InvalidArgument(why)
        warnings.warn(f"{why}; this worker runs only those of {', '.join(names)}", stacklevel=2)
    if not names:
        raise InvalidArgument("no job is registered: import the modules that define them first")
    return names


def _importable(module: str) -> str | None:
    """Return the name or path by which a node can import a module of this program; None for a shell."""
    if module not in _SCRIPTS:
        return module
    main = sys.modules.get(module)
    spec = getattr(main, "__spec__", None)
    if spec is not None and spec.name not in _SCRIPTS:  # `python -m package`: a path would break sibling imports
        return str(spec.name)
    script = getattr(main, "__file__", None)
    return None if not script or script == "<stdin>" else str(script)
