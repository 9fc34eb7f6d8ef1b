"""A membership that term renewals extend, so that a leader need not also register."""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from callboard.core.records import NodeInfo

_SHARE: Final = 1 / 3
"""The fraction of the membership's TTL for which a renewal replaces a registration."""


class Kept:
    """This process's last registration."""

    def __init__(self, info: NodeInfo | None = None, ttl_s: float = 0.0, version: int = 0) -> None:
        """Record a registration and the version of its entry. Without `info`, there is none."""
        self.version = version
        self._registered = info
        self.ttl_s = ttl_s
        self._renewed_s = -math.inf
        self.boot_id = "" if info is None else info.boot_id

    def renewed(self, version: int, started_s: float) -> None:
        """Record that a renewal begun at `started_s` has extended the membership."""
        self.version, self._renewed_s = version, started_s

    def covers(self, info: NodeInfo, ttl_s: float) -> bool:
        """Return True if a recent renewal makes this registration unnecessary."""
        return (info, ttl_s) == (self._registered, self.ttl_s) and time.monotonic() - self._renewed_s < _SHARE * ttl_s
