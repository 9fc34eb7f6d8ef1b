"""A store's operations for its long-term upkeep."""

from __future__ import annotations

from typing import NamedTuple, Protocol


class ServerLoad(NamedTuple):
    """The usage and limits of a store's server. 0 means none, or unknown.

    Attributes:
        connections_setting: The name of the connection limit that is nearest.
        snapshot_s: A lower bound of the age of the oldest snapshot.
        snapshot_holder: What holds it, such as `the prepared transaction 'a'`.
        garbage: The amount of deleted data that the server has not cleaned up, in its own unit.
        garbage_max: The amount above which that is a problem.
        garbage_text: The warning for that.
        unchecked: What could not be read, and why.
        evicts_cache: The server makes room by itself, so its memory may be full without harm.
        loss: How the server would lose jobs, and the remedy. Pushes are refused meanwhile.
        exposure: The same for a risk that is tolerated for now.
    """

    connections: int = 0
    connections_max: int = 0
    connections_setting: str = ""
    memory_bytes: int = 0
    memory_max_bytes: int = 0
    snapshot_s: float = 0.0
    snapshot_holder: str = ""
    garbage: int = 0
    garbage_max: int = 0
    garbage_text: str = ""
    unchecked: str = ""
    evicts_cache: bool = False
    loss: str = ""
    exposure: str = ""


class UpkeepStore(Protocol):
    """Operations that are rare, and need no fence."""

    def server_load(self) -> ServerLoad:
        """Read the server's statistics."""
        ...

    def drop_queue(self, queue: str) -> bool:
        """Delete a queue's counters, unless it has a job in any state, a limit or a pause. Return True if it did."""
        ...
