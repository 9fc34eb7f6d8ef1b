"""Installation and removal of a Windows service that runs a node. Other platforms get an error with advice."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Protocol

from callboard.core.errors import UsageError

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path


class Services(Protocol):
    """See `windows_services`."""

    def install(self, name: str, folder: Path, log: Path, command: Sequence[str]) -> str:
        """Install a service, and return the account that it runs as."""
        ...

    def remove(self, name: str) -> None:
        """Stop and remove a service."""
        ...


def services() -> Services:
    """Return this platform's service manager. Raises UsageError if it has none."""
    if sys.platform == "win32":
        from callboard.backends.system import windows_services  # noqa: PLC0415 - there alone

        return windows_services
    else:  # noqa: RET505 - for type checkers
        raise UsageError("services of this kind are Windows' own; on Linux `callboard init` writes a unit for systemd")
