"""Bounds for timeouts that drivers and servers count themselves, so that no clock can be given to them."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

TICK_S = 0.05


@contextmanager
def awake_at_most(limit_s: float) -> Iterator[None]:
    """Fail if the block lasts longer, counted in ticks of a thread beside it: a stall of any length is one tick."""
    ended, ticks = threading.Event(), []

    def count() -> None:
        while not ended.wait(TICK_S):
            ticks.append(TICK_S)

    counter = threading.Thread(target=count, name="ticks")
    counter.start()
    try:
        yield
    finally:
        ended.set()
        counter.join()
    assert sum(ticks) < limit_s, f"it took {sum(ticks):.2f} s without stalls; the limit is {limit_s} s"
