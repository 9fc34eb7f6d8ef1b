"""Shared helpers: memory and CPU of process trees, percentiles, tables."""

from __future__ import annotations

import os
import statistics
import time
from pathlib import Path
from typing import NamedTuple

_TICKS = os.sysconf("SC_CLK_TCK")
_WAITED = 13
"""In /proc/PID/stat after the name: user and system time of the children that were waited for."""
_PID_SHIFT, _USED = 3, 2
"""Linux's clock of what a process has used, by the nanosecond, as clock_getcpuclockid(3) numbers it."""


class Memory(NamedTuple):
    """Of a process tree, in MiB: resident, and proportional (shared pages count once); and how many there are."""

    rss_mb: float
    pss_mb: float
    processes: int


def tree(pid: int) -> list[int]:
    """A process and its descendants, parents first."""
    children: dict[int, list[int]] = {}
    for entry in Path("/proc").iterdir():
        if entry.name.isdecimal():
            try:
                parent = int(_stat(int(entry.name))[1])
            except OSError:
                continue  # it has ended meanwhile
            children.setdefault(parent, []).append(int(entry.name))
    found = [pid]
    for process in found:  # grows as it goes
        found += children.get(process, [])
    return found


def memory(pids: list[int]) -> Memory:
    """Of these processes together."""
    sizes = [_sizes(pid) for pid in pids]
    return Memory(sum(size.get("Rss", 0.0) for size in sizes), sum(size.get("Pss", 0.0) for size in sizes), len(pids))


def cpu_s(pid: int | None) -> float:
    """CPU seconds that a process tree has used, with what has ended in it."""
    used = 0.0
    for process in [] if pid is None else tree(pid):
        try:
            used += sum(map(int, _stat(process)[_WAITED : _WAITED + 2])) / _TICKS
            used += time.clock_gettime(~process << _PID_SHIFT | _USED)
        except OSError:
            continue  # ended meanwhile: its parent has its time
    return used


def _stat(pid: int) -> list[str]:
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def _sizes(pid: int) -> dict[str, float]:
    try:
        lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    except OSError:
        return {}
    return {line.partition(":")[0]: int(line.split()[1]) / 1024 for line in lines[1:]}


def rate(times_ns: list[int], begun_ns: int | None = None) -> float:
    """Return jobs per second from `begun_ns` to the last completion.

    Without it, the time counts from the first completion. That is right only for jobs that take no time: others that
    ran beside the first one would count without their time.
    """
    if begun_ns is None:
        return (len(times_ns) - 1) * 1e9 / (max(times_ns) - min(times_ns))
    return len(times_ns) * 1e9 / (max(times_ns) - begun_ns)


def percentile(values: list[float], share: float) -> float:
    """The value below which this share lies."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(len(ordered) * share))]


def spread(values: list[float], digits: int = 0) -> str:
    """`median (min-max)`, of one value that alone; a dash for nothing."""
    if not values:
        return "-"
    middle = statistics.median(values)
    if len(values) == 1:
        return f"{middle:,.{digits}f}"
    return f"{middle:,.{digits}f} ({min(values):,.{digits}f}-{max(values):,.{digits}f})"


def marked(cell: str, *, is_loss: bool) -> str:
    """Return a table's cell, with a mark if callboard is behind there."""
    return f"▼ {cell}" if is_loss else cell


def digits_for(values: list[float]) -> int:
    """Return how many decimals show at least two digits of these values."""
    return sum(min(values, default=0) < bound for bound in (10, 1))


def table(head: list[str], rows: list[list[str]]) -> str:
    """A Markdown table."""
    lines = ["| " + " | ".join(head) + " |", "|" + "---|" * len(head)]
    lines += ["| " + " | ".join(row) + " |" for row in rows]
    return "\n".join(lines)
