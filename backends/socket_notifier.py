"""Notifications between one user's processes on one machine: a datagram to each listener's socket.

They are only hints. Each listener is a socket file, named after its topic, in a private directory. A notification sends
one byte to each socket of the topic. Other users' processes get none, and a full socket has already been notified.
"""

from __future__ import annotations

import hashlib
import logging
import os
import re
import secrets
import selectors
import socket
import threading
import time
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Final

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.local_sockets import local_sockets
from callboard.backends.locks import new_lock
from callboard.backends.notifier import Listeners, SubscriptionHandle
from callboard.backends.runtime_dir import is_private, runtime_bases, runtime_folder
from callboard.backends.threads import started
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.local_sockets import SocketEndpoint

_LOG: Final = logging.getLogger(__name__)
_BIND_ATTEMPTS: Final = 20
CHECK_S: Final = 10.0
"""The interval at which socket files are checked and recreated. Cleaners of /tmp mistake them for old files."""
_FOLDERS_MAX: Final = 1_000  # per scan for dead sockets
_FILE: Final = re.compile(r"[a-z0-9-]+\.\d+\.[0-9a-f]{8}(?:\.new)?\Z")
_AGAIN: Final = b"."
_TOPIC: Final = re.compile(r"[a-z0-9-]{1,32}\Z")


class SocketNotifier:
    """The notifier of one store or cluster. One thread serves all topics that it listens to."""

    def __init__(self, subject: str) -> None:
        """Set the scope of the notifications.

        Args:
            subject: A name shared by all processes that should reach each other, such as a file's real path.
        """
        self._key = hashlib.sha256(subject.encode()).hexdigest()[:16]
        self._lock = new_lock()
        self._listener: _Listener | None = None
        self._sender: socket.socket | None = None
        renew_in_children(self)

    def listen(self, topic: str, callback: Callable[[], None]) -> SubscriptionHandle:
        """Call a non-blocking callback from the listener thread on each notification of a topic.

        Raises:
            StoreUnavailable: The user has no directory for sockets that is safe.
        """
        notice_fork()
        with self._lock:
            if self._listener is None:
                _remove_dead_sockets()
                self._listener = _Listener(self._key)
            return self._listener.listen(topic, callback)

    def notify(self, topic: str) -> None:
        """Notify a topic's listeners in this and other processes. Never blocks or raises."""
        notice_fork()
        prefix = _file_topic(topic) + "."
        for base in runtime_bases():
            folder = base / self._key
            if not (is_private(base) and is_private(folder)):
                continue
            with suppress(OSError):  # only a hint: listeners also poll
                for name in os.listdir(folder):  # noqa: PTH208 - on the hot path
                    if name.startswith(prefix):
                        self._send(f"{folder}/{name}")

    def close(self) -> None:
        """End all subscriptions and the thread. Idempotent."""
        notice_fork()
        with self._lock:
            listener, self._listener = self._listener, None
            sender, self._sender = self._sender, None
        if listener is not None:
            listener.close()
        if sender is not None:
            sender.close()

    def after_fork(self) -> None:
        """Close inherited sockets in a forked child. Their files belong to the parent, and stay."""
        self._lock = new_lock()
        if self._listener is not None:
            self._listener.close_inherited()
            self._listener = None
        if self._sender is not None:
            self._sender.close()
            self._sender = None

    def _send(self, path: str) -> None:
        with self._lock:
            if self._sender is None:
                self._sender = local_sockets.make(socket.SOCK_DGRAM)
                self._sender.settimeout(0)
            try:
                local_sockets.notify(self._sender, path)
            except ConnectionRefusedError:
                with suppress(OSError):
                    os.unlink(path)  # noqa: PTH108 - on the hot path; its process died
            except OSError:
                pass  # full: already notified; gone: no listener


class OptionalSocketNotifier(SocketNotifier):
    """A notifier for listeners that also poll, and so can do without sockets."""

    _has_warned = False

    def listen(self, topic: str, callback: Callable[[], None]) -> SubscriptionHandle:
        """Listen, or warn once that this is not possible."""
        try:
            return super().listen(topic, callback)
        except StoreUnavailable as error:
            if not self._has_warned:
                self._has_warned = True
                _LOG.warning("jobs and results are found only by polling, which takes up to a second: %s", error)
            return SubscriptionHandle(lambda: None)


class _Listener:
    """Sockets that listen, and the thread that waits for them; a daemon, so that a program may end without close()."""

    def __init__(self, key: str) -> None:
        self._key = key
        self._lock = new_lock()
        self._sockets: dict[str, tuple[socket.socket, Path, SocketEndpoint | None]] = {}
        self._subscriptions = Listeners()
        self._retired: list[socket.socket] = []
        self._selector = selectors.DefaultSelector()
        # The Windows selector snapshots its sockets before each wait: it misses a new one, and fails on a closed one.
        self._lists = isinstance(self._selector, selectors.SelectSelector)
        self._stop, stopped = socket.socketpair()
        self._selector.register(stopped, selectors.EVENT_READ)
        self._stopped = stopped
        self._check_at_s = time.monotonic() + CHECK_S
        self._thread = started(self._run, "callboard-bells")

    def listen(self, topic: str, callback: Callable[[], None]) -> SubscriptionHandle:
        with self._lock:
            if topic not in self._sockets:
                self._open(topic)
            return SubscriptionHandle(partial(self._drop, topic, self._subscriptions.listen(topic, callback)))

    def _drop(self, topic: str, subscription: SubscriptionHandle) -> None:
        with self._lock:
            subscription.close()
            if topic in self._sockets and not self._subscriptions.has(topic):
                self._close_socket(topic)

    def close(self) -> None:
        with self._lock:
            self._subscriptions.clear()
            for topic in list(self._sockets):
                self._close_socket(topic)
        with suppress(OSError):
            self._stop.send(b"!")
        if self._thread is not threading.current_thread():
            self._thread.join()

    def close_inherited(self) -> None:
        """Close the descriptors in a forked child, which lacks the thread."""
        self._lock = new_lock()
        for listener, _, _ in self._sockets.values():
            listener.close()
        self._sockets.clear()
        self._end()

    def _open(self, topic: str) -> None:
        listener = local_sockets.make(socket.SOCK_DGRAM)
        listener.settimeout(0)
        try:
            path, endpoint = self._bind(listener, topic)
        except BaseException:
            listener.close()
            raise
        self._sockets[topic] = listener, path, endpoint
        self._selector.register(listener, selectors.EVENT_READ, topic)
        if self._lists:
            self._list_again()

    def _list_again(self) -> None:
        with suppress(OSError):
            self._stop.send(_AGAIN)

    def _close_retired(self) -> None:
        while self._retired:
            self._retired.pop().close()

    def _bind(self, listener: socket.socket, topic: str) -> tuple[Path, SocketEndpoint | None]:
        left = _BIND_ATTEMPTS
        while True:
            left -= 1
            path = runtime_folder(self._key) / f"{_file_topic(topic)}.{os.getpid()}.{secrets.token_hex(4)}"
            try:
                return path, local_sockets.bind(listener, path)
            except OSError as error:
                if left and isinstance(error, FileNotFoundError):  # another process removed the empty folder
                    continue
                raise StoreUnavailable(f"can't listen at {path}: {error.strerror}", cause=error) from error

    def _close_socket(self, topic: str) -> None:
        listener, path, _ = self._sockets.pop(topic)
        self._selector.unregister(listener)
        if self._lists:
            self._retired.append(listener)  # the thread closes it between two waits
            self._list_again()
        else:
            listener.close()
        with suppress(FileNotFoundError, PermissionError):  # Windows can't delete a file in use; a later scan does
            path.unlink()
        with suppress(OSError):  # others listen there still
            path.parent.rmdir()
            path.parent.parent.rmdir()

    def _run(self) -> None:
        while True:
            self._close_retired()
            for key, _ in self._selector.select(max(0.0, self._check_at_s - time.monotonic())):
                if key.fileobj is not self._stopped:
                    self._on_notification(str(key.data))
                elif self._stopped.recv(4_096).strip(_AGAIN):
                    self._end()
                    return
            if time.monotonic() >= self._check_at_s:
                self._check_at_s = time.monotonic() + CHECK_S
                for topic in self._renewed():
                    self._on_notification(topic, missed=True)  # a notification may have been missed

    def _renewed(self) -> list[str]:
        """Touch the socket files, recreate those that are gone, and return the latter's topics."""
        gone = []
        with self._lock:
            for topic, (stale, path, _) in list(self._sockets.items()):
                try:
                    os.utime(path)
                    continue
                except FileNotFoundError:
                    pass
                try:
                    self._open(topic)
                except StoreUnavailable as error:  # retried at the next check
                    _LOG.debug("a notification socket was removed, and can't be recreated: %s", error)
                    continue
                self._selector.unregister(stale)
                stale.close()
                gone.append(topic)
        return gone

    def _on_notification(self, topic: str, *, missed: bool = False) -> None:
        with self._lock:
            bound = self._sockets.get(topic)
            is_notified = bound is not None and local_sockets.drain(bound[0], bound[2])
        if is_notified or missed:
            self._subscriptions.call(topic)

    def _end(self) -> None:
        self._close_retired()
        self._selector.close()
        self._stop.close()
        self._stopped.close()


def _file_topic(topic: str) -> str:
    return topic if _TOPIC.match(topic) else "x" + hashlib.sha256(topic.encode()).hexdigest()[:24]


def _remove_dead_sockets() -> None:
    """Remove what killed processes left in the user's directories."""
    for base in runtime_bases():
        if not is_private(base):
            continue
        with suppress(OSError), os.scandir(base) as folders:
            for folder in islice(folders, _FOLDERS_MAX):
                if is_private(Path(folder.path)):
                    _remove_dead_in(folder.path)


def _remove_dead_in(folder: str) -> None:
    with suppress(OSError):
        for name in os.listdir(folder):  # noqa: PTH208 - names are all that is needed
            path = f"{folder}/{name}"
            if _FILE.match(name) and local_sockets.is_dead(path):
                os.unlink(path)  # noqa: PTH108 - a string is what we have
        os.rmdir(folder)  # noqa: PTH106 - as above; fails where somebody listens
