"""The description of Celery's own worker for its sidecar."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, Any, Final

import celery
from celery.utils.collections import AttributeDict
from celery.worker import control
from kombu.common import Broadcast

from callboard.celery_broker import apps, internals
from callboard.celery_broker.sidecar_protocol import WorkerSpec
from callboard.config.addresses import service_of
from callboard.connections.state import process
from callboard.core.celery_broker import native
from callboard.core.celery_broker.catalog import TaskOptions
from callboard.core.celery_broker.names import escape
from callboard.core.errors import InvalidArgument
from callboard.core.execution.prefetch import PREFETCH_MAX
from callboard.core.execution.runs import SLOTS_MAX

if TYPE_CHECKING:
    from callboard.config.sources import Config

_STRATEGY: Final = "queue_order_strategy"


def check_supported(app: Any) -> None:
    """Raise InvalidArgument if the worker can't run on callboard."""
    if app.IS_WINDOWS:
        raise InvalidArgument(f"Celery's worker can't consume from {apps.URL} on Windows: use callboard node --celery")
    if service_of(process.address(), "store") == "memory":
        raise InvalidArgument("a worker's node can't share a store in memory: set CALLBOARD_STORE=sqlite:///FILE")
    if str(app.backend_cls or app.conf.result_backend).partition(":")[0] == "rpc":
        raise InvalidArgument(f"the result backend rpc:// is not supported: set CELERY_RESULT_BACKEND={apps.URL}")
    if app.conf.task_protocol == 1:
        raise InvalidArgument("task_protocol=1 is not supported: leave it at 2")


def ignored_options(app: Any) -> list[str]:
    """Return the names of the app's transport options that have no effect on a worker."""
    is_known = apps.transport_options(app).get(_STRATEGY) in ("priority", "sorted", "round_robin")
    return [name for name in apps.ignored_options(app) if not (name == _STRATEGY and is_known)]


def concurrency_of(consumer: Any) -> int:
    """Return the number of tasks that the worker's pool can run at once."""
    pool = consumer.pool
    if autoscaler := getattr(consumer.controller, "autoscaler", None):
        return int(autoscaler.max_concurrency)
    try:
        return internals.green_pool_size(pool) if pool.is_green else int(pool.num_processes)
    except AttributeError:
        # A cold shutdown stops the pool in its signal handler, so no check before the read would be safe.
        if pool.active:
            raise
        return int(pool.limit)


def spec_of(consumer: Any, config: Config, queues: list[str]) -> WorkerSpec:
    """Return the worker's current tasks and queues."""
    app = consumer.app
    reruns_all, high_first = config.get("celery_rerun") == "all", config.get("celery_priority") == "high-first"
    tasks: dict[str, Any] = {name: (name, TaskOptions()) for name in native.HELPERS}
    buffered: list[str] = []
    for name in consumer.strategies.keys() & app.tasks.keys():
        task = app.tasks[name]
        is_buffered = task.Strategy != celery.Task.Strategy
        tasks[escape(name)] = name, apps.options_of(task, reruns_all=reruns_all or is_buffered, high_first=high_first)
        if is_buffered:
            buffered.append(escape(name))

    strategy = apps.transport_options(app).get(_STRATEGY)
    broadcast = {queue.name for queue in app.amqp.queues.values() if isinstance(queue, Broadcast)}
    bindings = apps.bindings_of(app)
    state = AttributeDict(app=app, consumer=consumer)
    facts = {
        "hostname": consumer.hostname,
        "control_exchange": app.control.mailbox.exchange.name,
        "has_remote_control": bool(app.conf.worker_enable_remote_control),
        "default_queue": app.conf.task_default_queue,
        "broadcast_queues": {one.queue: one.exchange for one in bindings if one.queue in broadcast & {*queues}},
        "registered": control.registered(state),
        "active_queues": control.active_queues(state),
    }
    concurrency = min(concurrency_of(consumer), SLOTS_MAX)
    return WorkerSpec(
        pid=os.getpid(),
        concurrency=concurrency,
        queues=queues if strategy == "priority" else sorted(queues),
        tasks=tasks,
        buffered=buffered,
        buffer_max=min(concurrency * consumer.prefetch_multiplier or PREFETCH_MAX, PREFETCH_MAX),
        bindings=[one for one in bindings if one.queue not in broadcast],
        facts=json.loads(json.dumps(facts, default=repr)),
        is_ordered=strategy in ("priority", "sorted"),
    )
