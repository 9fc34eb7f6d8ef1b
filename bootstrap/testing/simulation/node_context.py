"""The interface of a simulated node to its parts: its world, processes and clock."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from callboard.actors.heartbeat import Heartbeat
    from callboard.backends.store.memory import MemoryStore
    from callboard.core.records import NodeInfo

    from .checks import Checks
    from .lease import Lease
    from .notifier import SimulatedNotifier
    from .world import Process, Server, World


class NodeContext(Protocol):
    """A node since its latest start. `subprocesses` keeps running while `main` is paused."""

    name: str
    info: NodeInfo
    skew_s: float
    world: World
    store: MemoryStore
    store_server: Server
    lease: Lease
    notifier: SimulatedNotifier
    checks: Checks
    main: Process
    subprocesses: Process
    heartbeat: Heartbeat

    def boot_s(self) -> float: ...

    def defines(self, name: str) -> bool: ...

    def crash(self, why: str) -> None: ...
