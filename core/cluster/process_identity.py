"""Process identity in boot ids, by which nodes on the same machine detect that a node's process has exited.

Leases and heartbeats need a timeout, because a remote node can't tell dead from partitioned or slow. The operating
system knows at once, but its answer counts only if it is about the very same process: see `ProcessIdentity`.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

GONE: Final = -1
"""A start time that means that no process has this pid."""
_FORM: Final = re.compile(r"[0-9a-z-]{1,64}\.([0-9a-f]{16})\.([1-9][0-9]{0,8})\.([0-9]{1,18})", re.ASCII)


class ProcessIdentity(NamedTuple):
    """A globally unique identity of a process.

    Attributes:
        space: The scope of the other two fields: this boot of the machine, and the pid namespace.
        pid: The process id within that namespace.
        started: The start time in system ticks. A process that reuses the pid has a later one.
    """

    space: str
    pid: int
    started: int


def boot_id_of(unique: str, identity: ProcessIdentity | None) -> str:
    """Build a node's boot id. Other code compares it as an opaque string.

    Args:
        unique: Random digits, without a dot.
        identity: The node's process identity, or None if the system provides none.
    """
    return unique if identity is None else f"{unique}.{identity.space}.{identity.pid}.{identity.started}"


@lru_cache(maxsize=4096)
def life_of(boot_id: str) -> ProcessIdentity | None:
    """Return the process identity in a boot id, or None if it has none."""
    found = _FORM.fullmatch(boot_id)
    return ProcessIdentity(found[1], int(found[2]), int(found[3])) if found else None


def is_seen(boot_id: str, space: str) -> bool:
    """Return True if a node's process, and so its exit, is visible from `space`. See `has_ended`."""
    identity = life_of(boot_id)
    return identity is not None and space != "" and identity.space == space


def has_ended(boot_id: str, space: str, started_of: Callable[[int], int | None]) -> bool:
    """Return True only if a node's process has certainly exited.

    Args:
        boot_id: The node's boot id.
        space: The caller's `ProcessIdentity.space`; empty if unknown.
        started_of: Returns a pid's start time as the caller sees it, GONE, or None if unknown.
    """
    identity = life_of(boot_id)
    if identity is None or not is_seen(boot_id, space):
        return False
    started = started_of(identity.pid)
    return started is not None and started != identity.started
