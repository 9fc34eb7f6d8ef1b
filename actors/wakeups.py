"""The leader's part in events: it wakes who waits for them; `core/leader/wakeups.py` decides whom."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.kv.admission import holds_of
from callboard.core.kv.events import call_in, put_call, waiter_of
from callboard.core.kv.job_states import in_parts, states_of
from callboard.core.kv.runs import AWAITS, WAKES
from callboard.core.kv.values import Change, Drop, InLine
from callboard.core.leader.wakeups import Seen, called, calls_for_parents, settled, stays, wake_up
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import Note
    from callboard.core.ports import FlowStore
    from callboard.core.records import Epoch, News


class Woken(NamedTuple):
    """What one round did; as `actors.flows.Advanced`."""

    ready: int = 0
    goes_on: bool = False
    next_s: float | None = None


def call_parents(store: FlowStore, epoch: Epoch, news: Sequence[News]) -> bool:
    """Before these news are heard and gone: note the calls that follow from them. Whether there are any."""
    if calls := calls_for_parents(news):
        store.note([Change([put_call(call) for call in calls])], epoch)
    return bool(calls)


def wake(store: FlowStore, epoch: Epoch, notes: Sequence[Note], now_ms: int) -> Woken:
    """See to those of these calls that are due. Raises as the leader's acts."""
    due = [note for note in notes if note.place <= now_ms]
    if not due:
        return Woken(next_s=(notes[0].place - now_ms) / 1000 if notes else None)
    calls = {note: call for note in due if (call := call_in(note)) is not None}
    boxes = list(dict.fromkeys(call.box for call in calls.values()))
    waiting = dict(zip(boxes, store.notes([InLine(AWAITS, box) for box in boxes]).notes, strict=True))
    meant = {note: called(call, waiting[call.box]) for note, call in calls.items()}
    sleepers = {waiter_of(one): one for some in meant.values() for one in some}
    seen = _seen(store, list(dict.fromkeys([*boxes, *sleepers])), now_ms)
    orders = {job_id: change for job_id, one in sleepers.items() if (change := wake_up(one, seen)) is not None}
    ready, refused = 0, set[str]()
    for part in in_parts(list(orders)):
        noted = store.note([orders[job_id] for job_id in part], epoch)
        ready += noted.ready
        refused.update(job_id for job_id, done in zip(part, noted.done, strict=True) if not done)
    store.note([Change([Drop(WAKES, note.id) for note in due if note not in calls]), *(
        settled(note, call, seen, again=stays(list(map(waiter_of, meant[note])), refused, seen))
        for note, call in calls.items())], epoch)
    return Woken(ready, goes_on=True)


def _seen(store: FlowStore, job_ids: Sequence[str], now_ms: int) -> Seen:
    states = states_of(store, job_ids)
    delayed = [job_id for job_id, state in states.items() if state is JobState.DELAYED]
    holders = holds_of(store, delayed)
    return Seen(now_ms, states, holders)
