"""What a node on a server stores at each heartbeat, besides the heartbeat itself."""

from __future__ import annotations

from typing import NamedTuple

from callboard.core.kv.kinds import STATUS
from callboard.core.kv.values import Change, Put


class StatusWrite(NamedTuple):
    """A node's status (`node_status.py`), and the renewal of its membership (`leases.py`).

    Attributes:
        member_ttl_ms: The membership's TTL, or 0 if the cluster is elsewhere. A node that has left stays away.
    """

    boot_id: str
    data: bytes
    member_ttl_ms: int

    def as_change(self) -> Change:
        """Return the same as a key-value change."""
        status = Put(STATUS, self.boot_id, self.data, from_now=True)
        member = Put("member", self.boot_id, None, position=self.member_ttl_ms, from_now=True)
        return Change([status, member] if self.member_ttl_ms else [status])
