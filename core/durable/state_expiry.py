"""The expiry of entity states that have not changed for their retention.

A state has no timestamp. So while a rule is set, the leader pages through all states now and then, and records in a
`state_age` entry when it first saw each version. That costs jobs nothing, and covers states from before the rule.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable.state import drops
from callboard.core.kv.kinds import STATE
from callboard.core.kv.values import NUMBER_MAX, ByIds, Change, Drop, Expect, InList, Put
from callboard.core.leader.stored_retention import LEADER_LIST, RETENTION
from callboard.core.limits.stored_admission import job_with_turn

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch
    from callboard.core.storage.retention import RetentionSettings

STATE_AGE: Final = "state_age"
"""The entry kind. Its id is a digest of the key, and its position is the state's."""
_CURSOR: Final = "states"
"""The id of the entry with the position of the next page. Its own position is the time when the last pass ended."""
ASK_CURSOR: Final = ByIds(RETENTION, (_CURSOR,))
_PAGE: Final = 20
_ORPHANS_MAX: Final = 500
_PASSES_PER_AGE: Final = 4
_INTERVAL_MAX_S: Final = 86_400.0


class Expired(NamedTuple):
    """The number of states that one page removed, and whether the pass goes on."""

    states: int = 0
    more: bool = False


def expire_states(
    store: JobStore, epoch: Epoch, settings: RetentionSettings, cursor: Sequence[KvEntry], now_ms: int
) -> Expired:
    """Check the next page of states if a pass is due. `cursor` is the answer to ASK_CURSOR."""
    ages = [rule.state_s for rule in (*settings.queues.values(), *settings.keys.values()) if rule.state_s]
    first = _number(cursor[0].data) if cursor else 0
    interval_s = min(min(ages, default=0.0) / _PASSES_PER_AGE, _INTERVAL_MAX_S)
    if not (ages or cursor) or (cursor and not first and abs(now_ms - cursor[0].position) < interval_s * 1000):
        return Expired()
    # Without a rule, one last pass removes all ages.
    states, seen, last = _read_page(store, first if ages else 0, with_states=bool(ages))
    writes: list[Put | Drop] = []
    expired: list[Change] = []
    for state in states:
        if (age_s := settings.state_age_s(state.id)) is None:
            continue
        name = sha256(state.id.encode(errors="surrogatepass")).hexdigest()[:32]
        version, _, since_ms = seen.pop(name, b"").partition(b" ")
        if version != b"%d" % state.version or not _number(since_ms):
            writes.append(Put(STATE_AGE, name, b"%d %d" % (state.version, now_ms), position=state.position))
        elif now_ms - _number(since_ms) >= age_s * 1000 and job_with_turn(store, state.id) is None:
            expired.append(Change([*drops(state.id), Drop(STATE_AGE, name)], [Expect(STATE, state.id, state.version)]))
    more = last < NUMBER_MAX
    writes += [Drop(STATE_AGE, name) for name in seen]
    writes.append(
        Put(RETENTION, _CURSOR, b"%d" % (last + 1 if more else 0), LEADER_LIST, now_ms)
        if ages or more
        else Drop(RETENTION, _CURSOR)
    )
    return Expired(sum(store.apply_changes([*expired, Change(writes)], epoch).done[:-1]), more)


def _read_page(store: JobStore, first: int, *, with_states: bool) -> tuple[list[KvEntry], dict[str, bytes], int]:
    """Return the states and the ages from position `first` on, and the position up to which both are complete."""
    limit = _PAGE
    while True:
        states = store.read_entries([InList(STATE, limit=limit, first=first)]).entries[0] if with_states else ()
        last = states[-1].position - 1 if states and len(states) == limit else NUMBER_MAX
        (seen,) = store.read_entries([InList(STATE_AGE, "", limit + _ORPHANS_MAX, first, last)]).entries
        last = seen[-1].position - 1 if len(seen) == limit + _ORPHANS_MAX else last
        if last >= first:
            return (
                [one for one in states if one.position <= last],
                {one.id: one.data for one in seen if one.position <= last},
                last,
            )
        limit *= 2  # a whole page has one position


def _number(data: bytes) -> int:
    return min(int(data[:16]), NUMBER_MAX) if data.isdigit() else 0
