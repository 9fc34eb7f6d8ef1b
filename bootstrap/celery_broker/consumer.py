"""Celery's own worker on `callboard://`: its consumer starts a sidecar, and takes tasks and commands from it."""

from __future__ import annotations

import gc
import logging
import selectors
import time
from collections import deque
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from celery.apps.worker import Worker
from celery.exceptions import WorkerShutdown
from celery.utils.imports import symbol_by_name
from celery.worker import state
from celery.worker.consumer import Consumer

from callboard.celery_broker import internals, subscriptions
from callboard.celery_broker.deliveries import Delivery
from callboard.celery_broker.sidecar import Sidecar
from callboard.celery_broker.sidecar_protocol import ALIVE_S, End, Run
from callboard.celery_broker.sigterm import pool_signals
from callboard.celery_broker.task_runs import Process, fence_tasks
from callboard.celery_broker.worker_spec import check_supported, concurrency_of, ignored_options, spec_of
from callboard.config.sources import Config
from callboard.connections import default_queue
from callboard.connections.state import process
from callboard.core.celery_broker.broadcasts import Broadcast, Position
from callboard.core.celery_broker.names import escape
from callboard.core.errors import InvalidArgument, QueueError, StoreUnavailable
from callboard.core.execution.runs import SLOTS_MAX, EndKind
from callboard.core.kv.kinds import CELERY_BROADCAST_TTL_MS

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.celery_broker.sidecar_protocol import WorkerSpec

_LOG: Final = logging.getLogger("callboard.celery_broker")
_WAIT_MAX_S: Final = 0.25
"""The longest wait between checks for a shutdown."""
_RESTART_S: Final = 2.0
_ACCEPT_S: Final = 10.0


def install(worker: Any) -> None:
    """Extend a new worker's consumer class. It differs only once it is started."""
    own = symbol_by_name(worker.consumer_cls)
    worker.consumer_cls = type(own.__name__, (SidecarConsumer, own), {})
    fence_tasks(worker.app)
    if not isinstance(worker, Worker):  # a test's
        return
    process.pin_address()
    if worker.use_eventloop:  # not that of a `--celery` node
        pool_signals().install()
        gc.freeze()  # the pool collects before each fork, which would give each process its own copy of all modules


def install_in_spawned(app: Any, hostname: str) -> None:
    """Prepare a process of the pool that is no fork of the worker."""
    process.pin_address()
    fence_tasks(app)
    for task in app.tasks.values():
        internals.install_tracer(task, hostname)


class SidecarConsumer(Consumer):  # type: ignore[misc]  # Celery has no types
    """The points at which Celery's consumer calls its `Bridge`."""

    _bridge: Bridge | None = None
    loop: Callable[..., None]

    def start(self) -> None:
        """Consume until the worker stops."""
        check_supported(self.app)
        if names := ignored_options(self.app):
            _LOG.warning("These broker_transport_options have no effect on callboard: %s", ", ".join(names))
        self.disable_rate_limits = True  # the leader keeps them, so that a waiting task has no slot
        self._bridge = bridge = Bridge(self)
        self.loop = partial(bridge.run, self.loop)
        self.pool.apply_async = partial(bridge.apply_async, self.pool.apply_async)
        super().start()

    def update_strategies(self) -> None:
        """Also offer new tasks, as after a reload."""
        fence_tasks(self.app)
        super().update_strategies()
        if self._bridge is not None:
            self._bridge.changed()

    def apply_eta_task(self, task: Any) -> None:
        """Grow the pool for a task whose ETA has come. Celery's event loop would do so only every 30 seconds."""
        if self.hub and (autoscaler := getattr(self.controller, "autoscaler", None)):
            state.task_reserved(task)  # the autoscaler counts these
            autoscaler.maybe_scale(task)
        super().apply_eta_task(task)

    def shutdown(self) -> None:
        """Leave the cluster, after the pool has stopped."""
        try:
            super().shutdown()
        finally:
            if self._bridge is not None:
                self._bridge.close()


class Bridge:
    """A worker's sidecar, and the jobs that it has from it. The sidecar is replaced only if it dies or freezes."""

    _process: Process
    _sidecar: Sidecar

    def __init__(self, consumer: Any) -> None:
        """Start without a sidecar."""
        self._consumer = consumer
        self._folder = Path.cwd()  # a task may change it
        self._config = Config()
        self._deliveries: set[Delivery] = set()
        self._selector = selectors.DefaultSelector()
        self._unhandled: deque[list[Any]] = deque()
        self._commands_read: Position | None = None
        self._node_lost_s: float | None = None
        self._queues: set[str] = set()
        self._is_consuming = self._has_joined = self._has_changed = False
        self._concurrency = 0
        self._watched_s = 0.0
        self._timer: Any = None

    def run(self, loop: Callable[..., None], *args: Any) -> None:
        """Run Celery's loop, which starts again after a connection error."""
        consumer = self._consumer
        for delivery in list(self._deliveries):
            if not delivery.is_accepted and not delivery.is_buffered:  # Celery has dropped it
                delivery.release()
        if not self._has_joined:
            self._join()
        consumer.task_consumer.channel.on_consumers_changed = self.changed
        consumer.connection.transport.wait_for_sidecar = self._wait
        consumer.call_soon(self._begin)
        try:
            loop(*args)
        except BaseException as error:
            if not isinstance(error, consumer.connection_errors):
                self._hold()
            if isinstance(error, WorkerShutdown):
                self._wait_until_accepted()
            raise
        else:
            self._hold()
        finally:
            self._is_consuming = False
            if self._timer is not None:
                self._timer.cancel()

    def _join(self) -> None:
        """Start the sidecar, and wait until its node is in the cluster."""
        self._process = Process(self._consumer.controller)
        if concurrency_of(self._consumer) > SLOTS_MAX:
            _LOG.warning("On callboard a worker runs up to %d tasks at once: start more workers", SLOTS_MAX)
        queues = [queue.name for queue in self._consumer.task_consumer.queues]
        self._start_sidecar(spec_of(self._consumer, self._config, queues))
        while not self._sidecar.node:
            state.maybe_shutdown()
            self._wait(_WAIT_MAX_S)
        self._has_joined = True

    def _begin(self) -> None:
        """Take jobs and commands, now that the loop has set up the pool and sent `worker_ready`."""
        self._is_consuming = True
        if hub := self._consumer.hub:
            hub.add_reader(self._sidecar.fileno(), self._read)
            self._timer = hub.call_repeatedly(ALIVE_S, self._watch)
        self._has_changed = True
        self._refresh()
        self._handle_all()

    def changed(self) -> None:
        """Note that the worker's queues or tasks have changed. Any thread may call this."""
        self._has_changed = True
        self._consumer.call_soon(self._refresh)

    def _refresh(self) -> None:
        if not (self._has_changed and self._is_consuming) or self._sidecar.is_held:
            return
        self._has_changed = False
        tasks = self._consumer.task_consumer
        queues = [queue.name for queue in tasks.queues if tasks.consuming_from(queue)]
        self._queues = set(map(escape, queues))
        if (spec := spec_of(self._consumer, self._config, queues)) != self._sidecar.spec:
            self._sidecar.spec = spec
            self._sidecar.send("spec", spec)

    def _start_sidecar(self, spec: WorkerSpec, delay_s: float = 0.0) -> None:
        self._sidecar = sidecar = Sidecar(spec, default_queue().url, self._folder, delay_s, self._commands_read)
        self._concurrency = spec.concurrency
        subscriptions.sidecars[self] = sidecar
        self._selector.register(sidecar.fileno(), selectors.EVENT_READ)
        if self._is_consuming and (hub := self._consumer.hub):
            hub.add_reader(sidecar.fileno(), self._read)

    def _wait(self, timeout_s: float | None) -> None:
        """Read from the sidecar where there is no event loop, as under gevent."""
        if self._selector.select(min(timeout_s or _WAIT_MAX_S, _WAIT_MAX_S)):
            self._read()
        elif time.monotonic() >= self._watched_s + ALIVE_S:
            self._watched_s = time.monotonic()
            self._watch()

    def _watch(self) -> None:
        self._sidecar.watch(has_tasks=bool(self._deliveries))

    def _read(self) -> None:
        sidecar = self._sidecar
        if not sidecar.receive():
            self._replace_sidecar()
            return
        for message in sidecar.receiver.messages:
            match message:
                case ["alive"]:
                    pass
                case ["log", level, text]:
                    _LOG.log(level, "%s", text)
                case ["ready", node]:
                    sidecar.node = node
                    _LOG.info("Joined callboard's cluster as the node %s", node)
                    self._warn_of_expired_commands()
                case ["failed", text, is_outage]:
                    sidecar.error = (StoreUnavailable if is_outage else InvalidArgument)(text)
                case ["stopped", reason]:
                    sidecar.error = QueueError(reason)
                    self._replace_sidecar()
                    return
                case ["commands", commands, position]:
                    self._commands_read = Position(*position)
                    self._unhandled.extend(["command", fields] for fields in commands)
                case _:
                    self._unhandled.append(message)
            self._handle_all()

    def _warn_of_expired_commands(self) -> None:
        gap_s = 0.0 if self._node_lost_s is None else time.monotonic() - self._node_lost_s
        if gap_s * 1000 > CELERY_BROADCAST_TTL_MS:
            _LOG.warning("The worker had no node for %d s, so remote control commands may have expired", gap_s)

    def _handle_all(self) -> None:
        while self._is_consuming and self._unhandled:
            self._handle(self._unhandled.popleft())

    def _handle(self, message: list[Any]) -> None:
        match message:
            case ["run", fields]:
                self._start_run(Run(*fields))
            case ["command", fields]:
                self._run_command(Broadcast(*fields))
            case ["cancel", number]:
                for delivery in list(self._deliveries):
                    if not delivery.is_abandoned and delivery.run.number == number:
                        delivery.cancel()
            case ["grow", slots]:
                self._grow(slots)
            case ["abandon"]:
                self._abandon()
            case _:
                raise QueueError("the worker's node runs another version of callboard: restart the worker")

    def _start_run(self, run: Run) -> None:
        if any(flag is not None and flag is not False for flag in (state.should_stop, state.should_terminate)):
            self._hold()
        sidecar = self._sidecar
        if sidecar.is_held:  # its node releases the job
            return
        self._refresh()
        if run.queue not in self._queues or run.name not in sidecar.spec.tasks or not sidecar.accept(run):
            sidecar.send("end", run.number, End(EndKind.NOT_STARTED))
            return
        delivery = Delivery(run, sidecar, self._process, self._ended)
        self._deliveries.add(delivery)
        delivery.start()
        if self._consumer.pool.is_green:
            time.sleep(0)  # if this task blocks the worker, the next must not count as started

    def apply_async(self, apply_async: Callable[..., Any], target: Any, *args: Any, **options: Any) -> Any:
        """Call the pool, through the request's delivery if it has one."""
        request = getattr(options.get("callback"), "__self__", None)
        delivery = getattr(getattr(request, "message", None), "callboard_delivery", None)
        if delivery is None:
            return apply_async(target, *args, **options)
        return delivery.apply(apply_async, request, target, options)

    def _ended(self, delivery: Delivery) -> None:
        self._deliveries.discard(delivery)
        if delivery.is_abandoned:
            self._report_available()

    def _report_available(self) -> None:
        """Tell the sidecar the pool's size, less the tasks that it does not know."""
        others = sum(one.is_abandoned and not one.is_buffered for one in self._deliveries.copy())
        self._sidecar.send("available", self._concurrency - others)

    def _run_command(self, command: Broadcast) -> None:
        if self._sidecar.is_held:
            return
        consumer = self._consumer
        subscriptions.deliver_command(consumer.app.control.mailbox.get_queue(consumer.hostname).name, command)
        if (concurrency := min(concurrency_of(consumer), SLOTS_MAX)) != self._concurrency:
            self._concurrency = concurrency
            self._sidecar.send("concurrency", concurrency)

    def _grow(self, slots: int) -> None:
        consumer = self._consumer
        if slots > self._concurrency and not self._sidecar.is_held:
            if autoscaler := getattr(consumer.controller, "autoscaler", None):
                autoscaler.update(max=slots)
            elif hasattr(consumer.pool, "grow"):
                consumer.pool.grow(slots - self._concurrency)
            else:
                _LOG.warning("This pool can't grow to %d: restart the worker with that --concurrency", slots)
            self._concurrency = concurrency_of(consumer)
        self._report_available()

    def _abandon(self) -> None:
        for delivery in list(self._deliveries):
            delivery.abandon()
        self._report_available()

    def _replace_sidecar(self) -> None:
        """Close the sidecar, which has ended, and start another unless it was asked to."""
        sidecar = subscriptions.sidecars.pop(self)
        self._selector.unregister(sidecar.fileno())
        if hub := self._consumer.hub:
            hub.remove(sidecar.fileno())
        sidecar.close()
        if sidecar.node:
            self._node_lost_s = sidecar.received_s
        self._unhandled = deque(message for message in self._unhandled if message[0] == "command")
        if not self._has_joined:
            state.maybe_shutdown()  # a signal to all processes also ends a sidecar that is still starting
            raise sidecar.error
        if not sidecar.is_held:
            _LOG.error("The worker's callboard node has ended, and starts again: %s", sidecar.error)
            self._start_sidecar(
                sidecar.spec._replace(concurrency=min(self._concurrency, SLOTS_MAX)),
                0.0 if sidecar.node else _RESTART_S,
            )
        self._abandon()

    def _hold(self) -> None:
        self._sidecar.hold()
        for delivery in list(self._deliveries):
            if delivery.request is None and not delivery.is_buffered:
                delivery.release()

    def _wait_until_accepted(self) -> None:
        """Let the pool start what it has. A stopping pool forgets a task that is on its way, though it may run."""
        if not (hub := self._consumer.hub):
            return
        deadline_s = time.monotonic() + _ACCEPT_S
        loop = hub.create_loop()
        with suppress(StopIteration):
            while time.monotonic() < deadline_s and any(
                one.request is not None and not one.is_accepted for one in self._deliveries.copy()
            ):
                next(loop)

    def close(self) -> None:
        """Give back the jobs that have not ended, and wait for the sidecar."""
        if sidecar := subscriptions.sidecars.pop(self, None):
            sidecar.hold()
            for delivery in list(self._deliveries):
                delivery.release()
            sidecar.close()
        self._selector.close()
