"""The program of a sidecar: the node beside Celery's own worker. It imports neither Celery nor the app.

Its standard input is a socket to the worker, and it ends when that closes.
"""

from __future__ import annotations

import itertools
import logging
import os
import secrets
import select
import signal
import socket
import sys
import threading
import time
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import partial
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any, Final

from callboard.actors.framework.base import WORKER
from callboard.backends.clock import SystemClock
from callboard.backends.threads import join_thread, started
from callboard.celery_broker import broadcasts
from callboard.celery_broker.executor import CeleryExecutor
from callboard.celery_broker.sidecar_catalog import CatalogWriter
from callboard.celery_broker.sidecar_protocol import ALIVE_S, End, Receiver, WorkerSpec, pack
from callboard.config.environment_keys import STORE_ADDRESS
from callboard.config.sources import Config
from callboard.core.celery_broker import catalog
from callboard.core.celery_broker.broadcasts import Broadcast, Position, topic_of
from callboard.core.celery_broker.names import escape
from callboard.core.checks import DELAY_MAX_S
from callboard.core.config import SESSION_TTL_S, PoolConfig
from callboard.core.definitions.job_spec import JobSpec
from callboard.core.definitions.options import JobOptions
from callboard.core.errors import QueueError, Unavailable
from callboard.core.events import LEVELS, level_number, level_of
from callboard.core.messages import Adjust
from callboard.core.records import QueueShare
from callboard.core.storage.ids import EVENT_NAME
from callboard.core.text.printable import json_text
from callboard.runtime.logs import EventLog
from callboard.runtime.node import Node
from callboard.runtime.serve import serve

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from callboard.config.settings import NodeSettings
    from callboard.runtime.control_server import ControlServer

_LOG: Final = logging.getLogger("callboard.celery_broker")
_HOSTNAME_MAX: Final = 100
_OTHER_VERSION: Final = "the worker runs another version of callboard: restart it"
_GRACE_S: Final = 365 * 86_400.0
"""The worker decides how long its tasks may take at a shutdown."""
_SESSION_TTL_S: Final = 60.0
"""Longer than a node's, since tasks on Celery's other brokers outlast a cut of the network."""
_CHECK_S: Final = 0.5
_UNLOGGED: Final = ("job.failed", "supervisor.stop_hurried")
"""Celery logs a task's failure itself, and the worker's end hurries each stop."""


class WorkerSocket:
    """The socket to the worker. A send never blocks, though the worker may not read for as long as a task runs."""

    def __init__(self, sock: socket.socket) -> None:
        """Start the thread that sends what the socket has no room for."""
        sock.settimeout(None)
        self._socket, self._lock = sock, threading.Lock()
        self._backlog = SimpleQueue[bytes]()
        self._unsent = 0
        self.on_read_until: Callable[[float], None] = lambda _boot_s: None
        """Called now and then with a time before which all of the worker's messages have been handled."""
        self.messages = self._receive()
        started(self._send_backlog, "callboard-celery-send")

    def send(self, *message: object) -> None:
        """Send a message, unless the worker has died."""
        data = pack(*message)
        with self._lock, suppress(ConnectionError):
            if not self._unsent:
                with suppress(BlockingIOError):
                    data = data[self._socket.send(data, socket.MSG_DONTWAIT) :]
            if data:
                self._unsent += 1
                self._backlog.put(data)

    def _send_backlog(self) -> None:
        with suppress(ConnectionError):
            while True:
                try:
                    data = self._backlog.get(timeout=ALIVE_S)
                except Empty:
                    self.send("alive")
                    continue
                self._socket.sendall(data)
                with self._lock:
                    self._unsent -= 1

    def _receive(self) -> Iterator[list[Any]]:
        receiver = Receiver(self._socket)
        clock = SystemClock()
        check_at_s = 0.0
        while True:
            now_s = clock.boot_s()
            if select.select([self._socket], [], [], max(0.0, check_at_s - now_s))[0]:
                if not receiver.receive():
                    return
                yield from receiver.messages
            elif now_s >= check_at_s:
                self.on_read_until(now_s)
                check_at_s = now_s + _CHECK_S


class WorkerLog(EventLog):
    """A node's events as lines of the worker's log."""

    def __init__(self, settings: NodeSettings, worker: WorkerSocket) -> None:
        """Pass on the events of the settings' level."""
        super().__init__(settings.node, SystemClock(), level=settings.log_level, style="off")
        self.writes = True
        self._worker, self._level_min = worker, level_number(settings.log_level)

    def emit(self, actor: str, event: str, **fields: Any) -> None:
        """Log an event."""
        super().emit(actor, event, **fields)
        if (level := LEVELS[level_of(event)]) >= self._level_min and event not in _UNLOGGED:
            self._worker.send("log", level, f"callboard: {event} {json_text(fields)}")
        if event == "heartbeat.session_opened":
            self._worker.send("ready", self._node)


class WorkerHost:
    """An `ExecutorHost` for the worker's one pool."""

    def __init__(self, spec: WorkerSpec, worker: WorkerSocket, on_priority: Callable[[], None]) -> None:
        """Create an executor for the reports that come before the pool has started."""
        self._spec = spec
        self._create = partial(
            CeleryExecutor, send=worker.send, numbers=itertools.count(1), clock=SystemClock(), on_priority=on_priority
        )
        self.current = self._create(spec)

    def set_spec(self, spec: WorkerSpec) -> None:
        """Change the worker's tasks and queues."""
        self._spec = spec
        self.current.set_spec(spec)

    def start(self, on_progress: Callable[[float, str], None] | None = None) -> tuple[JobSpec, ...]:
        """Describe the worker's tasks as jobs."""
        del on_progress
        tasks = self._spec.tasks
        return tuple(self._job_spec(name, catalog.TaskOptions(*options)) for name, (_, options) in tasks.items())

    def _job_spec(self, name: str, task: catalog.TaskOptions) -> JobSpec:
        options = JobOptions(
            queue=escape(self._spec.facts["default_queue"]),
            max_attempts=1,
            timeout_s=min(task.time_limit_s or DELAY_MAX_S, DELAY_MAX_S),
            at_most_once=task.at_most_once,
        )
        fields = ("args", "kwargs", "preview", "celery", "large_body", "more", "before")
        return JobSpec(name, fields, options=options, has_failed_hook=True, positional=tuple(task.positional))

    def executor(self, pool: str, slots: int) -> CeleryExecutor:
        """Return a new executor, which has no slots until the worker says how many are free."""
        del pool
        self.current = self._create(self._spec)
        self.current.set_available(0)
        self.current.resize(slots)
        return self.current

    def stop(self) -> None:
        """Do nothing: the worker ends its own processes."""


class SidecarNode(Node):
    """A node whose jobs run in Celery's worker. It also carries that worker's events and remote control."""

    def __init__(
        self, spec: WorkerSpec, worker: WorkerSocket, settings: NodeSettings, commands_read: Position | None
    ) -> None:
        """Relay the commands after `commands_read`, where an earlier sidecar ended, or else those from now on."""
        super().__init__(settings, log=WorkerLog(settings, worker))
        self._spec, self._worker = spec, worker
        # A long session must not delay what else goes by heartbeats, such as the node's status.
        usual_ttl_s = min(settings.session_ttl_s, SESSION_TTL_S)
        self.config = replace(self.config, heartbeat_max_s=usual_ttl_s / 4, heal_s=usual_ttl_s / 3)
        self._catalog = CatalogWriter(spec, partial(worker.send, "log", logging.WARNING))
        self._host = WorkerHost(spec, worker, self._catalog.saw_priority)
        worker.on_read_until = self._release_overdue
        self._events = broadcasts.EventWriter(lambda: self.parts.store)
        self._replies = SimpleQueue[tuple[str, Broadcast]]()
        self._wake, self._worker_closed = threading.Event(), threading.Event()
        self._commands_since_ms = 0
        self._commands_read = commands_read

    def _release_overdue(self, read_until_boot_s: float) -> None:
        self._host.current.release_overdue(read_until_boot_s)

    def _open_control(self, control: ControlServer) -> str:
        """Do without the socket if no folder can be written. Commands then come as from another machine."""
        try:
            return super()._open_control(control)
        except Unavailable as error:
            self._worker.send("log", logging.INFO, f"The worker's callboard node has no local socket: {error}")
            return ""

    def _make_host(self) -> WorkerHost:
        return self._host

    def start(self) -> None:
        """Start, and publish the worker's tasks before any runs."""
        self.before_actors = self._publish  # in place of `serve`'s, since a sidecar ignores signals
        super().start()

    def _publish(self) -> None:
        self.parts.known_jobs.remove(EVENT_NAME)  # only callboard's own executors run a workflow's wait
        self._commands_since_ms = self.parts.store.store_now_ms()
        if self._commands_read is None:
            self._worker.send("commands", [], Position(self._commands_since_ms, {}))
        self._catalog.begin(self.parts)

    @contextmanager
    def serving(self) -> Generator[None]:
        """Serve the worker. The store stays open for its last events, which come after its last task."""
        started(self._read_worker, "callboard-celery-read")
        control = started(self._relay_control, "callboard-celery-control")
        writer = started(partial(self._catalog.run, self.parts), "callboard-celery-catalog")

        def finish() -> None:
            self._worker.send("stopped", self.reason)
            self._worker_closed.wait()
            self._catalog.stop()
            join_thread(writer)
            join_thread(control)
            self._events.flush()

        self.before_close = finish
        yield

    def _read_worker(self) -> None:
        try:
            for message in self._worker.messages:
                self._handle(message)
        finally:
            self._host.current.worker_died()
            self._worker_closed.set()
            self._wake.set()
            self.stop(0.0, "the worker has ended")

    def _handle(self, message: list[Any]) -> None:
        match message:
            case ["started", number]:
                self._host.current.started(number)
            case ["waiting", number, is_waiting]:
                self._host.current.set_waiting(number, is_waiting=is_waiting)
            case ["spec", fields]:
                self._host.set_spec(spec := WorkerSpec(*fields))
                self.specs = self._host.start()
                self._catalog.change(spec)
            case ["end", number, end]:
                self._host.current.ended(number, End(*end))
            case ["event", topic, event]:
                self._events.add(topic, Broadcast(*event))
            case ["reply", topic, reply]:
                self._replies.put((topic, Broadcast(*reply)))
                self._wake.set()
            case ["available", slots]:
                self._host.current.set_available(slots)
            case ["concurrency", slots]:
                self.parts.directory.tell_all(WORKER, Adjust(slots))
            case ["hold"]:
                self._host.current.worker_stops()
                self.stop(_GRACE_S, "the worker asked")
            case _:
                raise QueueError(_OTHER_VERSION)

    def _relay_control(self) -> None:
        """Pass commands to the worker, and store its replies."""
        store, topic = self.parts.store, topic_of(self._spec.facts["control_exchange"])
        with closing(broadcasts.Reader(store, topic, self._commands_since_ms, self._wake.set)) as reader:
            if self._commands_read is not None:
                reader.cursor.seek(self._commands_read)
            while not (self._worker_closed.is_set() and self._replies.empty()):
                self._wake.wait(max(0.0, reader.due_s - time.monotonic()))
                self._wake.clear()
                while not self._replies.empty():
                    reply_topic, reply = self._replies.get()
                    try:
                        broadcasts.send(store, reply_topic, [reply])
                    except QueueError as error:
                        _LOG.warning("dropped the reply to a remote control command: %s", error)
                with suppress(QueueError):  # the node reports an outage, and the next read catches up
                    if commands := reader.read():
                        self._worker.send("commands", commands, reader.cursor.position)


def _settings(spec: WorkerSpec, store: str) -> NodeSettings:
    """Return the settings of the variables and the settings file, with the worker's name, queues and slots."""
    of_worker = {STORE_ADDRESS: store, f"{STORE_ADDRESS}_FILE": ""}  # its app may have named the store in code
    config = Config({"app": (__name__,)}, os.environ | of_worker)
    settings = config.node_settings()
    shares = tuple(QueueShare(escape(queue)) for queue in spec.queues)
    return replace(
        settings,
        app=(),
        store=store,
        node=f"{escape(spec.facts['hostname'], _HOSTNAME_MAX)}-{secrets.token_hex(4)}",
        pools=(PoolConfig(shares, spec.concurrency, fixed_name="" if shares else "celery"),),
        session_ttl_s=_SESSION_TTL_S if config.get("session_ttl") is None else settings.session_ttl_s,
        log_level=config.get("log_level") or "warning",
    )


def main() -> int:
    """Run the node until the worker ends, and return the exit code."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # systemd signals all processes, but the node must outlast the tasks
    worker = WorkerSocket(socket.socket(fileno=os.dup(0)))
    if (first := next(worker.messages, None)) is None:
        return 0
    _, fields, store, delay_s, *rest = first
    time.sleep(delay_s)
    if len(rest) != 1 or len(fields) != len(WorkerSpec._fields):  # the package was upgraded under a running worker
        is_outage = False
        worker.send("failed", _OTHER_VERSION, is_outage)
        return 1
    spec, commands_read = WorkerSpec(*fields), rest[0]
    try:
        settings = _settings(spec, store)
        node = SidecarNode(spec, worker, settings, Position(*commands_read) if commands_read else None)
        return serve(settings, make_node=lambda *_, **__: node, beside=lambda _: node.serving())
    except QueueError as error:
        worker.send("failed", error.message, isinstance(error, Unavailable))
        return error.exit_code


if __name__ == "__main__":
    sys.exit(main())
