"""The garbage collector's settings in a node's process."""

from __future__ import annotations

import gc
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Generator

_START_THRESHOLD: Final = 200_000
"""More new objects than a start makes. A start that waits for long, and makes garbage meanwhile, still collects it."""
_THRESHOLDS: Final = (20_000, 20, 20)


@contextmanager
def long_lived_objects() -> Generator[None]:
    """Put off collections in a part of a node's start, and freeze its objects if it succeeds: they live until exit."""
    before = gc.get_threshold()
    gc.set_threshold(_START_THRESHOLD)
    try:
        yield
        gc.freeze()
    finally:
        gc.set_threshold(*before)


def collect_rarely() -> None:
    """Run the garbage collector less often.

    The process runs only the node, which creates few cycles. With the frozen objects, this saves 5 % of a job's CPU.
    """
    gc.set_threshold(*_THRESHOLDS)
