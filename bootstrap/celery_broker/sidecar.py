"""A sidecar's process, as Celery's worker sees it."""

from __future__ import annotations

import logging
import os
import socket
import subprocess
import sys
import threading
import time
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.forks import renew_in_children
from callboard.backends.job_secrets import environment
from callboard.backends.system import NS, boot_ns
from callboard.celery_broker.sidecar_protocol import ALIVE_S, Receiver, pack
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from pathlib import Path

    from callboard.celery_broker.sidecar_protocol import Run, WorkerSpec
    from callboard.core.celery_broker.broadcasts import Position

_LOG: Final = logging.getLogger("callboard.celery_broker")
_EXIT_S: Final = 30.0
_FROZEN_S: Final = 10.0
_FROZEN_BUSY_S: Final = 45.0
"""The silence after which a sidecar is replaced while it starts, or although its running tasks are lost by that."""


class Sidecar:
    """The process and its socket.

    Attributes:
        node: Its node's name, once that has joined the cluster.
        is_held: The worker takes no more runs from it.
        error: The reason to give if it ends unasked.
        received_s: When it last sent something, by the monotonic clock.
    """

    def __init__(
        self, spec: WorkerSpec, store: str, folder: Path, delay_s: float = 0.0, commands_read: Position | None = None
    ) -> None:
        """Start the process, which starts its node after the delay, and relays the commands after those read."""
        self.spec = spec
        self.node = ""
        self._last_start_s = 0.0
        self._silent_s = 0.0
        self.received_s = time.monotonic()
        self.is_held = False
        self._has_ended = False
        self.error = QueueError("its process has died")
        self._unsent: deque[bytes] = deque()
        self._lock = threading.Lock()
        self._socket, theirs = socket.socketpair()
        self._socket.settimeout(_FROZEN_BUSY_S)
        self.receiver = Receiver(self._socket)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "callboard.celery_broker.sidecar_node"],
                stdin=theirs.fileno(),
                cwd=folder if folder.is_dir() else None,
                env={**environment(), "PYTHONPATH": _python_path(folder)},
                start_new_session=True,
            )
        self.pid = self._process.pid
        renew_in_children(self)
        self.send("start", spec, store, delay_s, commands_read)

    def after_fork(self) -> None:
        """Close a child's copy of the socket, which would hide the worker's death."""
        self._socket.close()

    def fileno(self) -> int:
        """Return the socket's descriptor."""
        return self._socket.fileno()

    def send(self, *message: object) -> None:
        """Send from any thread or signal handler. Whoever has the lock sends for the others, so none waits for it."""
        self._unsent.append(pack(*message))
        self._flush(blocking=False)

    def send_now(self, *message: object) -> None:
        """Send, and return only once the message is written."""
        self._unsent.append(pack(*message))
        self._flush(blocking=True)

    def _flush(self, *, blocking: bool) -> None:
        while (blocking or self._unsent) and self._lock.acquire(blocking):
            blocking = False
            try:
                while self._unsent:
                    self._socket.sendall(self._unsent.popleft())
            except TimeoutError:
                self._kill_frozen()
            except OSError:  # the reader notices that it has ended
                self._has_ended = True
            finally:
                self._lock.release()

    def accept(self, run: Run) -> bool:
        """Tell the node that a run starts. Return False if it must not, since the node may have released it."""
        before_s = boot_ns() / NS
        if run.is_overdue(self._last_start_s, before_s):
            return False
        self.send_now("started", run.number)
        if self._has_ended or run.is_overdue(self._last_start_s, boot_ns() / NS):
            return False
        self._last_start_s = before_s
        return True

    def receive(self) -> bool:
        """Read into `receiver`. Return False if the process has ended."""
        self._silent_s = 0.0
        if is_open := self.receiver.receive():
            self.received_s = time.monotonic()
        return is_open

    def watch(self, *, has_tasks: bool) -> None:
        """Kill a frozen process. Each call counts as `ALIVE_S`, so that a pause of the worker itself does not."""
        self._silent_s += ALIVE_S
        if self._silent_s > (_FROZEN_BUSY_S if has_tasks or not self.node else _FROZEN_S):
            self._kill_frozen()

    def _kill_frozen(self) -> None:
        self.error = QueueError("its process was frozen")
        self._has_ended = True
        self._process.kill()

    def hold(self) -> None:
        """Have the node release its waiting jobs, and leave the cluster after its running ones."""
        if not self.is_held:
            self.is_held = True
            self.send("hold")

    def close(self) -> None:
        """Wait until the node has stored the last outcomes, and log its last lines."""
        with self._socket, suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)
            self._socket.settimeout(_EXIT_S)
            deadline_s = time.monotonic() + _EXIT_S
            while time.monotonic() < deadline_s and self.receiver.receive():
                for verb, *fields in self.receiver.messages:
                    if verb == "log":
                        _LOG.log(fields[0], "%s", fields[1])
        self._process.kill()
        self._process.wait()


def _python_path(folder: Path) -> str:
    """Return the worker's path, which a launcher may have set. The app's modules come last, so that they hide none."""
    entries = (str(folder / entry) for entry in sys.path)
    return os.pathsep.join(sorted(entries, key=lambda entry: entry == str(folder)))
