"""The division of a node's connections between its store's pool and their fixed uses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from callboard.backends.store.pool import PoolBase

CONNECTIONS_MAX: Final = 12
CONNECTIONS_RANGE: Final = (9, 1_000)
"""The lowest value leaves a pool of three: for shared commits, for other writes of jobs, and for the rest."""
_FIXED: Final = {"postgresql": 4, "mariadb": 6, "redis": 6}
"""The connections for notifications, heartbeats and the election, by service."""


def pool_size(service: str, connections_max: int) -> int:
    """Return the number of connections that a node has for store operations."""
    return connections_max - _FIXED.get(service, 0)


class Budget(NamedTuple):
    """The connections of a busy node and of a busy program. The leader has `leader` more than another node."""

    node: int
    program: int
    leader: int

    def of_deploy(self, nodes: int) -> int:
        """Return the connections of these nodes while their replacements run too."""
        return 2 * nodes * self.node + self.leader


def budget_of(service: str, connections_max: int, pool: PoolBase[Any]) -> Budget:
    """Return the budget of processes that use the same address as this program's pool."""
    size = min(pool_size(service, connections_max), pool.cap or connections_max)
    if pool.is_small:
        return Budget(size + 1, pool.size, 1)  # one listens, and the leader's renews its lease
    return Budget(size + _FIXED[service], pool.size, 0)
