"""The CPU and memory that a node uses with its worker processes, as its status reports them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

INTERVAL_MIN_S: Final = 5.0
INTERVAL_MAX_S: Final = 60.0
_COST_SHARE: Final = 0.002
"""The share of a core that measuring may take. Reading the memory of large processes is slow."""
_MIB: Final = 1 << 20
_GIB: Final = 1 << 30


@dataclass(frozen=True, slots=True)
class NodeUsage:
    """What a node uses with its worker processes and the programs that their jobs run.

    Attributes:
        cpu_percent: The mean since the previous reading, where 100 is one busy core. None without such a reading.
        cores: The number of cores that the node may use.
        memory_bytes: Resident memory. A page that several processes share is divided among them.
    """

    cpu_percent: float | None
    cores: float
    memory_bytes: int


class Reading(NamedTuple):
    """The sums over a node's processes at one time. `cpu_ms` includes the processes that have ended."""

    at_s: float
    cpu_ms: int
    cores: float
    memory_bytes: int


def usage_between(before: Reading | None, now: Reading) -> NodeUsage:
    """Return the usage by two readings. A sum that fell has missed a process, so the CPU is then unknown."""
    if before is None or now.cpu_ms < before.cpu_ms or now.at_s <= before.at_s:
        return NodeUsage(None, now.cores, now.memory_bytes)
    percent = (now.cpu_ms - before.cpu_ms) / 10 / (now.at_s - before.at_s)
    return NodeUsage(round(min(percent, 100 * now.cores), 1), now.cores, now.memory_bytes)


def interval_s(cost_s: float) -> float:
    """Return the seconds until the next reading, after one that took this much CPU time."""
    return min(INTERVAL_MAX_S, max(INTERVAL_MIN_S, cost_s / _COST_SHARE))


def cpu_text(usage: NodeUsage | None) -> str:
    """Format the CPU usage, such as `135%`, or return a dash."""
    return "-" if usage is None or usage.cpu_percent is None else f"{usage.cpu_percent:,.0f}%"


def memory_text(usage: NodeUsage | None) -> str:
    """Format the memory, such as `210 MiB`, or return a dash."""
    if usage is None:
        return "-"
    size_bytes = usage.memory_bytes
    return f"{size_bytes / _GIB:,.1f} GiB" if size_bytes >= _GIB else f"{size_bytes // _MIB:,} MiB"
