"""`callboard node --celery`: the node's settings, and what runs beside it."""

from __future__ import annotations

import time
from contextlib import nullcontext
from dataclasses import replace
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.extras import not_installed
from callboard.celery_broker.beat_lease import beat_election
from callboard.celery_broker.options import NodeOptions, hostname_of
from callboard.cli.celery_apps import ask_app, with_app_settings
from callboard.config.sources import Config
from callboard.core.celery_broker.catalog import read_nodes
from callboard.core.celery_broker.names import unescape
from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from contextlib import AbstractContextManager

    from callboard.runtime.node import Node

_WORKER: Final = "callboard.celery_broker.worker"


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
        config = with_app_settings({**flags, "app": (found.celery["module"], _WORKER, *modules)}, found, warn)
        settings = config.node_settings()
        self.config, self.settings = config, replace(settings, node=settings.config().node)
        self._name = found.celery["name"]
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
        )
        self._options.export()

    def beside(self, node: Node) -> AbstractContextManager[None]:
        """Log how the node treats the app, and join the election for beat."""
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
        return beat_election(node, self._name) if options.beat else nullcontext()
