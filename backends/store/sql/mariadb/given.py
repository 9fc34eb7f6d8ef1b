"""Jobs that pushes gave to a pool: rings have no room for them here, so each ring is one read."""

from __future__ import annotations

import logging
import threading
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store.sql.columns import taken, unpack_queues
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.records import SessionId, TakenJob

_LOG: Final = logging.getLogger(__name__)


class Given:
    """Who hears of one pool's jobs. Tokens grow with each commit: what came after the last one seen is new."""

    def __init__(
        self, read: Callable[..., list[list[Any]]], session: SessionId, pool: str, callback: Callable[[TakenJob], None]
    ) -> None:
        """Begin with what is given from now on; read: runs statements in one look, and gives their rows."""
        self._read = read
        self._session = session
        self._pool = pool
        self._callback = callback
        self._lock = threading.Lock()
        self._last: int | None = None
        with suppress(QueueError):  # what is given until the first ring heals then, as after any ring that is lost
            self._last = self._last_token()

    def fetch(self) -> None:
        """At a ring, from any of the bells' threads."""
        with self._lock:
            try:
                if self._last is None:
                    self._last = self._last_token()
                    return
                given, pools = self._read(
                    ("standing.given", self._session, self._last), ("node.pools_of", self._session))
            except QueueError as error:
                _LOG.debug("jobs that pushes gave to session %d were not read: %s", self._session, error)
                return
            served = {share.queue for pool, queues, *_ in pools if pool == self._pool
                      for share in unpack_queues(queues)}
            for row in given:
                self._last = row[-1]
                if row[3] in served:
                    self._callback(taken(row))

    def _last_token(self) -> int:
        (((last,),),) = self._read(("standing.last_token",))
        return int(last)
