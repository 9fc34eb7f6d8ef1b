"""Periodic health checks of queues, with a callback for alerts."""

from __future__ import annotations

import logging
import threading
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, Self, cast

from callboard.backends.forks import OnFork, notice_fork
from callboard.control.stalls import read_stalls
from callboard.core.checks import seconds
from callboard.core.errors import InvalidArgument, QueueError
from callboard.core.leader.unroutable import unknown
from callboard.core.monitoring.health import DEFAULT_THRESHOLDS, Alert, Thresholds, alerts, stats_of, wait_alerts
from callboard.core.monitoring.stalls import STALL_S
from callboard.core.monitoring.store_health import read_health
from callboard.core.monitoring.waits import longest_wait_s, without_sleepers
from callboard.core.scheduling.opening_hours import excused_of, openings
from callboard.queue import Queue

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from datetime import timedelta
    from types import TracebackType

_LOG: Final = logging.getLogger("callboard.healthcheck")
_STOP_TIMEOUT_S: Final = 10.0


class HealthChecker:
    """A background thread that checks queues for stalls, failed jobs, backlog, jobs in processing and unroutable jobs.

    A queue that stays over a threshold alerts at every check. So does a store that does not answer, which is also
    logged (logger `callboard.healthcheck`). A `with` block starts and stops the checker.

    Args:
        queues: One `Queue`, several with distinct names, or a dict of names to queues.
        on_alert: Called with the queue's name and an `Alert` (`kind`, `count`, `threshold`, `status`), on the checker's
            thread or the one that calls `check_now`. Its exceptions are logged.
        interval: Seconds or a timedelta between checks. Defaults to 300 seconds.
        thresholds: The job counts above which to alert. Defaults to `Thresholds()`.

    Raises:
        InvalidArgument: No queue is given, two have the same name, or the interval is not positive.

    Example:
        >>> checker = callboard.HealthChecker(queue, thresholds=callboard.Thresholds(pending=2),
        ...                                   on_alert=lambda name, alert: print(name, alert.kind, alert.count))
        >>> job_ids = queue.push_many(send_receipt.bind(number) for number in range(3))
        >>> alerts = checker.check_now()
        default backlog 3
    """

    def __init__(
        self,
        queues: Queue | Iterable[Queue] | Mapping[str, Queue],
        *,
        on_alert: Callable[[str, Alert], object],
        interval: float | timedelta = 300,
        thresholds: Thresholds = DEFAULT_THRESHOLDS,
    ) -> None:
        """Check the arguments; nothing runs yet."""
        self._queues = _by_name(queues)
        self._on_alert = on_alert
        self._interval_s = seconds(interval, "interval", above_zero=True)
        self._thresholds = thresholds
        self._after_fork()
        self._on_fork = OnFork(self._after_fork)

    def _after_fork(self) -> None:
        """Be stopped in a forked child, which lacks the parent's thread."""
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._stop = threading.Event()

    def start(self) -> None:
        """Start the thread, which checks now and then at each interval. Idempotent."""
        notice_fork()
        with self._lock:
            if self._thread is not None:
                return
            self._stop = threading.Event()
            self._thread = threading.Thread(
                target=self._run, args=(self._stop,), daemon=True, name="callboard-healthcheck"
            )
            self._thread.start()

    def stop(self) -> None:
        """Stop checking, and wait up to 10 seconds for a check in progress. Idempotent."""
        notice_fork()
        with self._lock:
            thread, self._thread = self._thread, None
            self._stop.set()
        if thread is not None and thread is not threading.current_thread():
            thread.join(_STOP_TIMEOUT_S)

    def check_now(self) -> list[tuple[str, Alert]]:
        """Check all queues on this thread, call `on_alert`, and return the (queue name, alert) pairs."""
        found: list[tuple[str, Alert]] = []
        stores: list[object] = []
        for name, queue in self._queues.items():
            try:
                found += [(name, alert) for alert in _stalls(queue)]
                found += [(name, alert) for alert in (*_alerts(queue, self._thresholds), *_unknown(queue))]
                if self._thresholds.wait_s is not None:
                    waited_s = longest_wait_s(queue.store, queue.only)
                    found += [(name, alert) for alert in wait_alerts(waited_s, self._thresholds)]
                if queue.store not in stores:  # a store's alerts come once, with its first queue
                    stores.append(queue.store)
                    found += [
                        (name, Alert(one.kind, one.value, one.threshold, one.status, one.text))
                        for one in read_health(queue.store).warnings()
                    ]
            except QueueError as error:
                _LOG.warning("queue %s can't be checked: %s", name, error)
                found.append((name, Alert("unavailable", 0, 0, "critical", error.message)))
        for name, alert in found:
            try:
                self._on_alert(name, alert)
            except Exception:  # noqa: BLE001 - a callback's error must not end the checks; it is logged
                _LOG.exception("on_alert raised for queue %s; checks go on", name)
        return found

    def __enter__(self) -> Self:
        """Start the checker."""
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Stop the checker."""
        self.stop()

    def _run(self, stop: threading.Event) -> None:
        while not stop.is_set():
            self.check_now()
            stop.wait(self._interval_s)


def _alerts(queue: Queue, thresholds: Thresholds) -> tuple[Alert, ...]:
    """Return a queue's threshold alerts. Jobs that sleep, or wait for other jobs or opening hours, are not backlog.

    Sleeping jobs are slow to count, so they are counted only if there would be a backlog alert.
    """
    store = queue.store
    excused = excused_of(openings(store, queue.only))
    counts = [one._replace(ready=0, delayed=0) if one.queue in excused else one for one in store.job_counts(queue.only)]
    found = alerts(stats_of(counts), thresholds)
    if all(alert.kind != "backlog" for alert in found) or not any(one.delayed for one in counts):
        return found
    return alerts(stats_of(without_sleepers(store, counts, thresholds.pending or 0)), thresholds)


def _stalls(queue: Queue) -> list[Alert]:
    stalls = read_stalls(queue.store, queue.only)
    return [Alert("stalled", one.seconds, round(STALL_S), "critical", str(one)) for one in stalls]


def _unknown(queue: Queue) -> list[Alert]:
    """Return an alert if the queue has jobs that no live node defines."""
    unroutable = queue.store.unroutable_jobs()
    stranded = unknown(unroutable, queue.store.sessions()) if unroutable.groups else ()
    jobs = sum(group.jobs for group in stranded if queue.only is None or group.queue in queue.only)
    return [Alert("unknown", jobs, 0, "warning")] if jobs else []


def _by_name(queues: Queue | Iterable[Queue] | Mapping[str, Queue]) -> dict[str, Queue]:
    if isinstance(queues, Mapping):
        named = dict(cast("Mapping[str, Queue]", queues))
    else:
        several = [queues] if isinstance(queues, Queue) else list(queues)
        named = {queue.name: queue for queue in several}
        if len(named) < len(several):
            raise InvalidArgument("two queues have one name: give a dict of names to queues")
    if not named:
        raise InvalidArgument("no queue to check")
    return named
