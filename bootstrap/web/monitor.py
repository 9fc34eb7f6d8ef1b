"""Health checks of `callboard web`, and cluster metrics for when no node exports them."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING

from callboard.runtime.listener import Answer, Listener, text_response
from callboard.runtime.scrapes import StoreReading

if TYPE_CHECKING:
    from prometheus_client.metrics_core import Metric

    from callboard.client import Client
    from callboard.core.ports import JobStore
    from callboard.runtime.metrics import ClusterMetrics


class ClusterMonitor(Listener):
    """A monitoring endpoint beside the dashboard, for setups that do not scrape the leader."""

    def __init__(self, client: Client, address: str) -> None:
        """Start listening. Raises UsageError if the address can't be bound."""
        self._client = client
        self._stored = StoreReading(self._read_store)
        super().__init__(address)

    def live(self) -> Answer:
        """Answer the liveness check."""
        return text_response(HTTPStatus.OK, "it lives")

    def ready(self) -> Answer:
        """Answer the readiness check by querying the store. Raises StoreUnavailable."""
        self._client.store.store_now_ms()
        return text_response(HTTPStatus.OK, "its store answers")

    def numbers(self) -> ClusterMetrics:
        """Return the cluster's metrics."""
        from callboard.runtime.metrics import ClusterMetrics  # noqa: PLC0415 - an extra

        return ClusterMetrics(self._stored.get())

    def _read_store(self) -> list[Metric]:
        from callboard.runtime.metrics import in_leaders_place  # noqa: PLC0415 - an extra

        return list(in_leaders_place(self._client.store, self._client.status()))

    def has_leader(self) -> bool:
        """Return whether the last leader is alive."""
        return self._client.store.fence().owner in {view.info.boot_id for view in self._client.living()}

    def store(self) -> JobStore:
        """Return the cluster's store."""
        return self._client.store
