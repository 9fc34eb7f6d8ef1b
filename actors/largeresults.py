"""The leader's removal of large results that are over, and don't go with a row of the store."""

from __future__ import annotations

import math
import threading
from typing import TYPE_CHECKING, Final

from callboard.actors.base import DISPATCHER
from callboard.core.errors import QueueError, in_words
from callboard.core.kv import largeends
from callboard.core.kv.large_results import files_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.actors.base import Parts
    from callboard.core.records import Epoch

LOOK_S: Final = 60.0
"""Between two looks that found little."""
_MORE_S: Final = 0.2


class LargeResults:
    """Of one Dispatcher, by its own thread only. Files are removed by another one: no job waits for a slow bucket."""

    def __init__(self, parts: Parts, tags_due: Callable[[], None] = lambda: None) -> None:
        """Nothing is asked yet. `tags_due` hears when a look finds that the index of tags is to be swept."""
        self._tags_due = tags_due
        self._parts = parts
        self._look_at_s = parts.clock.boot_s() + LOOK_S
        self._removing: threading.Thread | None = None

    def remove(self, epoch: Epoch) -> float:
        """One batch, if it is time; in how many seconds to go on where there are more. Raises as a leader's act."""
        now_s = self._parts.clock.boot_s()
        if now_s < self._look_at_s:
            return math.inf
        if self._removing is not None and self._removing.is_alive():
            return 5 * _MORE_S
        self._look_at_s = now_s + LOOK_S  # should it fail, too
        over, more, tags_due = largeends.look(self._parts.store, epoch)
        if tags_due:
            self._tags_due()
        if over:
            self._removing = threading.Thread(target=self._remove_files, args=(over,), name="large-results",
                                              daemon=True)
            self._removing.start()
        if not more:
            return math.inf
        self._look_at_s = now_s
        return _MORE_S

    def _remove_files(self, over: Sequence[largeends.Over]) -> None:
        store, why = self._parts.store, "this node has no CALLBOARD_RESULTS"
        try:
            if (files := files_of(store)) is not None:
                largeends.remove_files(store, files, over)
                return
        except QueueError as error:
            why = in_words(error)
        self._parts.emit(DISPATCHER, "dispatcher.files_stay", files=len(over), error=why)
