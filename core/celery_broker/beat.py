"""The lease that lets one node run an app's beat, and the record of the ticks that were sent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.celery_broker.names import digest, escape
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, Put

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.records import NewJob

BEAT: Final = "celery_beat"
_TICKS_MAX: Final = 100_000


class Term(NamedTuple):
    """One node's time as the beat of an app. Its writes take effect only until another term begins."""

    app: str
    version: int

    def write(self, store: KvStore, writes: Sequence[Put | Drop], jobs: Sequence[NewJob] = ()) -> bool:
        """Write entries and push jobs atomically. Return False if the term is over. Raises Conflict for a known id."""
        change = Change(writes, [Expect(BEAT, f"term {self.app}", self.version)], jobs=jobs, fresh=bool(jobs))
        return store.apply_changes([change], durable=True).done[0]

    def renew(self, store: KvStore, ttl_s: float) -> bool:
        """Make the lease end this long from now. Return False if the term is over."""
        return self.write(store, [_lease(self.app, ttl_s)])

    def tick_id(self, entry: str) -> str:
        """Return the id of the record of a schedule entry."""
        return f"tick {self.app} {digest(entry)}"

    def tick(self, entry: str, at_us: int) -> Put:
        """Return the write that records an entry's last run."""
        return Put(BEAT, self.tick_id(entry), b"", self.app, at_us)

    def read_ticks(self, store: KvStore) -> dict[str, int]:
        """Return the recorded last runs by `tick_id`, in microseconds since 1970."""
        return {one.id: one.position for one in store.read_entries([InList(BEAT, self.app, _TICKS_MAX)]).entries[0]}


def acquire(store: KvStore, app: str, node: str, ttl_s: float) -> Term | None:
    """Begin a term, unless another node's lease lasts."""
    app = escape(app)
    lease = _lease(app, ttl_s)
    found = store.read_entries([ByIds(BEAT, [lease.id])])
    (held,) = found.entries
    if held and held[0].position > found.now_ms:
        return None
    unchanged = Expect(BEAT, lease.id, held[0].version if held else ABSENT)
    written = store.apply_changes([Change([lease, Put(BEAT, f"term {app}", node.encode())], [unchanged])], durable=True)
    return Term(app, written.version) if written.done[0] else None


def _lease(app: str, ttl_s: float) -> Put:
    return Put(BEAT, f"lease {app}", b"", position=round(ttl_s * 1000), from_now=True)
