"""A node in miniature: hosts executors, runs the given jobs, and waits to be killed. commandhost.py runs it."""

from __future__ import annotations

import sys
import threading
from importlib import import_module
from pathlib import Path

from executor_kit import running


def main() -> None:
    kind, started, never, how, *rests = sys.argv[1:]
    if rests:
        import_module("callboard.backends.executors.hosts.fork_host").UNLOAD_AFTER_S = (0.0, 0.0)  # Linux alone has it
    with running(kind, slots=2) as rig:
        rig.start("grandchildren", path=started, gate_path=never, how=how)
        Path(f"{started}.host").write_text(f"{rig.host.fork_server_pid}\n")
        threading.Event().wait()
