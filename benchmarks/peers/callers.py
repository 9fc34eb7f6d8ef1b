"""The callers of ../calls.py: each calls, checks the result, and calls again."""

from __future__ import annotations

import asyncio
import itertools
import statistics
import time
import uuid
from collections import defaultdict
from typing import Any

STEPS = 3


async def increment(n: int) -> int:
    """Do the work of a step."""
    return n + 1


async def measure(
    peer: Any, function: str, *, callers: int, duration_s: float, children: int, one_key: bool
) -> dict[str, float]:
    """Begin calls for this long, at least one for each caller, and wait for all. Raise ValueError at a wrong result."""
    call, numbers, prefix = getattr(peer, function), itertools.count(1), uuid.uuid4().hex
    times_s: list[float] = []
    totals: defaultdict[str, list[int]] = defaultdict(list)

    async def keep_calling(key: str) -> None:
        while True:
            n, called_s = next(numbers), time.perf_counter()
            if function == "call_add":
                totals[key].append(await call(key))
            elif function == "call_fanout":
                arguments = list(range(n, n + children))
                _check(await call(arguments), arguments)
            else:
                _check(await call(n), n + STEPS if function == "call_steps" else n)
            times_s.append(time.perf_counter() - called_s)
            if time.perf_counter() - begun_s >= duration_s:
                return

    begun_s, cpu_s = time.perf_counter(), time.process_time()
    await asyncio.gather(*(keep_calling(prefix if one_key else f"{prefix}-{at}") for at in range(callers)))
    took_s, cpu_s = time.perf_counter() - begun_s, time.process_time() - cpu_s
    for seen in totals.values():
        _check(sorted(seen), list(range(1, len(seen) + 1)))
    return {"count": len(times_s), "took_s": took_s, "cpu_s": cpu_s, "p50_ms": statistics.median(times_s) * 1_000}


def _check(result: object, expected: object) -> None:
    if result != expected:
        raise ValueError(f"wrong result: {result!r:.60} instead of {expected!r:.60}")
