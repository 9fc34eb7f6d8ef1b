"""SIGTERM in a worker process. Heroku and systemd send it to every process, and then only the node should act on it."""

from __future__ import annotations

import signal
import socket
import threading
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.system import at_fork, known

if TYPE_CHECKING:
    from callboard.backends.executors.stop_signal import NodeStopSignal

_POSIX: Final = known(signal, "pthread_sigmask", "SIG_BLOCK", "SIG_SETMASK")


def leave_sigterm_to_node(stop_signal: NodeStopSignal) -> None:
    """Go on after SIGTERM if the node stops, and else die of it. Programs and forks of jobs keep the default."""
    if "pthread_sigmask" not in _POSIX or signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL:
        return
    set_mask = _POSIX["pthread_sigmask"]
    forking = threading.local()

    def on_sigterm(*_: object) -> None:
        stop_signal.has_sigterm = True
        if not stop_signal.is_sigterm_to_all():
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.raise_signal(signal.SIGTERM)

    def block() -> None:  # else a fork that is terminated at once would lose the signal
        forking.mask = set_mask(_POSIX["SIG_BLOCK"], (signal.SIGTERM,))

    def unblock() -> None:
        set_mask(_POSIX["SIG_SETMASK"], forking.mask)

    def restore_default() -> None:
        if signal.getsignal(signal.SIGTERM) is on_sigterm:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        unblock()

    signal.signal(signal.SIGTERM, on_sigterm)  # not SIG_IGN, which programs would inherit
    at_fork(before=block, after_in_parent=unblock, after_in_child=restore_default)


class SignalWakeup:
    """A socket that each signal makes readable. Else a main thread that was about to wait would not run its handler."""

    def __init__(self) -> None:
        self.sock, self._writer = socket.socketpair()
        self._writer.settimeout(0)
        self._replace(-1, self._writer.fileno())
        at_fork(after_in_child=lambda: self._replace(self._writer.fileno(), -1))

    def clear(self) -> None:
        """Read the socket, which must be readable."""
        with suppress(OSError):  # a job has closed all descriptors, which the node's socket shows too
            self.sock.recv(4096)

    @staticmethod
    def _replace(old_fd: int, new_fd: int) -> None:
        if (found_fd := signal.set_wakeup_fd(new_fd, warn_on_full_buffer=False)) != old_fd:
            signal.set_wakeup_fd(found_fd)  # an event loop of the app has set its own
