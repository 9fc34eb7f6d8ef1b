"""A node's HTTP endpoints for liveness, readiness, metrics and autoscaling.

They expose job counts and names, never payloads.
"""

from __future__ import annotations

from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import pykka

from callboard.actors.framework.base import SUPERVISOR
from callboard.control.health import read_status
from callboard.core.errors import QueueError
from callboard.core.execution.readiness import Readiness
from callboard.core.messages import Hello
from callboard.runtime.listener import Answer, Listener, text_response
from callboard.runtime.scrapes import StoreReading

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from prometheus_client.metrics_core import Metric

    from callboard.actors.framework.base import Parts
    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.ports import JobStore
    from callboard.runtime.metrics import ClusterMetrics

ANSWER_S: Final = 2.0
"""Timeout for the Supervisor's reply, after which the node counts as stuck."""


class Monitor(Listener):
    """A node's monitoring server."""

    def __init__(self, parts: Parts, address: str, specs: Callable[[], Sequence[JobSpec]]) -> None:
        """Start listening. `specs` returns the app's jobs. Raises UsageError if the address can't be bound."""
        self._parts = parts
        self._specs = specs
        self._begun_s = parts.clock.boot_s()
        self._stored = StoreReading(self._read_store)
        self._stopping = False
        super().__init__(address)

    def stopping(self) -> None:
        """Report the node as not ready from now on."""
        self._stopping = True

    def live(self) -> Answer:
        """Check only the node's own actors: a store outage is no reason to kill a node."""
        supervisor = self._parts.directory.ref(SUPERVISOR)
        if supervisor is None:
            return text_response(HTTPStatus.OK, "it is starting")
        try:
            supervisor.ask(Hello("monitor"), timeout=ANSWER_S)
        except pykka.ActorDeadError, pykka.Timeout:
            return text_response(
                HTTPStatus.SERVICE_UNAVAILABLE, f"its supervisor has not answered within {ANSWER_S:g} s"
            )
        return text_response(HTTPStatus.OK, "it lives")

    def ready(self) -> Answer:
        """Report whether the node accepts jobs, according to its session in the store and its worker processes."""
        parts, found = self._parts, None
        if not self._stopping and parts.serving[0]:
            found = next((view for view in parts.store.sessions() if view.info.boot_id == parts.info.boot_id), None)
        if self._stopping:
            why = "it is stopping, and takes nothing new"
        elif found is None:
            why = "it has no session with the store: it starts and imports the app, or waits for the store"
        elif found.draining:
            why = f"it is drained, by its name: `callboard drain {found.info.node} --off` gives it jobs again"
        else:
            return self._pools_ready()
        return text_response(HTTPStatus.SERVICE_UNAVAILABLE, why)

    def _pools_ready(self) -> Answer:
        """Report whether each pool with slots has a ready worker process."""
        pools = {pool.name: Readiness(pool.slots, 0) for pool in self._parts.config.pools}
        pools |= {state.report.name: state.executor.readiness() for state in list(self._parts.pools.values())}
        if empty := [one.describe(name, details=False) for name, one in pools.items() if one.slots and not one.ready]:
            return text_response(HTTPStatus.SERVICE_UNAVAILABLE, "; ".join(empty))
        short = [one.describe(name, details=False) for name, one in pools.items() if one.is_notable]
        return text_response(HTTPStatus.OK, "; ".join(["it takes jobs", *short]))

    def numbers(self) -> ClusterMetrics:
        """Return this node's metrics, and the cluster's while it leads and the store answers."""
        from callboard.runtime.metrics import ClusterMetrics, of_node  # noqa: PLC0415 - an extra

        self._parts.scraped_s[0] = now_s = self._parts.clock.boot_s()
        return ClusterMetrics(self._stored.get(), of_node(self._parts, self._specs(), now_s - self._begun_s))

    def _read_store(self) -> list[Metric]:
        """Read the cluster's metrics on the leader only, so that sums over nodes count them once.

        Without a leader every node reports the problems, or none would when it matters most.
        """
        from callboard.runtime.metrics import of_cluster, of_problems  # noqa: PLC0415 - an extra

        parts = self._parts
        if parts.epoch[0]:
            return list(of_cluster(parts.store, parts.keys))
        owner = parts.store.fence().owner  # every node reports whether the store answers
        with suppress(QueueError):  # without its cluster backend, no node leads
            if (term := parts.cluster.leader()) is not None and term.owner == owner != parts.info.boot_id:
                return []
        return list(of_problems(read_status(parts.store, parts.keys)))

    def has_leader(self) -> bool:
        """Return whether this or another node leads."""
        return bool(self._parts.epoch[0]) or self._parts.cluster.leader() is not None

    def store(self) -> JobStore:
        """Return the node's store."""
        return self._parts.store
