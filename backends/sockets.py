"""Interrupt another thread's wait on a connection to a server."""

from __future__ import annotations

import socket
from contextlib import suppress


def shut_down(connected: socket.socket | None) -> None:
    """Make reads and writes fail at once, also those under way. A closed or missing socket is left alone."""
    if connected is None:
        return
    # Through a copy: a TLS socket's own `shutdown` first turns encryption off, and another thread may be sending.
    with suppress(OSError), socket.socket(fileno=socket.dup(connected.fileno())) as copy:
        copy.shutdown(socket.SHUT_RDWR)
