"""The base of executor hosts: their pools, the I/O thread that serves them, and host-wide events."""

from __future__ import annotations

import itertools
import sys
import threading
from collections import deque
from typing import TYPE_CHECKING, Final, cast

from callboard.backends.executors.hosts.io_loop import IoLoop
from callboard.backends.executors.options import KINDS, PoolOptions
from callboard.backends.executors.pools.pool import ProcessPool
from callboard.backends.executors.pools.process_memory import TICK_S
from callboard.backends.executors.ports import AppNamesStore
from callboard.backends.executors.shared_memory import Barrier
from callboard.core.checks import did_you_mean
from callboard.core.errors import AppImportFailed, UnknownOption, UsageError
from callboard.core.execution.readiness import PROGRESS_S

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.backends.executors.options import ExecutorOptions, Kind
    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.execution.runs import RunningJob
    from callboard.core.ports import Clock

WHY_MAX: Final = 4_000
_PENDING_EVENTS_MAX: Final = 200


class _Transient(AppImportFailed):
    """The import timed out, or was refused a process or thread. The settings are valid, so a retry may succeed."""

    exit_code = 1


class HostBase:
    """The part of an ExecutorHost that does not depend on how its worker processes are made.

    Args:
        app: Modules ("package.module") or scripts ("path/file.py") that define the jobs.
        kind: "process", "thread" or "asyncio": the executor of a pool that `options.pools` does not name.
        options: The executors' limits and settings.
        clock: Its boot_s must be that of `callboard.backends.system`, which worker processes read directly.
    """

    def __init__(self, app: tuple[str, ...], kind: Kind, options: ExecutorOptions, clock: Clock) -> None:
        """Create the host without starting anything. Raises UnknownOption for an unknown kind."""
        if cast("str", kind) not in KINDS:  # not every caller checks types
            near = did_you_mean(kind, KINDS)
            raise UnknownOption(f"there is no executor {kind!r}{near}; there are {', '.join(KINDS)}")
        self.app = app
        self.kind: Kind = kind
        self.options = options
        self.clock = clock
        self.io_loop = IoLoop("callboard-executors", clock)
        self.up = False
        self.has_alert_hooks = False
        self.start_error = ""
        self._tail: list[str] = []
        self.fork_server_pid = 0
        self._barrier = Barrier()
        self._idents = itertools.count(1)
        self._pools: list[ProcessPool] = []
        self._pending_events: deque[tuple[str, dict[str, str | float]]] = deque(maxlen=_PENDING_EVENTS_MAX)
        self._imported = threading.Event()
        self._specs: tuple[JobSpec, ...] = ()
        self._error: UsageError | None = None
        self._stopping = False

    def start(self, on_progress: Callable[[float, str], None] | None = None) -> tuple[JobSpec, ...]:
        """See ExecutorHost."""
        self.io_loop.start()
        self.io_loop.call(self._launch)
        self._await_import(on_progress)
        if self._error is not None:
            error = self._error
            self.stop()
            raise error
        self.io_loop.call(self._tick)
        return self._specs

    def _await_import(self, on_progress: Callable[[float, str], None] | None) -> None:
        begun_s, waited_s = self.clock.boot_s(), 0.0
        while not self._imported.wait(min(PROGRESS_S, self.options.start_timeout_s - waited_s)):
            waited_s = self.clock.boot_s() - begun_s
            if waited_s >= self.options.start_timeout_s:
                why = f"{', '.join(self.app)} is not loaded yet: {self.options.too_slow}"
                self._error = _Transient("\n".join([why, *self._tail])[:WHY_MAX])
                return
            if on_progress is not None:
                on_progress(waited_s, self._tail[-1] if self._tail else "")

    @property
    def source(self) -> list[object]:
        """The fields of an `AppSource`, for a process that prepares the app."""
        return [
            list(self.app),
            [folder for folder in sys.path if folder],
            dict(self.options.secrets),
            list(self.options.disabled_patches),
            [queue for pool in self.options.pools.values() for queue in pool.queues],
        ]

    def _launch(self) -> None:
        """Start the app's import, and set `_imported` when it ends. Runs in the I/O thread."""
        raise NotImplementedError

    def stop(self) -> None:
        """See ExecutorHost."""
        raise NotImplementedError

    def running(self) -> list[RunningJob]:
        """Return the running jobs of all pools."""
        return [job for pool in list(self._pools) for job in pool.running()]

    def executor(self, pool: str, slots: int) -> ProcessPool:
        """See ExecutorHost."""
        options = self.options.pools.get(pool, PoolOptions(self.kind, (pool,)))
        made = ProcessPool(self, pool, slots, options)  # type: ignore[arg-type]  # subclasses are ForkingHosts
        self._pools.append(made)
        return made

    def forget(self, pool: object) -> None:
        """Remove a pool that has stopped."""
        self._pools = [one for one in self._pools if one is not pool]

    def _tend(self) -> None:
        for pool in self._pools:
            if pool.started:
                pool.processes.tend()

    def _tick(self) -> None:
        """Check, four times a second, the processes that run a single job, for which this thread is not woken."""
        if self._stopping:
            return
        for pool in self._pools:
            pool.watch.tick()
            pool.processes.tick()
        self._release_unused()
        self.io_loop.later(self.clock.boot_s() + TICK_S, self._tick)

    def _release_unused(self) -> None:
        """Release resources that are not needed now."""

    def _failed(self, why: str, kind: str = "", *, crowded: bool = False) -> None:
        """Record that the app can't be imported. `kind` is the class name of the import's error."""
        if not self._imported.is_set():
            error_class = _Transient if crowded else AppImportFailed
            self._error = error_class(f"{', '.join(self.app)} can't be imported: {why[:WHY_MAX]}", kind=kind)
            self._imported.set()

    def _app_names_store(self, text: str, variables: Mapping[object, object]) -> None:
        """End the start, since the app has a store of its own. Once the node runs, it keeps its store."""
        if self._imported.is_set():
            self._log_event("template.warning", text=f"{text[:WHY_MAX]}: start this node again")
            return
        self._error = AppNamesStore(text[:WHY_MAX], {str(name): str(value) for name, value in variables.items()})
        self._imported.set()

    def _log_event(self, event: str, **fields: str | float) -> None:
        """Log a host-wide event through the first started pool."""
        self._pending_events.append((event, fields))
        self.deliver_events()

    def deliver_events(self) -> None:
        """Deliver the buffered host-wide events, if a pool has started. Runs in the I/O thread."""
        for pool in [pool for pool in self._pools if pool.started][:1]:
            events = list(self._pending_events)
            self._pending_events.clear()
            pool.log_events(events)
