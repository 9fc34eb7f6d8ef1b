"""Which process a node lives in, told by its boot id: who shares its machine can see that the process has ended.

Leases and heartbeats have to time a silent node out, as nobody knows from afar whether it is dead, cut off or slow. The
system knows at once. Its word counts only where it speaks of the very same process: see `Life`.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable

GONE: Final = -1
"""In place of a start: no process has this pid."""
_FORM: Final = re.compile(r"[0-9a-z-]{1,64}\.([0-9a-f]{16})\.([1-9][0-9]{0,8})\.([0-9]{1,18})", re.ASCII)


class Life(NamedTuple):
    """A process, among all that ever were.

    Attributes:
        space: names what gives the other two a meaning: the machine, since it started, and its processes' namespace.
        pid: as processes of that namespace see it.
        started: when the process started, in the system's ticks; another process that gets the same pid started later.
    """

    space: str
    pid: int
    started: int


def boot_id_of(unique: str, life: Life | None) -> str:
    """Return a node's boot id. Others compare it as a whole, so they don't mind what it tells.

    Args:
        unique: random digits; no dot.
        life: the node's process; None where the system does not tell.
    """
    return unique if life is None else f"{unique}.{life.space}.{life.pid}.{life.started}"


@lru_cache(maxsize=4096)
def life_of(boot_id: str) -> Life | None:
    """Return what a boot id tells of its node's process; None: nothing."""
    found = _FORM.fullmatch(boot_id)
    return Life(found[1], int(found[2]), int(found[3])) if found else None


def is_seen(boot_id: str, space: str) -> bool:
    """Whether who lives in that space sees a node's process, and so its end. For the arguments see `has_ended`."""
    life = life_of(boot_id)
    return life is not None and space != "" and life.space == space


def has_ended(boot_id: str, space: str, started_of: Callable[[int], int | None]) -> bool:
    """Whether a node's process is proven to have ended. Doubt is no proof.

    Args:
        boot_id: the node's.
        space: where the looker lives; "" if that can't be told.
        started_of: when the process with this pid started, as the looker sees it; GONE; None: it can't be told.
    """
    life = life_of(boot_id)
    if life is None or not is_seen(boot_id, space):
        return False
    started = started_of(life.pid)
    return started is not None and started != life.started
