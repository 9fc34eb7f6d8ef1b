"""What batches do when their node stops, or when a call can't be stopped."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.runs.batch_host import batch_host
from callboard.core.execution.stop_signal import stop_sign

if TYPE_CHECKING:
    from callboard.core.execution.batching import BatchQueue

_NODE_CHECK_S: Final = 0.25


def next_check_s(queue: BatchQueue, now_s: float) -> float | None:
    """Return the time until a batch may be due, or None if no request waits. A stopping node waits for no items."""
    delay_s = queue.delay_s(now_s)
    if not delay_s or (sign := stop_sign()) is None:
        return delay_s
    if sign.seen(0):
        queue.flush(now_s)
        return 0.0
    return min(delay_s, _NODE_CHECK_S)


def describe_hung(name: str) -> str:
    """Return the reason for replacing a process whose batched function hangs."""
    return f"a call of the batched function {name} that can't be stopped"


def give_up(queue: BatchQueue, name: str) -> None:
    """Have this process replaced, and then send the jobs behind a hung call to the next one."""
    if batch_host.replace_process is not None:
        batch_host.replace_process(describe_hung(name))
        queue.give_up(time.monotonic())
