"""A node's membership where the renewals of its term prolong it: a leader need not register besides."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from callboard.core.records import NodeInfo

_SHARE: Final = 1 / 3
"""Of a membership's ttl: a renewal that is older than this does not stand for a registration."""


class Kept:
    """What this process registered last."""

    def __init__(self, info: NodeInfo | None = None, ttl_s: float = 0.0, version: int = 0) -> None:
        """None: nothing. version: of its note."""
        self.version = version
        self._registered = info
        self.ttl_s = ttl_s
        self._renewed_s = -math.inf
        self.boot_id = "" if info is None else info.boot_id

    def renewed(self, version: int, started_s: float) -> None:
        """A renewal that began then has prolonged the membership of this node."""
        self.version, self._renewed_s = version, started_s

    def covers(self, info: NodeInfo, ttl_s: float) -> bool:
        """Whether a renewal has just done what registering this would do."""
        return (info, ttl_s) == (self._registered, self.ttl_s) and time.monotonic() - self._renewed_s < _SHARE * ttl_s
