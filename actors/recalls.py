"""A Worker's part in `core/kv/recalls.py`: reads which of its jobs a purge or the stop of a key has recalled."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.errors import QueueError
from callboard.core.kv.recalls import recalls_for
from callboard.core.messages import RecallsRead
from callboard.core.records import OutcomeKind

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from callboard.actors.io_thread import IoThread
    from callboard.core.kv.store import KvStore
    from callboard.core.records import Outcome, Token


class Recalls:
    """The recalls of one Worker. At most one read waits for the I/O thread."""

    def __init__(self, store: KvStore, node: str, answer: Callable[[RecallsRead], None]) -> None:
        """Start without recalls. `answer` is called from the I/O thread."""
        self._store = store
        self._node = node
        self._answer = answer
        self._waits = False
        self._purged: set[Token] = set()

    def read(self, io: IoThread) -> None:
        """Read the node's recalls, after the fetches queued so far."""
        if not self._waits:
            self._waits = True
            io.run(self._call)

    def _call(self) -> None:
        self._waits = False
        try:
            found = recalls_for(self._store, self._node)
        except QueueError as error:
            self._answer(RecallsRead(error=str(error)))
            return
        if found:
            self._answer(RecallsRead(tuple(found), tuple(token for token, purges in found.items() if purges)))

    def among(self, message: RecallsRead, held: Container[Token]) -> frozenset[Token]:
        """Return the recalled jobs that this pool holds, and remember which of them are purged."""
        self._purged = {token for token in (*self._purged, *message.purged) if token in held}
        return frozenset(token for token in message.tokens if token in held)

    def applied_to(self, outcome: Outcome) -> Outcome:
        """Return the outcome to report: a purged job that never started is deleted, not released."""
        if outcome.kind is OutcomeKind.HANDED_BACK and outcome.error is None and outcome.held.token in self._purged:
            return outcome._replace(kind=OutcomeKind.PURGED)
        return outcome
