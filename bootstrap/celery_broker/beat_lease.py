"""A node's candidacy for beat. Only the holder of the lease has a beat process, so the others spend no memory on it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress
from functools import partial
from tempfile import TemporaryDirectory
from typing import IO, TYPE_CHECKING, Final

from callboard.backends.job_secrets import environment, hide
from callboard.backends.logins import file_of
from callboard.backends.threads import started
from callboard.config.addresses import NODE_STORE, canonical_url
from callboard.config.environment_keys import job_secrets
from callboard.core.celery_broker.beat import acquire
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.core.celery_broker.beat import Term
    from callboard.runtime.node import Node

_MAIN: Final = (
    "import json, sys; sys.path[:] = json.loads(sys.argv.pop()); from callboard.celery_broker.beat import main; main()"
)
_STOP_S: Final = 5.0
_LINE_MAX_BYTES: Final = 4_000


@contextmanager
def beat_election(node: Node, app: str) -> Generator[None]:
    """Run an app's beat whenever this node gets the lease."""
    candidate = _Candidate(node, app)
    thread = started(candidate.run, "callboard-beat")

    def stop() -> None:
        candidate.stopping.set()
        thread.join(2 * _STOP_S)

    node.before_close = stop  # the lease is given up while the store is open
    try:
        yield
    finally:
        stop()


class _Candidate:
    def __init__(self, node: Node, app: str) -> None:
        self._node, self._app, self._store = node, app, node.parts.store
        self._ttl_s = node.settings.lease_ttl_s
        self._emit = partial(node.log.emit, "node")
        self.stopping = threading.Event()

    def run(self) -> None:
        while not self.stopping.is_set():
            term = None
            with suppress(QueueError):  # the Heartbeat reports an unreachable store
                term = acquire(self._store, self._app, self._node.config.node, self._ttl_s)
            if term is not None:
                try:
                    with TemporaryDirectory(prefix="callboard-beat-", ignore_cleanup_errors=True) as folder:
                        self._serve(term, folder)
                except OSError as error:
                    self._emit("node.beat_failed", error=str(error))
                with suppress(QueueError):  # then the lease expires
                    term.renew(self._store, 0)
            self.stopping.wait(self._ttl_s / 3 if term is None else self._ttl_s)  # after a failure, others go first

    def _serve(self, term: Term, folder: str) -> None:
        settings = self._node.settings
        variables = {NODE_STORE: canonical_url(settings.store)}
        if file := file_of(variables[NODE_STORE]):
            variables[f"{NODE_STORE}_FILE"] = file
        secrets = job_secrets({**environment(), **variables}, settings.job_secrets)
        hide(env := {**os.environ, **variables}, secrets)
        process = subprocess.Popen(  # noqa: S603 - this interpreter
            [sys.executable, "-P", "-u", "-c", _MAIN, json.dumps(sys.path)],
            env=env,
            start_new_session=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        assert process.stdin is not None and process.stdout is not None  # noqa: S101, PT018 - for type checkers
        self._emit("node.beat_started", app=self._app, pid=process.pid)
        reader = started(partial(self._log_output, process.stdout), "callboard-beat-output")
        try:
            with process.stdin:
                process.stdin.write(f"{json.dumps([term, secrets, folder])}\n".encode())
                process.stdin.flush()
                while process.poll() is None and self._renew(term) and not self.stopping.wait(self._ttl_s / 3):
                    pass
                code = process.poll()
            with suppress(subprocess.TimeoutExpired):
                process.wait(_STOP_S)
        finally:
            process.kill()
            process.wait()
            reader.join(1.0)
        if code is None or self.stopping.is_set():
            self._emit("node.beat_stopped", app=self._app)
        else:
            self._emit("node.beat_failed", error=f"its process ended with {code}")

    def _renew(self, term: Term) -> bool:
        try:
            return term.renew(self._store, self._ttl_s)
        except QueueError:  # its writes are fenced, so it may go on until the store says otherwise
            return True

    def _log_output(self, output: IO[bytes]) -> None:
        with output:
            while line := output.readline(_LINE_MAX_BYTES):
                self._emit("child.beat_output", line=line.decode(errors="replace").rstrip())
