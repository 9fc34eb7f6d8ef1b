"""A sidecar's part that keeps the cluster up to date on its worker's tasks, queues, and their order."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import HEARTBEAT, WORKER
from callboard.core.celery_broker import catalog
from callboard.core.celery_broker.names import escape
from callboard.core.celery_broker.queue_order import next_priorities, shares_of
from callboard.core.errors import QueueError, Unavailable
from callboard.core.messages import Adjust, BeatDue

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.actors.framework.base import Parts
    from callboard.celery_broker.sidecar_protocol import WorkerSpec
    from callboard.core.records import QueueShare

_RETRY_S: Final = 1.0
_POLL_S: Final = 0.05
"""For each queue, the pause between two reads of the priorities."""
_POLL_MAX_S: Final = 1.0
"""The pause doubles up to this while the worker gets no task with a priority: a backlog may last for hours."""


class CatalogWriter:
    """The publisher of a worker's description. It reads the queues' priorities only while tasks have some."""

    def __init__(self, spec: WorkerSpec, warn: Callable[[str], None]) -> None:
        """Write nothing yet."""
        self._spec = spec
        self._warn = warn
        self._written = spec._replace(tasks={}, bindings=(), facts={})
        self._written_ms = 0
        self._shares: tuple[QueueShare, ...] = ()
        self._may_have_priorities = True
        self._is_polling = False
        self._pause_s = 0.0
        self._wake = threading.Event()
        self._stopped = threading.Event()

    def begin(self, parts: Parts) -> None:
        """Publish before the actors start, so that no task runs before. Raises QueueError."""
        self._write(parts, self._spec)
        self._shares = self._read_shares(parts, self._spec)
        for pool in parts.config.pools:
            parts.adjusted[WORKER + pool.name] = pool.serving(self._shares)

    def change(self, spec: WorkerSpec) -> None:
        """Have a new description published."""
        self._may_have_priorities = True
        self._spec = spec
        self._wake.set()

    def saw_priority(self) -> None:
        """Note that the worker has got a task with a low priority, so that another queue may have to go first."""
        self._may_have_priorities = True
        is_read_soon = self._is_polling and self._pause_s <= _POLL_S * len(self._shares)
        self._pause_s = 0.0
        if not is_read_soon and len(self._spec.queues) > 1:
            self._wake.set()

    def stop(self) -> None:
        """End `run`."""
        self._stopped.set()
        self._wake.set()

    def run(self, parts: Parts) -> None:
        """Publish changes until `stop`."""
        while not self._stopped.is_set():
            pause_s = None
            try:
                self._update(parts, self._spec)
            except QueueError as error:
                pause_s = _RETRY_S
                if not isinstance(error, Unavailable):  # the node reports an outage
                    self._warn(f"The worker's queues and tasks can't be published: {error}")
            self._pause_s = max(_POLL_S * len(self._shares), min(2 * self._pause_s, _POLL_MAX_S))
            self._wake.wait(pause_s or (self._pause_s if self._is_polling else None))
            self._wake.clear()

    def _update(self, parts: Parts, spec: WorkerSpec) -> None:
        self._write(parts, spec)
        if added := spec.tasks.keys() - set(parts.known_jobs):
            parts.known_jobs.extend(added)
            parts.directory.tell(HEARTBEAT, BeatDue())
        if (shares := self._read_shares(parts, spec)) != self._shares:
            self._shares = shares
            parts.directory.tell_all(WORKER, Adjust(queues=shares))

    def _read_shares(self, parts: Parts, spec: WorkerSpec) -> tuple[QueueShare, ...]:
        queues = [escape(queue) for queue in spec.queues]
        self._is_polling = self._may_have_priorities and len(queues) > 1
        priorities = next_priorities(parts.store, queues) if self._is_polling else {}
        if spec is self._spec:
            self._may_have_priorities = any(priorities.values())
        return shares_of(queues, priorities, is_ordered=spec.is_ordered)

    def _write(self, parts: Parts, spec: WorkerSpec) -> None:
        store, written = parts.store, self._written
        if spec.tasks != written.tasks:
            tasks = {name: catalog.TaskOptions(*options) for name, options in spec.tasks.values()}
            catalog.write_options(
                store, {name: one._replace(positional=tuple(one.positional)) for name, one in tasks.items()}
            )
        if spec.bindings != written.bindings:
            bindings = [catalog.Binding(*one) for one in spec.bindings]
            changed = {one.queue for one in {*bindings} - {catalog.Binding(*one) for one in written.bindings}}
            catalog.write_bindings(store, [one for one in bindings if one.queue in changed])
        if spec.facts != written.facts:
            self._written_ms = max(self._written_ms + 1, parts.info.started_ms)  # the same time would write nothing
            catalog.register_node(store, parts.info.node, self._written_ms, spec.facts)
        self._written = spec
