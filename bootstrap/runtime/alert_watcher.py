"""The thread that looks for problems on behalf of the app's on_alert hooks.

One node of a cluster is its watcher: the leader or, while there is none or its app has no hook, another node. The
watcher reads the status only after a sign of trouble or of change, so an idle cluster costs it nothing.
"""

from __future__ import annotations

import math
import threading
from typing import TYPE_CHECKING, Final

from callboard.backends.threads import started
from callboard.control.health import read_status
from callboard.core.errors import QueueError
from callboard.core.monitoring.alerts import Alerts, advance, read_alerts, write_alerts
from callboard.core.monitoring.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.actors.framework.base import Parts
    from callboard.backends.executors.hosts.alert_process import AlertProcess
    from callboard.core.monitoring.alerts import StoredAlerts
    from callboard.core.records import QueueCounts

TICK_S: Final = 1.0
LOOK_EVERY_S: Final = 10.0
"""The interval between looks after a sign of trouble, and while an alert is about to begin or to end."""
TROUBLE_S: Final = 45.0
"""For how long those looks go on after the sign. It outlasts the time after which a queue is stalled."""
POLL_S: Final = 60.0
"""The interval between looks while an alert is open, and where a node gets no signs."""
TAKE_OVER_S: Final = 15.0
"""The time that a follower leaves to a new leader to become the watcher."""
_LEASE_S: Final = 2.5 * POLL_S
_CLOSE_S: Final = 2.0


class AlertWatcher:
    """A node's part in alerting. Call `start`, and `close` before the store is closed.

    Args:
        parts: The node's parts.
        hooks: The process that calls the hooks.
        troubles: Returns a number that changes whenever the node logs a warning or a failed run.
    """

    def __init__(self, parts: Parts, hooks: AlertProcess, troubles: Callable[[], int]) -> None:
        self._parts = parts
        self._hooks = hooks
        self._troubles = troubles
        self._closed = threading.Event()
        self._thread: threading.Thread | None = None
        self._alerts: Alerts | None = None  # None unless this node is the watcher
        self._signs = (0, 0, 0)
        self._changes = 0
        self._counts: Sequence[QueueCounts] = ()
        self._has_work_moved = False
        self._looked_s = -math.inf
        self._troubled_until_s = -math.inf
        self._is_leader_watching = False
        self._unwatched_since_s = math.inf

    def start(self) -> None:
        """Start the thread."""
        self._thread = started(self._run, "callboard-alerts")

    def close(self) -> None:
        """Stop watching, and end the process of the hooks."""
        self._closed.set()
        if self._thread is not None:
            self._thread.join(_CLOSE_S)
        self._hooks.close()

    def see(self, counts: Sequence[QueueCounts]) -> None:
        """Take the leader's counts of each minute, by which it learns of other nodes' work. Does not block."""
        if counts != self._counts or any((one.ready or one.assigned) and not one.paused for one in counts):
            self._counts, self._has_work_moved = counts, True

    def cluster_changed(self) -> None:
        """Take note that the leader or the members have changed. Does not block."""
        self._changes += 1

    def _run(self) -> None:
        while not self._closed.wait(TICK_S):
            self.tick()

    def tick(self) -> None:
        """Look for problems, or for the watcher, if there is a reason to."""
        parts, now_s = self._parts, self._parts.clock.boot_s()
        signs = (parts.epoch[0], self._changes, 0 if self._alerts is None else self._troubles())
        if signs != self._signs:
            self._signs, self._troubled_until_s = signs, now_s + TROUBLE_S
        if now_s - self._looked_s < self._interval_s(now_s):
            return
        self._looked_s, self._has_work_moved = now_s, False
        try:
            stored = self._claim(now_s)
            if self._alerts is not None:
                self._send(read_status(parts.store, parts.keys).problems)
        except QueueError as error:
            text = f"the store can't be reached from node {parts.info.node}: {error.message}"
            self._send([Problem("unavailable", "critical", text)])
        else:
            self._save(stored)

    def _interval_s(self, now_s: float) -> float:
        alerts = self._alerts
        if self._parts.epoch[0] and alerts is None:
            return TICK_S
        if now_s < self._troubled_until_s or self._has_work_moved or (alerts is not None and alerts.is_changing):
            return LOOK_EVERY_S
        # A node that never leads does not watch the cluster backend, so nothing tells it of a leader's end.
        has_signs = self._is_leader_watching and self._parts.config.lead
        return math.inf if has_signs and not (alerts is not None and alerts.is_open) else POLL_S

    def _claim(self, now_s: float) -> StoredAlerts:
        """Find out who the watcher is, and become it if it is this node's turn. Raises StoreUnavailable."""
        parts, own = self._parts, self._parts.info.boot_id
        stored, leader = read_alerts(parts.store), self._leader()
        if stored.watcher in {own, leader} or stored.is_leased:
            self._unwatched_since_s = math.inf
        elif self._unwatched_since_s == math.inf:
            self._unwatched_since_s, self._troubled_until_s = now_s, now_s + TROUBLE_S
        is_its_turn = leader == own or now_s - self._unwatched_since_s >= TAKE_OVER_S
        if stored.watcher != own and is_its_turn:
            write_alerts(parts.store, own, stored.alerts, stored.version, self._lease_s())
            stored = read_alerts(parts.store)
        self._is_leader_watching = stored.watcher == leader
        if stored.watcher != own:
            self._alerts = None
            self._hooks.close()
        elif self._alerts is None:
            self._alerts = stored.alerts
            self._hooks.start()  # now, since an app may need the store for its import
        return stored

    def _leader(self) -> str | None:
        if self._parts.epoch[0]:
            return self._parts.info.boot_id
        try:
            term = self._parts.cluster.leader()
        except QueueError:  # without its cluster backend, no node leads
            return None
        return None if term is None else term.owner

    def _lease_s(self) -> float:
        return 0.0 if self._parts.epoch[0] else _LEASE_S

    def _send(self, problems: Sequence[Problem]) -> None:
        """Send the alerts that are due. That needs no write, since a store that takes none is a reason for one."""
        if self._alerts is None or self._closed.is_set():
            return
        self._alerts, to_send = advance(self._alerts, problems, self._parts.clock.wall_s())
        for alert in to_send:
            self._parts.emit("node", "node.alert", kind=alert.kind, resolved=alert.resolved, message=alert.text)
            self._hooks.send(alert)

    def _save(self, stored: StoredAlerts) -> None:
        parts, alerts, lease_s = self._parts, self._alerts, self._lease_s()
        if alerts is None or (alerts.incidents == stored.alerts.incidents and not (lease_s or stored.is_leased)):
            return
        try:
            write_alerts(parts.store, parts.info.boot_id, alerts, stored.version, lease_s)
        except QueueError as error:
            parts.emit("node", "node.alerts_unsaved", error=str(error))
