"""`callboard node --celery`: the node's settings, and what runs beside it."""

from __future__ import annotations

import os
import signal
import threading
import time
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Final

from callboard.actors.framework.base import WORKER
from callboard.backends.extras import not_installed
from callboard.backends.system import LINUX, WINDOWS, known
from callboard.celery_broker.beat_lease import beat_election
from callboard.celery_broker.node_events import worker_events
from callboard.celery_broker.options import NodeOptions, hostname_of
from callboard.celery_broker.task_signals import delivering_signals
from callboard.cli.celery_apps import ask_app, with_app_settings
from callboard.config.addresses import NODE_STORE
from callboard.config.environment_keys import DATABASE_CONNECTION, OF_REDIS, PAYLOAD, STORE_ADDRESS
from callboard.config.sources import Config
from callboard.core.celery_broker.catalog import read_nodes
from callboard.core.celery_broker.names import escape, unescape
from callboard.core.checks import DELAY_MAX_S
from callboard.core.errors import InvalidArgument
from callboard.core.messages import Adjust
from callboard.core.records import QueueShare
from callboard.runtime.serve import STOP_SIGNALS, StopSignals

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Mapping

    from callboard.runtime.node import Node

_WORKER: Final = "callboard.celery_broker.worker"
_NO_LIMIT: Final = str(1 << 31)
_NONE: Final = ("none",)
"""The value of a list setting that turns its default off."""


def worker_defaults(given: Config) -> dict[str, Any]:
    """Return the settings with which a node behaves as Celery's worker does. All other sources override them."""
    defaults: dict[str, Any] = {
        "stop_grace": DELAY_MAX_S,
        "job_secrets": (NODE_STORE, STORE_ADDRESS, DATABASE_CONNECTION, OF_REDIS, PAYLOAD),  # what a sender needs
    }
    if given.get("log_format") != "json" and not given.get("log_file"):  # else the log's reader expects events
        defaults["job_output"] = "passthrough"
    if given.get("app"):  # callboard's own jobs rely on its rules for processes
        return defaults
    return {
        **defaults,
        **dict.fromkeys(("recycle_jobs", "recycle_rss_mb", "child_memory_max_mb"), _NO_LIMIT),
        "start_method": "fork" if LINUX else "auto",
        "disabled_patches": ("process_state",),
    }


class CeleryStopSignals(StopSignals):
    """Celery's warm shutdown, and the cold one of SIGQUIT."""

    numbers = (*STOP_SIGNALS, *known(signal, "SIGQUIT").values())

    def __init__(self, soft_shutdown_s: float, *, has_stop_grace: bool) -> None:
        """With a `--stop-grace`, SIGTERM means what it does to any node."""
        super().__init__()
        self._soft_shutdown_s = soft_shutdown_s
        self._has_stop_grace = has_stop_grace
        self._is_cold = False

    def handle(self, node: Node, received: signal.Signals) -> None:
        """See `StopSignals`."""
        is_celerys_term = received is signal.SIGTERM and not self._has_stop_grace
        if received.name == "SIGQUIT" or (is_celerys_term and os.environ.get("REMAP_SIGTERM") == "SIGQUIT"):
            self._stop_cold(node, received)
        elif self.first_s is None or not is_celerys_term:
            super().handle(node, received)

    def _stop_cold(self, node: Node, received: signal.Signals) -> None:
        if self.first_s is None:
            super().handle(node, received)
        timer = threading.Timer(0.0 if self._is_cold else self._soft_shutdown_s, node.stop, (0.0, received.name))
        timer.daemon = True
        timer.start()
        self._is_cold = True


class CeleryNode:
    """The setup of a node for an app of the package `celery`."""

    def __init__(self, flags: Mapping[str, Any], warn: Callable[[str], None], *, beat: bool) -> None:
        """Read the app's settings, and export those for worker processes. Raises UsageError."""
        if find_spec("celery") is None:
            raise not_installed("--celery needs", "celery", "celery")
        given = Config(flags)
        found, modules = ask_app(given, make_tables=not flags.get("store")), given.get("app") or ()
        if found.celery["pool"] not in ("prefork", "processes", "solo", "threads") and not given.get("executor"):
            raise InvalidArgument(
                f"worker_pool={found.celery['pool']} is not supported: choose --executor thread or --executor process"
            )
        found = found._replace(app={**worker_defaults(given), **found.app})
        config = with_app_settings({**flags, "app": (found.celery["module"], _WORKER, *modules)}, found, warn)
        settings = config.node_settings()
        settings = replace(
            settings,
            job_secrets=() if settings.job_secrets == _NONE else settings.job_secrets,
            disabled_patches=() if settings.disabled_patches == _NONE else settings.disabled_patches,
            limits_threads=bool(modules),
        )
        self.stop_signals = CeleryStopSignals(
            float(found.celery["soft_shutdown_s"]), has_stop_grace=settings.stop_grace_s != DELAY_MAX_S
        )
        self.config, self.settings = config, replace(settings, node=settings.config().node)
        self._name = found.celery["name"]
        self._event_exchange = found.celery["event_exchange"]
        self._options = NodeOptions(
            app=config.get("celery"),
            modules=modules,
            node=self.settings.node,
            started_ms=time.time_ns() // 1_000_000,
            queues=[unescape(share.queue) for pool in config.pools for share in pool.queues],
            slots=sum(pool.slots for pool in config.pools),
            reruns_all=config.get("celery_rerun") == "all",
            high_first=config.get("celery_priority") == "high-first",
            log_level=config.get("celery_log_level") or "warning",
            beat=beat,
            scheduler=config.get("beat_scheduler"),
            passes_output=settings.job_output == "passthrough",
            takes_signals=not WINDOWS and all(settings.executor_of(pool) == "process" for pool in config.pools),
        )
        self._options.export()

    @contextmanager
    def beside(self, node: Node) -> Generator[None]:
        """Log how the node treats the app, take requests for signals, and join the election for beat."""
        options = self._options
        node.log.emit(
            "node",
            "node.celery",
            app=self._name,
            hostname=hostname_of(options.node),
            priority="high-first, as on RabbitMQ" if options.high_first else "low-first, as on Redis",
            rerun="all" if options.reruns_all else "acks-late",
            beat=options.beat,
        )
        for facts in read_nodes(node.parts.store, [options.node]).values():
            for text in facts.get("warnings", ()):
                node.log.emit("node", "node.celery_unsupported", text=text)
            if added := [
                QueueShare(escape(name)) for name in facts.get("added_queues", ()) if name not in options.queues
            ]:
                for pool in node.config.pools[:1]:
                    node.tell(WORKER + pool.name, Adjust(queues=(*pool.queues, *added)))
        with ExitStack() as stack:
            if options.takes_signals:
                stack.enter_context(delivering_signals(node))
            if self._event_exchange:
                stack.enter_context(worker_events(node, hostname_of(options.node), self._event_exchange))
            if options.beat:
                stack.enter_context(beat_election(node, self._name))
            yield
