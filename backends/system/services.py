"""Making and removing a service that runs a node. Only Windows has such; elsewhere this says what to do instead."""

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
        """Make one; the account that it runs as."""
        ...

    def remove(self, name: str) -> None:
        """Stop and remove one."""
        ...


def services() -> Services:
    """Those of this system. Raises UsageError where there are none."""
    if sys.platform == "win32":
        from callboard.backends.system import windows_services  # noqa: PLC0415 - there alone

        return windows_services
    else:  # noqa: RET505 - for type checkers
        raise UsageError("services of this kind are Windows' own; on Linux `callboard init` writes a unit for systemd")
