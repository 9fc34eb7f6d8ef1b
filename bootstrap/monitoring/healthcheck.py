"""Periodic health checks of queues, with a callback for alerts."""

from __future__ import annotations

import logging
import threading
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, Self, cast

from callboard.backends.forks import OnFork, notice_fork
from callboard.control.health import read_queue_health
from callboard.core.checks import seconds
from callboard.core.errors import InvalidArgument, QueueError
from callboard.core.monitoring.health import DEFAULT_THRESHOLDS, Thresholds, load_problems, stats_of
from callboard.core.monitoring.problems import Alert, Problem
from callboard.core.monitoring.waits import without_sleepers
from callboard.core.scheduling.opening_hours import excused_of, openings
from callboard.queue import Queue

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from datetime import timedelta
    from types import TracebackType

_LOG: Final = logging.getLogger("callboard.healthcheck")
_STOP_TIMEOUT_S: Final = 10.0


class HealthChecker:
    """A background thread that checks queues for the problems of `Queue.health`, a backlog, and jobs in processing.

    A problem that lasts alerts at every check. So does a store that does not answer, which is also
    logged (logger `callboard.healthcheck`). A `with` block starts and stops the checker.

    Args:
        queues: One `Queue`, several with distinct names, or a dict of names to queues.
        on_alert: Called with the queue's name and an `Alert`, on the checker's thread or the one that calls
            `check_now`. Its exceptions are logged.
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
                problems = read_queue_health(queue.store, queue.only, self._thresholds).problems
                if queue.store in stores:  # what concerns all queues comes once, with a store's first one
                    problems = tuple(one for one in problems if one.queues)
                stores.append(queue.store)
                problems = (*problems, *_load(queue, self._thresholds))
                found += [(name, one.as_alert()) for one in problems if one.status != "healthy"]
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


def _load(queue: Queue, thresholds: Thresholds) -> list[Problem]:
    """Judge a queue's load. Jobs that sleep, or wait for other jobs or opening hours, are not backlog.

    Sleeping jobs are slow to count, so they are counted only if there would be a backlog alert.
    """
    store, own = queue.store, tuple(queue.only or ())
    excused = excused_of(openings(store, queue.only))
    counts = [one._replace(ready=0, delayed=0) if one.queue in excused else one for one in store.job_counts(queue.only)]
    found = list(load_problems(stats_of(counts), thresholds, own))
    if all(one.kind != "backlog" for one in found) or not any(one.delayed for one in counts):
        return found
    return list(load_problems(stats_of(without_sleepers(store, counts, thresholds.pending or 0)), thresholds, own))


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
