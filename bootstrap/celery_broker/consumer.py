"""Celery's own worker on `callboard://`: its consumer starts a sidecar, and takes tasks and commands from it."""

from __future__ import annotations

import gc
import logging
import selectors
import time
from collections import deque
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from celery.apps.worker import Worker
from celery.exceptions import WorkerShutdown
from celery.utils.imports import symbol_by_name
from celery.worker import state
from celery.worker.consumer import Consumer

from callboard.celery_broker import subscriptions
from callboard.celery_broker.deliveries import Delivery
from callboard.celery_broker.sidecar import Sidecar
from callboard.celery_broker.sidecar_protocol import Run
from callboard.celery_broker.task_runs import Process
from callboard.celery_broker.worker_spec import check_supported, concurrency_of, spec_of
from callboard.connections import default_queue
from callboard.core.celery_broker.broadcasts import Broadcast
from callboard.core.errors import InvalidArgument, QueueError, StoreUnavailable
from callboard.core.execution.runs import SLOTS_MAX

if TYPE_CHECKING:
    from collections.abc import Callable

_LOG: Final = logging.getLogger("callboard.celery_broker")
_WAIT_MAX_S: Final = 0.25
"""The longest wait between checks for a shutdown."""
_RESTART_S: Final = 2.0
_ACCEPT_S: Final = 10.0
_COMMANDS_KEPT: Final = 1_000


def install(worker: Any) -> None:
    """Extend a new worker's consumer class. It differs only once it is started."""
    own = symbol_by_name(worker.consumer_cls)
    worker.consumer_cls = type(own.__name__, (SidecarConsumer, own), {})
    if worker.use_eventloop and isinstance(worker, Worker):  # not a test's worker, or that of a `--celery` node
        gc.freeze()  # the pool collects before each fork, which would give each process its own copy of all modules


class SidecarConsumer(Consumer):  # type: ignore[misc]  # Celery has no types
    """The points at which Celery's consumer calls its `Bridge`."""

    _bridge: Bridge | None = None
    loop: Callable[..., None]

    def start(self) -> None:
        """Consume until the worker stops."""
        check_supported(self.app)
        self.disable_rate_limits = True  # the leader keeps them, so that a waiting task has no slot
        self._bridge = bridge = Bridge(self)
        self.loop = partial(bridge.run, self.loop)
        self.pool.apply_async = partial(bridge.apply_async, self.pool.apply_async)
        super().start()

    def add_task_queue(self, *args: Any, **options: Any) -> None:
        """Also serve the queue in the cluster."""
        super().add_task_queue(*args, **options)
        self._refresh()

    def cancel_task_queue(self, queue: str) -> None:
        """Also stop serving the queue in the cluster."""
        super().cancel_task_queue(queue)
        self._refresh()

    def update_strategies(self) -> None:
        """Also offer new tasks, as after a reload."""
        super().update_strategies()
        self._refresh()

    def _refresh(self) -> None:
        if self._bridge is not None:
            self.call_soon(self._bridge.refresh)

    def shutdown(self) -> None:
        """Leave the cluster, after the pool has stopped."""
        try:
            super().shutdown()
        finally:
            if self._bridge is not None:
                self._bridge.close()


class Bridge:
    """A worker's sidecars, and the jobs that it has from them.

    The last sidecar is the current one. Earlier ones served other queues, and stay until their tasks have ended.
    """

    _process: Process

    def __init__(self, consumer: Any) -> None:
        """Start without a sidecar."""
        self._consumer = consumer
        self._sidecars: list[Sidecar] = []
        self._deliveries: set[Delivery] = set()
        self._selector = selectors.DefaultSelector()
        self._commands: deque[str] = deque(maxlen=_COMMANDS_KEPT)
        self._early: list[tuple[Sidecar, list[Any]]] = []
        self._is_consuming = self._is_stopping = self._has_joined = False
        self._concurrency = 0

    def run(self, loop: Callable[..., None], *args: Any) -> None:
        """Run Celery's loop, which starts again after a connection error."""
        consumer = self._consumer
        for delivery in list(self._deliveries):
            if not delivery.is_accepted and not delivery.is_buffered:  # Celery has dropped it
                delivery.release()
        if not self._has_joined:
            self._join()
        consumer.task_consumer.channel.has_sidecar = True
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

    def _join(self) -> None:
        """Start the first sidecar, and wait until its node is in the cluster."""
        self._process = Process(self._consumer.controller)
        if concurrency_of(self._consumer) > SLOTS_MAX:
            _LOG.warning("On callboard a worker runs up to %d tasks at once: start more workers", SLOTS_MAX)
        sidecar = self._start_sidecar()
        while not sidecar.node:
            state.maybe_shutdown()
            self._wait(_WAIT_MAX_S)
        self._has_joined = True

    def _begin(self) -> None:
        """Take jobs and commands, now that the loop has set up the pool and sent `worker_ready`."""
        self._is_consuming = True
        if hub := self._consumer.hub:
            for sidecar in self._sidecars:
                hub.add_reader(sidecar.fileno(), self._read, sidecar)
        self.refresh()
        while self._early:
            self._handle(*self._early.pop(0))

    def refresh(self) -> None:
        """Replace the sidecar if the worker's queues or tasks have changed."""
        if self._is_consuming and not self._is_stopping:
            current, spec = self._sidecars[-1], spec_of(self._consumer)
            if (spec.queues, spec.tasks.keys()) != (current.spec.queues, current.spec.tasks.keys()):
                current.hold()
                self._start_sidecar()

    def _start_sidecar(self, delay_s: float = 0.0) -> Sidecar:
        sidecar = Sidecar(spec_of(self._consumer), default_queue().url, delay_s)
        self._concurrency = sidecar.spec.concurrency
        self._sidecars.append(sidecar)
        subscriptions.sidecars.append(sidecar)
        self._selector.register(sidecar.fileno(), selectors.EVENT_READ, sidecar)
        if self._is_consuming and (hub := self._consumer.hub):
            hub.add_reader(sidecar.fileno(), self._read, sidecar)
        return sidecar

    def _wait(self, timeout_s: float | None) -> None:
        """Read from the sidecars where there is no event loop, as under gevent."""
        for key, _ in self._selector.select(min(timeout_s or _WAIT_MAX_S, _WAIT_MAX_S)):
            self._read(key.data)

    def _read(self, sidecar: Sidecar) -> None:
        if not sidecar.receiver.receive():
            self._remove(sidecar)
            return
        for message in sidecar.receiver.messages:
            match message:
                case ["log", level, text]:
                    _LOG.log(level, "%s", text)
                case ["ready", node]:
                    sidecar.node = node
                    _LOG.info("Joined callboard's cluster as the node %s", node)
                case ["failed", text, is_outage]:
                    sidecar.error = (StoreUnavailable if is_outage else InvalidArgument)(text)
                case ["stopped", reason]:
                    sidecar.error = QueueError(reason)
                    self._remove(sidecar)
                    return
                case _ if self._is_consuming:
                    self._handle(sidecar, message)
                case _:
                    self._early.append((sidecar, message))

    def _handle(self, sidecar: Sidecar, message: list[Any]) -> None:
        match message:
            case ["run", fields]:
                self._start_run(sidecar, Run(*fields))
            case ["command", fields]:
                self._run_command(Broadcast(*fields))
            case ["cancel", number]:
                for delivery in list(self._deliveries):
                    if delivery.sidecar is sidecar and delivery.run.number == number:
                        delivery.cancel()
            case ["grow", slots]:
                self._grow(slots)
            case ["abandon"]:
                self._abandon(sidecar)
            case _:
                raise QueueError("the worker's node runs another version of callboard: restart the worker")

    def _start_run(self, sidecar: Sidecar, run: Run) -> None:
        if any(flag is not None and flag is not False for flag in (state.should_stop, state.should_terminate)):
            self._hold()
        if not sidecar.is_held:  # otherwise its node releases the job
            sidecar.last_number = run.number
            delivery = Delivery(run, sidecar, self._process, self._ended)
            self._deliveries.add(delivery)
            delivery.start()

    def apply_async(self, apply_async: Callable[..., Any], target: Any, *args: Any, **options: Any) -> Any:
        """Call the pool, through the request's delivery if it has one."""
        request = getattr(options.get("callback"), "__self__", None)
        delivery = getattr(getattr(request, "message", None), "callboard_delivery", None)
        if delivery is None:
            return apply_async(target, *args, **options)
        return delivery.apply(apply_async, request, target, options)

    def _ended(self, delivery: Delivery) -> None:
        self._deliveries.discard(delivery)
        if delivery.is_abandoned or delivery.sidecar.is_held:
            self._report_available()

    def _report_available(self) -> None:
        """Tell the current sidecar the pool's size, less the tasks that it does not know."""
        others = sum(
            (one.is_abandoned or one.sidecar.is_held) and not one.is_buffered for one in self._deliveries.copy()
        )
        for current in self._sidecars[-1:]:
            current.send("available", self._concurrency - others)

    def _run_command(self, command: Broadcast) -> None:
        if command.routing_key in self._commands or self._is_stopping:  # each sidecar passes it on
            return
        self._commands.append(command.routing_key)
        consumer = self._consumer
        subscriptions.deliver_command(consumer.app.control.mailbox.get_queue(consumer.hostname).name, command)
        if (concurrency := min(concurrency_of(consumer), SLOTS_MAX)) != self._concurrency:
            self._concurrency = concurrency
            self._sidecars[-1].send("concurrency", concurrency)

    def _grow(self, slots: int) -> None:
        consumer = self._consumer
        if slots > self._concurrency and not self._is_stopping:
            if autoscaler := getattr(consumer.controller, "autoscaler", None):
                autoscaler.update(max=slots)
            elif hasattr(consumer.pool, "grow"):
                consumer.pool.grow(slots - self._concurrency)
            else:
                _LOG.warning("This pool can't grow to %d: restart the worker with that --concurrency", slots)
            self._concurrency = concurrency_of(consumer)
        self._report_available()

    def _abandon(self, sidecar: Sidecar) -> None:
        for delivery in list(self._deliveries):
            if delivery.sidecar is sidecar:
                delivery.abandon()
        self._report_available()

    def _remove(self, sidecar: Sidecar) -> None:
        """Forget a sidecar that has ended, and start another unless it was asked to."""
        was_asked, sidecar.is_held = sidecar.is_held, True
        self._selector.unregister(sidecar.fileno())
        if hub := self._consumer.hub:
            hub.remove(sidecar.fileno())
        self._sidecars.remove(sidecar)
        subscriptions.sidecars.remove(sidecar)
        sidecar.close()
        if not self._has_joined:
            raise sidecar.error
        if not was_asked:
            _LOG.error("The worker's callboard node has ended, and starts again: %s", sidecar.error)
            self._start_sidecar(0.0 if sidecar.node else _RESTART_S)
        self._abandon(sidecar)

    def _hold(self) -> None:
        self._is_stopping = True
        for sidecar in self._sidecars:
            sidecar.hold()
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
        """Give back the jobs that have not ended, and wait for the sidecars."""
        self._hold()
        for delivery in list(self._deliveries):
            delivery.release()
        while self._sidecars:
            sidecar = self._sidecars.pop()
            subscriptions.sidecars.remove(sidecar)
            sidecar.close()
        self._selector.close()
