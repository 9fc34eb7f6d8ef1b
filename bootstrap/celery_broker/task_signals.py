"""A node's side of `revoke(terminate=True, signal="SIGUSR1")`."""

from __future__ import annotations

import os
import signal
import threading
from contextlib import closing, contextmanager, suppress
from typing import TYPE_CHECKING, Final, cast

from callboard.backends.threads import started
from callboard.core.celery_broker.revoked import SIGNALS_TOPIC, take_signals
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.backends.executors.hosts.host_base import HostBase
    from callboard.runtime.node import Node

_POLL_S: Final = 5.0
"""The interval of reads while tasks run, since a notification may be lost."""


@contextmanager
def delivering_signals(node: Node) -> Generator[None]:
    """Send SIGUSR1 to the processes of the tasks for which it is requested."""
    store, host = node.parts.store, cast("HostBase", node.parts.host)
    notified, stopping = threading.Event(), threading.Event()

    def deliver() -> None:
        job_ids = take_signals(store, node.config.node)
        for job in host.running():
            if job.job_id in job_ids:
                with suppress(ProcessLookupError):
                    os.kill(job.child_pid, signal.Signals["SIGUSR1"])

    def run() -> None:
        while not stopping.is_set():
            if notified.wait(_POLL_S) or host.running():
                notified.clear()
                with suppress(QueueError):  # the Heartbeat reports an unreachable store
                    deliver()

    with closing(store.listen(SIGNALS_TOPIC, notified.set)):
        started(run, "callboard-signals")
        try:
            yield
        finally:
            stopping.set()
