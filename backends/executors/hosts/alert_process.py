"""The node's side of the process that calls the app's on_alert hooks (`alert_main.py`)."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import suppress
from dataclasses import astuple
from queue import SimpleQueue
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.hosts import alert_main
from callboard.backends.executors.wire import frame
from callboard.backends.job_secrets import hide
from callboard.backends.threads import started
from callboard.core.errors import in_words

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import IO

    from callboard.backends.executors.hosts.host_base import HostBase
    from callboard.core.monitoring.problems import Alert

_LINE_MAX_BYTES: Final = 4_000


class AlertProcess:
    """A process that has imported the app and waits for alerts. It needs no pool and no store.

    Only `close` waits for it, briefly. Threads of its own write to it and read its output.
    """

    def __init__(self, host: HostBase, emit: Callable[..., None]) -> None:
        self._host = host
        self._emit = emit
        self._process: subprocess.Popen[bytes] | None = None
        self._frames = SimpleQueue[bytes]()

    def start(self) -> None:
        """Start the process, unless it runs. A failure is logged, and the next alert tries again."""
        if self._process is not None and self._process.poll() is None:
            return
        self.close()
        environment = {**os.environ, **self._host.options.variables}
        hide(environment, self._host.options.secrets)
        try:
            process = self._process = subprocess.Popen(  # noqa: S603 - our own interpreter, our own module
                [sys.executable, "-P", "-u", "-m", alert_main.__name__],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                env=environment,
                start_new_session=True,
            )
            frames = self._frames = SimpleQueue()
            frames.put(frame(0, self._host.source))
            started(lambda: _write(frames, process.stdin), "callboard-alerts-in")
            started(lambda: self._read(process.stdout), "callboard-alerts-out")
        except (OSError, RuntimeError) as error:  # the system is out of processes or threads
            self._emit("node", "node.alert_hook_failed", error=f"its process did not start: {in_words(error)}")
            self.close()

    def send(self, alert: Alert) -> None:
        """Have the hooks called with an alert."""
        self.start()
        self._frames.put(frame(0, *astuple(alert)))

    def close(self) -> None:
        """End the process, after a moment for the calls that are under way. Idempotent."""
        process, self._process = self._process, None
        if process is None:
            return
        self._frames.put(b"")
        try:
            process.wait(alert_main.END_S + 1)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

    def _read(self, output: IO[bytes] | None) -> None:
        assert output is not None  # noqa: S101 - for the type checker: it is a pipe
        with output:
            while data := output.readline(_LINE_MAX_BYTES):
                line, _, error = data.decode(errors="replace").rstrip().partition(alert_main.FAILURE)
                if line:
                    self._emit("node", "node.alert_output", line=line)
                if error:
                    self._emit("node", "node.alert_hook_failed", error=error)


def _write(frames: SimpleQueue[bytes], pipe: IO[bytes] | None) -> None:
    """Write frames up to an empty one, and close the pipe."""
    assert pipe is not None  # noqa: S101 - for the type checker: it is a pipe
    with suppress(OSError), pipe:  # it has died, and has said why if it could
        while data := frames.get():
            pipe.write(data)
            pipe.flush()
