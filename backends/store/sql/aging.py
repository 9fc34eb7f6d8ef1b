"""How a queue weighs waiting against priority."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.checks import seconds
from callboard.core.storage.placement import AGING_STRICT_S, Placed, ready_spot
from callboard.core.storage.wait_lists import ALONE

from .columns import storable
from .tx import Part

if TYPE_CHECKING:
    from datetime import timedelta

_BATCH_ROWS: Final = 2_000


class AgingPart(Part):
    """Aging by queue: beyond the port, for stores that keep ranks."""

    def set_aging(self, queue: str, aging_s: float | timedelta | None) -> int:
        """Set how many seconds of waiting make up for one step of priority, and rank the ready jobs anew.

        In transactions of 2,000 runs each: for a moment some are ranked by the old setting, none is left out. Other
        jobs get their rank when they become ready.

        Args:
            queue: the queue; it need not have jobs yet.
            aging_s: 0 is first come, first served; None is the store's own setting.

        Returns:
            How many jobs were ranked anew.

        Raises:
            InvalidArgument: Raised when aging_s is below 0 or above ten years.
        """
        aging_ms = None if aging_s is None else round(min(seconds(aging_s, "aging_s"), AGING_STRICT_S) * 1000)
        with self._act(durable=True) as tx:
            tx.many("node.know_queue", [(queue,)])
            tx.run("aging.set_aging", aging_ms, queue)
            last = tx.run("operator.last_pack").fetchone()[0]
        ranked = pack = till = 0
        while True:
            with self._act() as tx:
                rows = tx.run("aging.ready_after", pack, last, queue, ALONE + queue, _BATCH_ROWS, till).fetchall()
                tx.many("changes.move", [
                    (row[3], storable(ready_spot(Placed(queue, *row[4:]), tx.aging_s(queue)).place), *row[:3])
                    for row in rows])
            ranked += int(sum(row[2] - row[1] for row in rows))
            if len(rows) < _BATCH_ROWS:
                return ranked
            pack, _, till = rows[-1][:3]
