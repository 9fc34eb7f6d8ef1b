"""Making and removing a service of Windows that runs a node, by the system's own `sc`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final

from callboard.backends.system import WINDOWS, user_id, user_name
from callboard.core.errors import Conflict, QueueError, UsageError

if TYPE_CHECKING:
    from collections.abc import Sequence

_SC_S: Final = 60.0
_DENIED, _NO_SUCH, _NOT_RUNNING, _EXISTS = 5, 1060, 1062, 1073


def refuse_elsewhere() -> None:
    """Raises UsageError where this is not Windows."""
    if not WINDOWS:
        raise UsageError("services of this kind are Windows' own; on Linux `callboard init` writes a unit for systemd")


def install(name: str, folder: Path, log: Path, command: Sequence[str]) -> str:
    """Make one that starts with the machine, and again after a failure; the account that it runs as, which is ours.

    Not the system's account: whoever may change the app's files would have all rights on the machine.

    Raises:
        UsageError: Raised when the user is no administrator.
        Conflict: Raised when there is one of this name.
        QueueError: Raised when Windows refuses it for another reason.
    """
    python = getattr(sys, "_base_executable", sys.executable)
    script = Path(__file__).with_name("windows_service.py")
    line = subprocess.list2cmdline([python, "-I", "-S", script, name, folder, log, *command])
    account = user_name(user_id())
    _sc("create", name, "binPath=", line, "start=", "auto", "obj=", account, "DisplayName=", f"{name} (callboard node)")
    _sc("failure", name, "reset=", "3600", "actions=", "restart/5000/restart/5000/restart/60000")
    return account


def remove(name: str) -> None:
    """Stop it, and have it removed once it has ended. Raises as `install`; UsageError, too, if there is none."""
    _sc("stop", name, harmless=_NOT_RUNNING)
    _sc("delete", name)


def _sc(what: str, name: str, *options: str, harmless: int = 0) -> None:
    program = Path(os.environ.get("SYSTEMROOT", "C:\\Windows"), "System32", "sc.exe")
    done = subprocess.run([program, what, name, *options], stdin=subprocess.DEVNULL,  # noqa: S603 - the system's own
                          capture_output=True, encoding="oem", errors="replace", timeout=_SC_S, check=False)
    if done.returncode in (0, harmless):
        return
    if done.returncode == _DENIED:
        raise UsageError(f'only an administrator may {what} a service: open the terminal by "Run as administrator"')
    if done.returncode == _NO_SUCH:
        raise UsageError(f"there is no service {name!r}")
    if done.returncode == _EXISTS:
        raise Conflict(f"there is a service {name!r} already: remove it, or give this one another --name")
    raise QueueError(f"`sc {what} {name}` ended with {done.returncode}: {done.stdout.strip()}")
