"""Events and the jobs that wait for them, as three kinds of entries. `docs/internals/durable.md` has the rules.

Events go to the mailbox (`box`) of a workflow, or of a job outside any workflow. A mailbox has its owner's id.

| kind | id | list | position | data |
|---|---|---|---|---|
| `event` | box and name | box | its arrival time | name, and the value or None for a timeout |
| `awaits` | job | box; the child's id; its own id, if it only sleeps | its deadline | kind, name, start time |
| `wakes`: a request to the leader | the event's | | its due time | box, name, number of postponements |

A job that waits for several things has further `awaits`, whose ids are the job's and a number.
"""

from __future__ import annotations

from enum import IntEnum
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, cast

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError, NotFound
from callboard.core.execution.result import RESULT_MAX_BYTES, decode_result, encode_result
from callboard.core.execution.steps import step_name
from callboard.core.kv.job_states import in_parts
from callboard.core.kv.runs import AWAITS, EVENT, SAGA_CHECK_MS, TOPIC, WAKES, put_saga
from callboard.core.kv.values import ABSENT, NUMBER_MAX, ByIds, Change, Drop, Expect, InList, Move, Put
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import JobState
from callboard.core.storage.ids import flow_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry

AWAITED_MAX: Final = 2_000
"""The maximum number of `awaits` entries of one job."""
CHILD: Final = "run-of-job."
"""The id prefix of child workflows. The leader wakes the parent job when they end."""
_NO_DEADLINE: Final = NUMBER_MAX >> 1
_EVENT_MAX_BYTES: Final = RESULT_MAX_BYTES + 1024  # with its name


class EventStore(Protocol):
    """The operation that events need in addition to `KvStore`."""

    def job_states(self, job_ids: Sequence[str]) -> Mapping[str, JobState]:
        """Return the jobs' states, as `OperatorStore.job_states` does."""
        ...


class Joining(Protocol):
    """A store that can join the caller's transaction."""

    def claim_within(self, puts: Sequence[Put], connection: object, *, rings: str) -> bool:
        """Write the entries unless the first one exists. Return True if they were written."""
        ...

    def state_within(self, job_id: str, connection: object) -> JobState | None:
        """Return a job's state as seen by the transaction, which may have pushed it; None if there is no such job."""
        ...


class WaitKind(IntEnum):
    """The kind of a job's wait. The numbers are stored, so they never change."""

    TIME = 0
    EVENT = 1
    JOB = 2


class Awaited(NamedTuple):
    """The wait that a job recorded when it last went to sleep. It may have been woken or cancelled since.

    Attributes:
        name: The name of the sleep, event or child.
        until_ms: The deadline, or None.
        box: The event's mailbox, the child's id, or else the job's own id.
    """

    what: WaitKind
    name: str
    since_ms: int
    until_ms: int | None
    box: str


class Answer(NamedTuple):
    """A stored event.

    Attributes:
        result: Its value as `core/execution/result.py` encodes it, or None if the wait timed out first.
        of_child: It was a child's wait that timed out. Senders are rejected until another job waits for the event.
    """

    name: str
    at_ms: int
    result: bytes | None
    of_child: bool = False

    def value(self, default: Any = None) -> Any:
        """Return the value for `receive`. Raises CodecError."""
        return default if self.result is None else decode_result(self.result)


class Call(NamedTuple):
    """A request to the leader to wake a mailbox's waiters. `name` is the event's, or empty if the owner has ended."""

    box: str
    name: str
    tries: int = 0


def event_id(box: str, name: str) -> str:
    """Return an event's entry id. The name is hashed, since it may have any length and characters."""
    return f"{box} {sha256(name.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"


def answer(box: str, name: str, result: bytes | None, *, of_child: bool = False) -> Change:
    """Return the change that writes an event unless it exists, and requests a wake-up. None records a timeout."""
    note_id = event_id(box, name)
    data = encode([name, result, of_child], max_bytes=_EVENT_MAX_BYTES, what=f"the event {name!r}", flat=True)
    return Change([Put(EVENT, note_id, data, box, from_now=True), put_call(Call(box, name))],
                  [Expect(EVENT, note_id, ABSENT)], rings=[TOPIC])


def put_call(call: Call, after_ms: int = 0) -> Put:
    """Return the write of a wake-up request."""
    return Put(WAKES, event_id(call.box, call.name), encode(list(call)), place=after_ms, from_now=True)


def awaits_id(job_id: str, number: int) -> str:
    """Return the id of one of a job's `awaits` entries."""
    return f"{job_id} {number}" if number else job_id


def waiter_of(note: KvEntry) -> str:
    """Return the id of the job that wrote an `awaits` entry."""
    return note.id.partition(" ")[0]


def put_awaits(job_id: str, awaited: Awaited, number: int = 0, count: int = 1) -> Put:
    """Return the write that records one of a job's `count` waits."""
    data = encode([int(awaited.what), awaited.name, awaited.since_ms, count])
    return Put(AWAITS, awaits_id(job_id, number), data, awaited.box,
               _NO_DEADLINE if awaited.until_ms is None else awaited.until_ms)


def answer_in(note: KvEntry) -> Answer:
    """Decode an `event` entry. Raises CodecError."""
    match decode(note.data, max_bytes=_EVENT_MAX_BYTES):
        case [str(name), bytes() | None as result, *more]:
            return Answer(name, note.place, result, more[:1] == [True])
        case _:
            raise CodecError(f"an event of job {note.line} can't be read: another program has written it")


def awaited_in(note: KvEntry) -> Awaited | None:
    """Decode an `awaits` entry, or return None if another program or a newer version wrote it."""
    match _plain(note):
        case [int(what), str(name), int(since_ms), *_] if what in set(WaitKind):
            return Awaited(WaitKind(what), name, since_ms, None if note.place >= _NO_DEADLINE else note.place,
                           note.line)
        case _:
            return None


def call_in(note: KvEntry) -> Call | None:
    """Decode a `wakes` entry, or return None if it is unreadable."""
    match _plain(note):
        case [str(box), str(name), int(tries), *_] if box:
            return Call(box, name, tries)
        case _:
            return None


def _plain(note: KvEntry) -> Any:
    try:
        return decode(note.data)
    except CodecError:
        return None


def awaited_by(store: KvStore, job_ids: Sequence[str]) -> dict[str, Awaited]:
    """Return the recorded wait of each of these jobs that has one."""
    return _awaited(*store.notes([ByIds(AWAITS, job_ids)]).notes)


def awaited_at(store: KvStore, box: str, limit: int) -> dict[str, Awaited]:
    """Return the waits on a mailbox by job id, nearest deadline first."""
    return _awaited(*store.notes([InList(AWAITS, box, limit)]).notes)


def all_awaited_by(store: KvStore, job_ids: Sequence[str], limit: int) -> dict[str, list[Awaited]]:
    """Return the first things that each of these sleeping jobs waits for, and its nearest timer."""
    notes, ids = list(store.notes([ByIds(AWAITS, job_ids)]).notes[0]), list[str]()
    for note in notes:
        match _plain(note):
            case [_, _, _, int(count), *_] if count > 1:
                ids += [awaits_id(note.id, number) for number in {*range(1, min(count, limit)), count - 1}]
            case _:
                pass
    notes += [note for part in in_parts(ids) for note in store.notes([ByIds(AWAITS, part)]).notes[0]]
    found: dict[str, list[Awaited]] = {}
    for note in sorted(notes, key=lambda note: (len(note.id), note.id)):
        if (awaited := awaited_in(note)) is not None:
            found.setdefault(waiter_of(note), []).append(awaited)
    return found


def is_awaited(store: KvStore, box: str, name: str, now_ms: int) -> bool:
    """Return True if a job waits for this event, and its deadline has not passed."""
    return any(_is_for(note, name) for note in store.notes([InList(AWAITS, box, first=now_ms + 1)]).notes[0])


def _is_for(note: KvEntry, name: str) -> bool:
    return (awaited := awaited_in(note)) is not None and awaited[:2] == (WaitKind.EVENT, name)


def _awaited(notes: Sequence[KvEntry]) -> dict[str, Awaited]:
    return {waiter_of(note): found for note in notes if (found := awaited_in(note)) is not None}


def answers_at(store: KvStore, box: str, limit: int) -> list[Answer]:
    """Return a mailbox's events, oldest first. Raises CodecError."""
    return [answer_in(note) for note in store.notes([InList(EVENT, box, limit)]).notes[0]]


def send(store: KvStore, job_id: str, name: str, value: object, connection: object = None) -> bool:
    """Send an event; see `Queue.send`. The store must be an `EventStore` and, with a connection, `Joining`."""
    box = flow_of(job_id)
    result = encode_result(value, f"the value of the event {step_name(name)!r}")
    state = cast("EventStore", store).job_states([box]).get(box)
    if state not in LIVE and connection is not None:
        state = cast("Joining", store).state_within(box, connection) if state in (None, JobState.FORGOTTEN) else state
    if state not in LIVE:
        raise _nobody(box, name, state)
    found = store.notes([ByIds(EVENT, [event_id(box, name)]), InList(AWAITS, box, last=None)])
    given, overdue = found.notes
    if given:
        return False
    # A job past its deadline misses the event even if it has not woken up yet, as in a paused queue.
    late_boxes = {flow_of(waiter_of(note)) for note in overdue if _is_for(note, name)}
    late = box in late_boxes or (bool(late_boxes) and not is_awaited(store, box, name, found.now_ms))
    change = answer(box, name, None if late else result, of_child=late and box not in late_boxes)
    if connection is None:
        return store.note([change], durable=True).done[0] and not late
    puts = [one for one in change.writes if isinstance(one, Put)]
    return cast("Joining", store).claim_within(puts, connection, rings=TOPIC) and not late


def send_and_wake(note: KvEntry, name: str, value: object, now_ms: int) -> Change | None:
    """Return the change that writes an event and wakes this entry's job, if it still waits for that event alone.

    It bypasses the leader, so do not use it for a job with keys, or with children that may wait for the event.
    """
    job_id = note.id
    match _plain(note):
        case [WaitKind.EVENT, awaited, _, 1] if awaited == name and note.line == job_id and note.place > now_ms:
            sent = answer(job_id, name, encode_result(value, f"the value of the event {name!r}"))
            return Change([sent.writes[0], Drop(AWAITS, job_id), put_saga(job_id, SAGA_CHECK_MS)],
                          [*sent.expects, Expect(AWAITS, job_id, note.version)],
                          moves=[Move(job_id, Event.WAKE, needed=True)], owner=job_id)
        case _:
            return None


def _nobody(box: str, name: str, state: JobState | None) -> NotFound:
    if state in (None, JobState.FORGOTTEN):
        return NotFound(f"no job has the id {box!r}, so nobody gets the event {name!r}: it was never pushed here, or "
                        "was pruned, purged or forgotten", box)
    how = {JobState.COMPLETED: "has completed", JobState.CANCELLED: "was cancelled"}.get(
        state, "has failed permanently (after `callboard failed retry` it takes events again)")
    return NotFound(f"job {box} {how}, so nobody gets the event {name!r}", box)
