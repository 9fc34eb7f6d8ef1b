"""When the completion of a job may wait, so that it shares a write with the pool's next start mark or completion.

A start mark can't wait: it decides whether a node's death counts as a loss of the job. A plain completion can, if
nobody waits for it. The leader would wait for it if slots were scarce, and a client if it awaited the job. A node
learns of such clients only from the store's receipts, so one awaited job ends the batching for a while.
"""

from __future__ import annotations

import math
from collections import deque
from typing import Final

DELAY_MAX_S: Final = 0.05
"""The longest that a completion waits. If its node dies meanwhile, the job runs again."""
_STOCK_MAX: Final = 2
"""A job that has handed its key over waits that long for each prefetched job in line, up to so many."""
AWAITED_S: Final = 60.0
"""The time after an awaited job in which no completion waits."""
STREAM_ENDS: Final = 6
STREAM_S: Final = 0.5
"""With fewer than `STREAM_ENDS` ends in this time, another write is too unlikely to wait for."""
_DENSE_STREAM_S: Final = 0.2
"""The same for at_most_once jobs, which a crash meanwhile fails. They wait only if their writes would delay starts."""


class EndBatching:
    """One pool's recent ends, and the decision that follows from them."""

    def __init__(self) -> None:
        self._ends_s: deque[float] = deque([-math.inf] * STREAM_ENDS, maxlen=STREAM_ENDS)
        self._awaited_s = -math.inf

    def ended(self, now_s: float) -> None:
        """Record that jobs have ended."""
        self._ends_s.append(now_s)

    def awaited(self, now_s: float) -> None:
        """Record that a client was waiting for a job."""
        self._awaited_s = now_s

    def allows(self, held: int, slots: int, now_s: float) -> bool:
        """Return whether completions may wait. `held` includes their jobs, as the store's count does."""
        return 2 * held <= slots and self._is_unawaited_stream(now_s)

    def delay_with_stock_s(self, stock: int, now_s: float, *, at_most_once: bool = False) -> float:
        """Return how long completions may wait while each key holder has `stock` prefetched jobs to follow it."""
        if not stock or not self._is_unawaited_stream(now_s):
            return 0.0
        if at_most_once:
            return DELAY_MAX_S if now_s - self._ends_s[0] <= _DENSE_STREAM_S else 0.0
        return DELAY_MAX_S * min(stock, _STOCK_MAX)

    def _is_unawaited_stream(self, now_s: float) -> bool:
        """Return whether another end is likely to come soon, and no client is likely to wait."""
        return now_s - self._ends_s[0] <= STREAM_S and now_s - self._awaited_s > AWAITED_S
