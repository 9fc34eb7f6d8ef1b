"""A Restate server from its makers' npm package, on loopback and without telemetry."""

from __future__ import annotations

import socket
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING

import nodejs
import venvs
from network import HOST
from places import free_port
from processes import PEERS, Failed, Workers

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from pathlib import Path

START_S = 60.0
# The default of 24 partitions is for larger machines. Its log is synced by default.
_CONFIG = """\
disable-telemetry = true
log-filter = "warn"
default-num-partitions = 4
shutdown-timeout = "1s"
listen-mode = "tcp"
bind-ip = "{host}"
advertised-host = "{host}"
bind-address = "{host}:{cluster}"
advertised-address = "http://{host}:{cluster}"
ingress.bind-address = "{host}:{ingress}"
admin.bind-address = "{host}:{admin}"
"""


def program() -> Path:
    """Return the server's binary, installed at first use. Raise Unavailable if there is none for this machine."""
    for found in nodejs.modules(PEERS / "restate-server").glob("@restatedev/*/bin/restate-server"):
        return found
    raise venvs.Unavailable("needs Linux on x64 or arm64")


def version() -> str:
    """Return the server's version."""
    return nodejs.version_at(program().parents[1])


@contextmanager
def started(folder: Path) -> Generator[tuple[str, dict[str, str], Callable[[], float]]]:
    """Run an empty server. Yield its address, the variables for peers/restate_calls.py, and its CPU clock."""
    ports = {name: free_port() for name in ("cluster", "ingress", "admin")}
    (folder / "restate.toml").write_text(_CONFIG.format(host=HOST, **ports))
    server = Workers([[str(program()), "--config-file", "restate.toml"]], {"DO_NOT_TRACK": "1"}, folder)
    try:
        end_s = time.monotonic() + START_S
        while not all(map(_listens, ports.values())):
            server.check()
            if time.monotonic() > end_s:
                raise Failed(f"Restate did not start within {START_S:g} s")
            time.sleep(0.05)
        variables = {"BENCH_ADMIN_URL": f"http://{HOST}:{ports['admin']}", "GRANIAN_PORT": str(free_port())}
        yield f"http://{HOST}:{ports['ingress']}", variables, server.cpu_s
    finally:
        server.stop()


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0
