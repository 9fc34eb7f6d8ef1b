"""The worker events of a `--celery` node. Its own process sends them, and has no Celery."""

from __future__ import annotations

import itertools
import json
import os
import platform
import threading
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from callboard.backends.threads import join_thread, started
from callboard.celery_broker.broadcasts import EventWriter
from callboard.config.version import VERSION
from callboard.core.celery_broker.broadcasts import Broadcast, topic_of

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.runtime.node import Node

_HEARTBEAT_S: Final = 2.0  # as on Celery's worker


@contextmanager
def worker_events(node: Node, hostname: str, exchange: str) -> Generator[None]:
    """Send `worker-online`, then heartbeats, and `worker-offline` before the node closes its store."""
    writer, clock, stopped = EventWriter(lambda: node.parts.store), itertools.count(1), threading.Event()

    def send(name: str) -> None:
        event = {
            "type": f"worker-{name}",
            "hostname": hostname,
            "pid": os.getpid(),
            "clock": next(clock),
            "timestamp": time.time(),
            "utcoffset": -time.localtime().tm_gmtoff // 3600,
            "freq": _HEARTBEAT_S,
            "active": sum(len(pool.executor.running()) for pool in list(node.parts.pools.values())),
            "sw_ident": "callboard",
            "sw_ver": VERSION,
            "sw_sys": platform.system(),
        }
        writer.add(topic_of(exchange), Broadcast(f"worker.{name}", json.dumps(event).encode()))

    def run() -> None:
        send("online")
        while not stopped.wait(_HEARTBEAT_S):
            send("heartbeat")
        send("offline")
        writer.flush()

    thread, before_close = started(run, "callboard-celery-heartbeat"), node.before_close

    def stop() -> None:
        stopped.set()
        join_thread(thread)
        before_close()

    node.before_close = stop
    try:
        yield
    finally:
        stopped.set()
