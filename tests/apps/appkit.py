"""What the cases share: a node to kill, a web server, a mail server, and a table lock that holds a task in mid-run."""

from __future__ import annotations

import itertools
import os
import socketserver
import subprocess
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from wsgiref import simple_server

import psutil
import psycopg
import pytest

import callboard

SLOTS = 2
SITE = f"http://localhost:{os.environ['WEB_PORT']}"
CSRF = "t" * 32
_DEADLINE_S = 180
_starts = itertools.count(1)


def eventually(predicate, what: str):
    """Return the predicate's first true value."""
    deadline = time.monotonic() + _DEADLINE_S
    while not (value := predicate()):
        assert time.monotonic() < deadline, f"not within {_DEADLINE_S} s: {what}"
        time.sleep(0.5)
    return value


def sql(statement: str, *parameters: object) -> list[tuple]:
    """Run a statement in the application's database."""
    with psycopg.connect(os.environ["APP_DATABASE"]) as connection:
        cursor = connection.execute(statement, parameters or None)
        return cursor.fetchall() if cursor.description else []


def failed_when_idle() -> list[str]:
    """Wait until no job is due or running, and return the names on the failed list."""
    queue = callboard.connect()
    eventually(lambda: not any(one.ready or one.assigned or one.running for one in queue.store.counts()), "idle queues")
    return [job.name for job in queue.jobs(state="failed")]


def command(*arguments: str) -> None:
    """Run a command of callboard."""
    subprocess.run(["callboard", *arguments], check=True)


def kill_with_children(parent: psutil.Popen) -> None:
    """Kill a process and all that it has started, as when its container is killed."""
    if parent.poll() is None:
        for process in (parent, *parent.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                process.kill()
        parent.wait()


def _boot_ids() -> set[str]:
    return {view.info.boot_id for view in callboard.connect().store.sessions()}


class Node:
    """A node, started by a user's command line: callboard's, or the application's own for its Celery worker."""

    def __init__(self, node_line: str, worker_line: str = "") -> None:
        self._command = (worker_line if os.environ["APP_COMMAND"] == "worker" else node_line).split()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._process.terminate()
        self._wait_stopped()

    def _wait_stopped(self) -> None:
        try:
            assert self._process.wait(_DEADLINE_S) == 0, self._log.read_text()
            assert "Signal handler" not in self._log.read_text(), "a receiver of a signal has raised"
        finally:
            self.kill()

    def start(self) -> None:
        """Start it, and wait until it is ready."""
        self._log = Path(f"node-{next(_starts)}.log")
        before = _boot_ids()
        with self._log.open("w") as log:
            self._process = psutil.Popen(self._command, stdout=log, stderr=log)
        try:
            eventually(lambda: _boot_ids() - before or self._process.poll() is not None, "a node")
            assert self._process.poll() is None, self._log.read_text()
        except BaseException:
            self.kill()
            raise

    def kill(self) -> None:
        """Kill all its processes."""
        kill_with_children(self._process)

    @contextmanager
    def deploying(self, held_s: float = 3):
        """Send SIGTERM while a task is held, and see that it waits. The block frees the task; then start it again."""
        self._process.terminate()
        with pytest.raises(psutil.TimeoutExpired):
            self._process.wait(held_s)
        yield
        self._wait_stopped()
        self.start()

    @contextmanager
    def terminated_at_write_to(self, table: str, held_s: float = 3):
        """Deploy when a task that the block has sent writes to this table."""
        with ExitStack() as lock:
            waiting = lock.enter_context(locked(table))
            yield
            eventually(waiting, f"a task writes to {table}")
            with self.deploying(held_s):
                lock.close()

    @contextmanager
    def killed_at_write_to(self, table: str):
        """Kill the node when a task that the block has sent writes to this table, and start it again."""
        with locked(table) as waiting:
            yield
            eventually(waiting, f"a task writes to {table}")
            self.kill()
            for pid in waiting():
                sql("SELECT pg_terminate_backend(%s::int, 60000)", pid)
        self.start()


@contextmanager
def locked(table: str):
    """Hold up all writes to a table. Yield a function that returns the waiting sessions."""
    with psycopg.connect(os.environ["APP_DATABASE"]) as holder:
        holder.execute(f"LOCK {table} IN EXCLUSIVE MODE")
        yield lambda: [
            pid for (pid,) in sql("SELECT pid FROM pg_locks WHERE NOT granted AND relation = %s::regclass", table)
        ]


@contextmanager
def serving(server: socketserver.BaseServer):
    """Run a server on a thread."""
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


class _QuietHandler(simple_server.WSGIRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


class WebServer(socketserver.ThreadingMixIn, simple_server.WSGIServer):
    """A WSGI application at SITE."""

    daemon_threads = True

    def __init__(self, application) -> None:
        super().__init__(("127.0.0.1", int(os.environ["WEB_PORT"])), _QuietHandler)
        self.set_app(application)


class _SmtpHandler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            verb = line[:4].upper()
            if verb == b"RCPT":
                recipient = line.decode().partition("<")[2].partition(">")[0]
                if self.server.capacity is not None and len(self.server.recipients) >= self.server.capacity:
                    self.server.stalled.append(recipient)
                    self.rfile.read()  # until the sender dies
                    return
                self.server.begun.append(recipient)
                self.server.is_open.wait()
            elif verb == b"DATA":
                self.wfile.write(b"354 go on\r\n")
                if b".\r\n" in self.rfile:
                    self.server.recipients.append(recipient)
            self.wfile.write(b"221 bye\r\n" if verb == b"QUIT" else b"250 ok\r\n")


class MailServer(socketserver.ThreadingTCPServer):
    """An SMTP sink. Once it has `capacity` mails, senders stall."""

    allow_reuse_address = daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", int(os.environ["MAIL_PORT"])), _SmtpHandler)
        self.recipients: list[str] = []
        self.stalled: list[str] = []
        self.capacity: int | None = None
        self.begun: list[str] = []
        self.is_open = threading.Event()
        self.is_open.set()

    @contextmanager
    def deploying(self, node: Node):
        """Deploy while each slot sends one of the block's mails."""
        self.is_open.clear()
        yield
        eventually(lambda: len(self.begun) >= SLOTS, "each slot sends a mail")
        with node.deploying():
            self.is_open.set()

    @contextmanager
    def killing(self, node: Node, *, after: int):
        """Take so many of the block's mails, kill the node while each slot sends another, and start it again."""
        self.capacity = after
        yield
        eventually(lambda: len(self.stalled) >= SLOTS, "each slot sends a mail")
        node.kill()
        self.capacity = None
        node.start()
