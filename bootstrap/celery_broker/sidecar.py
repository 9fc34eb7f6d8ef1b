"""A sidecar's process, as Celery's worker sees it."""

from __future__ import annotations

import logging
import socket
import subprocess
import sys
import threading
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.forks import renew_in_children
from callboard.backends.job_secrets import environment
from callboard.celery_broker.sidecar_protocol import Receiver, pack
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from callboard.celery_broker.sidecar_protocol import WorkerSpec

_LOG: Final = logging.getLogger("callboard.celery_broker")
_EXIT_S: Final = 30.0


class Sidecar:
    """The process and its socket.

    Attributes:
        node: Its node's name, once that has joined the cluster.
        last_number: The last run that the worker has read.
        is_held: The worker takes no more runs from it.
        error: The reason to give if it ends unasked.
    """

    def __init__(self, spec: WorkerSpec, store: str, delay_s: float = 0.0) -> None:
        """Start the process, which starts its node after the delay."""
        self.spec = spec
        self.node = ""
        self.last_number = 0
        self.is_held = False
        self.error = QueueError("its process has died")
        self._unsent: deque[bytes] = deque()
        self._lock = threading.Lock()
        self._socket, theirs = socket.socketpair()
        self._socket.settimeout(None)  # whatever the app's default is
        self.receiver = Receiver(self._socket)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "callboard.celery_broker.sidecar_node"],
                stdin=theirs.fileno(),
                env=environment(),
                start_new_session=True,
            )
        renew_in_children(self)
        self.send("start", spec, store, delay_s)

    def after_fork(self) -> None:
        """Close a child's copy of the socket, which would hide the worker's death."""
        self._socket.close()

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self._socket.fileno()

    def send(self, *message: object) -> None:
        """Send from any thread or signal handler. Whoever has the lock sends for the others, so none waits for it."""
        self._unsent.append(pack(*message))
        while self._unsent and self._lock.acquire(blocking=False):
            try:
                with suppress(OSError):  # the reader notices that it has ended
                    while self._unsent:
                        self._socket.sendall(self._unsent.popleft())
            finally:
                self._lock.release()

    def hold(self) -> None:
        """Have the node release its waiting jobs, and leave the cluster after its running ones."""
        if not self.is_held:
            self.is_held = True
            self.send("hold", self.last_number)

    def close(self) -> None:
        """Wait until the node has stored the last outcomes, and log its last lines."""
        with self._socket, suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)
            self._socket.settimeout(_EXIT_S)
            while self.receiver.receive():
                for verb, *fields in self.receiver.messages:
                    if verb == "log":
                        _LOG.log(fields[0], "%s", fields[1])
        self._process.kill()
        self._process.wait()
