"""The entries of Celery's result backend: results, and the state of chords. An entry's position is its expiry."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.codec import SEALED, decode, encode
from callboard.core.errors import CodecError, PayloadTooLarge, Unsealed
from callboard.core.kv.compare_and_set import decide_and_write
from callboard.core.kv.kinds import CELERY_CHORD, CELERY_RESULT
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, Put, Sweep

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Found, KvEntry
    from callboard.core.records import Epoch

RESULT_MAX_BYTES: Final = 7 << 20
"""The limit of an encoded result. Twice this fits into MariaDB's default packet."""
CHORD_TTL_MS: Final = 30 * 86_400_000
_FOREVER_MS: Final = 1 << 50
_FINAL: Final = b"F"
_OPEN: Final = b"O"
_SWEEP_MS: Final = 5_000
_PAGE: Final = 200
_UNCOUNTED_MAX: Final = 64
"""The number of waiting tasks at which any task counts them."""


def topic_of(key: str) -> str:
    """Return the topic that is notified when a result is written."""
    return f"job-{key}"


def read_results(store: KvStore, keys: Sequence[str]) -> dict[str, bytes]:
    """Return the results that exist and have not expired. Raises Unsealed."""
    results: dict[str, bytes] = {}
    for start in range(0, len(keys), _PAGE):
        found = store.read_entries([ByIds(CELERY_RESULT, keys[start : start + _PAGE])])
        results |= {one.id: _opened(one)[1:] for one in found.entries[0] if one.position > found.now_ms}
    return results


def _opened(entry: KvEntry) -> bytes:
    if entry.data.startswith(SEALED):
        raise Unsealed(f"the result {entry.id!r} can't be read with this process's payload key (CALLBOARD_PAYLOAD_KEY)")
    return entry.data


def _checked(data: bytes) -> bytes:
    if len(data) > RESULT_MAX_BYTES:
        raise PayloadTooLarge(
            f"the result is {len(data):,} bytes encoded, the limit is {RESULT_MAX_BYTES:,}; store "
            "the data elsewhere and return a reference"
        )
    return data


def write_result(store: KvStore, key: str, data: bytes, ttl_s: float | None, *, is_final: bool = False) -> None:
    """Write a result, unless a final one is there. Raises PayloadTooLarge."""
    change = partial(_result_change, key, (_FINAL if is_final else _OPEN) + _checked(data), ttl_s)

    def decide(found: Found) -> tuple[Change | None, None]:
        for entry in found.entries[0]:
            stays = entry.data.startswith(_FINAL) and entry.position > found.now_ms
            return None if stays else change(entry.version), None
        return change(ABSENT), None

    if not store.apply_changes([change(ABSENT)], durable=True).done[0]:
        decide_and_write(store, [ByIds(CELERY_RESULT, [key])], decide, f"the result {key!r}", durable=True)


def write_new_results(store: KvStore, values: Mapping[str, bytes], ttl_s: float | None) -> set[str]:
    """Write small results where there is none, in one transaction. Return the keys that had one."""
    changes = [_result_change(key, _OPEN + data, ttl_s, ABSENT) for key, data in values.items()]
    done = store.apply_changes(changes, durable=True).done
    return {key for key, is_written in zip(values, done, strict=True) if not is_written}


def _result_change(key: str, data: bytes, ttl_s: float | None, version: int) -> Change:
    put = Put(CELERY_RESULT, key, data, position=round(ttl_s * 1000) if ttl_s else _FOREVER_MS, from_now=True)
    return Change([put], [Expect(CELERY_RESULT, key, version)], notify=[topic_of(key)])


def delete_result(store: KvStore, key: str) -> None:
    """Delete a result, if it exists."""
    store.apply_changes([Change([Drop(CELERY_RESULT, key)])], durable=True)


def sweep_results(store: KvStore, epoch: Epoch) -> tuple[bool, bool]:
    """Delete the oldest few seconds of expired results, unread. Return whether more may be due, and any were."""
    found = store.read_entries([InList(CELERY_RESULT, limit=1, last=None)], epoch)
    for oldest in found.entries[0]:
        last_ms = min(oldest.position + _SWEEP_MS, found.now_ms)
        store.apply_changes([Change([Sweep(CELERY_RESULT, last=last_ms)])], epoch)
        return last_ms < found.now_ms, True
    return False, False


class Chord(NamedTuple):
    """The counter of a chord.

    Attributes:
        size: The number of tasks in its header; 0 until the sender knows it.
        added: Tasks that `add_to_chord` has added.
        ended: Tasks that have ended. Each counts once, however often it runs.
        has_failed: Its failure was reported.
        begun_ms: The time of its first write, which tells it from an earlier chord with the same id.
    """

    size: int = 0
    added: int = 0
    ended: int = 0
    has_failed: bool = False
    begun_ms: int = 0

    @property
    def is_complete(self) -> bool:
        """True if all tasks of its header have ended."""
        return self.size > 0 and self.ended >= self.size + self.added


def update_chord(store: KvStore, group: str, update: Callable[[Chord], Chord]) -> Chord:
    """Change a chord's counter atomically, and return it. Raises Conflict."""

    def decide(found: Found) -> tuple[Change, Chord]:
        chord, unchanged = _chord_in(found, group)
        return Change([_put_chord(group, chord := update(chord))], [unchanged]), chord

    return decide_and_write(store, [ByIds(CELERY_CHORD, [group])], decide, f"the chord {group!r}", durable=True)


def add_part(store: KvStore, group: str, task: str, data: bytes) -> Chord | None:
    """Store the outcome of a header's task, and have it counted once. Repeat the call if it was interrupted.

    Return the counter if the chord is complete, and this task is to finish it.
    """
    part = Put(CELERY_CHORD, f"{group} {task}", _checked(data), group, CHORD_TTL_MS, from_now=True)
    marker = Put(CELERY_CHORD, f"{_uncounted(group)} {task}", b"", _uncounted(group), CHORD_TTL_MS, from_now=True)
    if store.apply_changes([Change([part, marker], [Expect(CELERY_CHORD, part.id, ABSENT)])], durable=True).done[0]:
        return _count(store, group, marker.id)
    store.apply_changes([Change([part])], durable=True)
    chord = _count(store, group, None) or read_chord(store, group)
    return chord if chord.is_complete else None


def _count(store: KvStore, group: str, own_marker: str | None) -> Chord | None:
    """Add the marked tasks to the counter, unless a later one will. Without a marker, leave none to others.

    Of the tasks that end together, only the last writes. Whoever has counted reads again, since a task that it had not
    seen may rely on one that it has counted. Return the counter if this has completed it.
    """
    counted: tuple[int, str] | None = None  # the latest marker that this call has counted
    asks = (ByIds(CELERY_CHORD, [group]), InList(CELERY_CHORD, _uncounted(group), _UNCOUNTED_MAX))
    while True:
        found = store.read_entries(asks)
        chord, unchanged = _chord_in(found, group)
        markers = found.entries[1]
        if not markers:
            return None
        latest = max((marker.position, marker.id) for marker in markers)
        is_responsible = own_marker in (None, latest[1]) or (counted is not None and latest <= counted)
        if not is_responsible and len(markers) < _UNCOUNTED_MAX:
            return None
        chord = chord._replace(ended=chord.ended + len(markers))
        drops = [Drop(CELERY_CHORD, marker.id) for marker in markers]
        if store.apply_changes([Change([_put_chord(group, chord), *drops], [unchanged])], durable=True).done[0]:
            if chord.is_complete:
                return chord
            counted = max(latest, counted or latest)


def read_chord(store: KvStore, group: str) -> Chord:
    """Return a chord's counter."""
    return _chord_in(store.read_entries([ByIds(CELERY_CHORD, [group])]), group)[0]


def _uncounted(group: str) -> str:
    """Return the list of the markers of tasks that have ended, and are not in the counter yet."""
    return f"{group}~uncounted"


def read_parts(store: KvStore, group: str, chord: Chord) -> list[bytes] | None:
    """Return the outcomes of a chord's tasks, oldest first, or None if another process has finished the chord."""
    parts, counter = store.read_entries(
        [InList(CELERY_CHORD, group, chord.ended), ByIds(CELERY_CHORD, [group])]
    ).entries
    return [_opened(one) for one in parts] if counter else None


def delete_chord(store: KvStore, group: str) -> None:
    """Delete a chord's counter and outcomes."""
    store.apply_changes([Change([Sweep(CELERY_CHORD, group), Drop(CELERY_CHORD, group)])])


def _put_chord(group: str, chord: Chord) -> Put:
    return Put(CELERY_CHORD, group, encode(chord), position=CHORD_TTL_MS, from_now=True)


def _chord_in(found: Found, group: str) -> tuple[Chord, Expect]:
    for entry in found.entries[0]:
        match decode(entry.data):
            case [int(size), int(added), int(ended), bool(has_failed), int(begun_ms), *_]:
                return Chord(size, added, ended, has_failed, begun_ms), Expect(CELERY_CHORD, group, entry.version)
            case _:
                raise CodecError(f"the counter of chord {group!r} can't be read")
    return Chord(begun_ms=found.now_ms), Expect(CELERY_CHORD, group, ABSENT)
