"""The hour, day or week that a page shows: read once for all who look."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final
from weakref import WeakKeyDictionary

from callboard.core.monitoring.periods import HOUR, SCALES
from callboard.reads.periods import Periods

if TYPE_CHECKING:
    from callboard.core.monitoring.periods import Period, Scale
    from callboard.web.page_context import PageContext
    from callboard.web.snapshot import Kept

_LOCK: Final = threading.Lock()
_READERS: Final[WeakKeyDictionary[Kept, Periods]] = WeakKeyDictionary()
"""One for each board of this process."""


def scale_of(look: PageContext) -> Scale:
    """What `span` in the address says: hour, day or week. Anything else is the hour."""
    return SCALES.get(look.query.get("span", ""), HOUR)


def period_of(look: PageContext, scale: Scale | None = None, last: int | None = None) -> Period:
    """Of this scale, or the address's; until this minute, or the last one that is over. Raises StoreUnavailable."""
    chosen = scale or scale_of(look)
    with _LOCK:
        reader = _READERS.setdefault(look.kept, Periods())
    return look.reads.get(("period", chosen.name, last), lambda: reader.read(look.client.store, chosen, last))
