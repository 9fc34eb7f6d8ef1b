"""Events, and who waits for them: three kinds of notes. `docs/internals/durable.md` has the rules.

Events lie in a box: that of a workflow, or of a job that is in none. The box has its id.

| kind | id | line | place | data |
|---|---|---|---|---|
| `event` | box and name | box | when it came | name, and the value or nothing: the deadline was first |
| `awaits` | job | box; the job that it ran; its own id, if it only sleeps | its deadline | for what, name, since when |
| `wakes`: a call for the leader | as of the event | | when to see to it | box, name, how often it was put off |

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
"""Notes of what one job waits for."""
CHILD: Final = "run-of-job."
"""Begins the ids of workflows that a job runs: the leader calls for that job when they end."""
_NO_DEADLINE: Final = NUMBER_MAX >> 1
_EVENT_MAX_BYTES: Final = RESULT_MAX_BYTES + 1024  # with its name


class EventStore(Protocol):
    """Beside `KvStore`."""

    def job_states(self, job_ids: Sequence[str]) -> Mapping[str, JobState]:
        """`OperatorStore.job_states`."""
        ...


class Joining(Protocol):
    """A store that takes part in a transaction of the caller's own."""

    def claim_within(self, puts: Sequence[Put], connection: object, *, rings: str) -> bool:
        """Put these notes unless the first one is there; whether they were put."""
        ...

    def state_within(self, job_id: str, connection: object) -> JobState | None:
        """A job's state as that transaction sees it, which may have pushed it; None: there is no such job."""
        ...


class WaitKind(IntEnum):
    """What a job waits for. The numbers are stored, so they never change."""

    TIME = 0
    EVENT = 1
    JOB = 2


class Awaited(NamedTuple):
    """What a job said when it last went to sleep. It may have been woken or cancelled since.

    Attributes:
        name: of the sleep, the event or the run.
        until_ms: None: without a deadline.
        box: the event's; the id of the job that it runs; else its own id.
    """

    what: WaitKind
    name: str
    since_ms: int
    until_ms: int | None
    box: str


class Answer(NamedTuple):
    """An event.

    Attributes:
        result: its value, as `core/execution/result.py` has it; None: the deadline was first.
        of_child: that deadline was a child's. It refuses senders, until somebody else waits for the event.
    """

    name: str
    at_ms: int
    result: bytes | None
    of_child: bool = False

    def value(self, default: Any = None) -> Any:
        """What `receive` returns. Raises CodecError."""
        return default if self.result is None else decode_result(self.result)


class Call(NamedTuple):
    """Somebody in this box may have to be woken. The name is the event's; empty: the box itself has ended."""

    box: str
    name: str
    tries: int = 0


def event_id(box: str, name: str) -> str:
    """Of one length whatever the name is, which may have any characters."""
    return f"{box} {sha256(name.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"


def answer(box: str, name: str, result: bytes | None, *, of_child: bool = False) -> Change:
    """Write an event where there is none, and call for who waits; None: the deadline."""
    note_id = event_id(box, name)
    data = encode([name, result, of_child], max_bytes=_EVENT_MAX_BYTES, what=f"the event {name!r}", flat=True)
    return Change([Put(EVENT, note_id, data, box, from_now=True), put_call(Call(box, name))],
                  [Expect(EVENT, note_id, ABSENT)], rings=[TOPIC])


def put_call(call: Call, after_ms: int = 0) -> Put:
    """The note of a call."""
    return Put(WAKES, event_id(call.box, call.name), encode(list(call)), place=after_ms, from_now=True)


def awaits_id(job_id: str, number: int) -> str:
    """Return the id of one of the notes that say what a job waits for."""
    return f"{job_id} {number}" if number else job_id


def waiter_of(note: KvEntry) -> str:
    """Return the id of the job that has written such a note."""
    return note.id.partition(" ")[0]


def put_awaits(job_id: str, awaited: Awaited, number: int = 0, count: int = 1) -> Put:
    """Return the note of one of the `count` things that a job waits for."""
    data = encode([int(awaited.what), awaited.name, awaited.since_ms, count])
    return Put(AWAITS, awaits_id(job_id, number), data, awaited.box,
               _NO_DEADLINE if awaited.until_ms is None else awaited.until_ms)


def answer_in(note: KvEntry) -> Answer:
    """What an event's note says. Raises CodecError."""
    match decode(note.data, max_bytes=_EVENT_MAX_BYTES):
        case [str(name), bytes() | None as result, *more]:
            return Answer(name, note.place, result, more[:1] == [True])
        case _:
            raise CodecError(f"an event of job {note.line} can't be read: another program has written it")


def awaited_in(note: KvEntry) -> Awaited | None:
    """What the note of who waits says; None: another program, or a newer version, has written it."""
    match _plain(note):
        case [int(what), str(name), int(since_ms), *_] if what in set(WaitKind):
            return Awaited(WaitKind(what), name, since_ms, None if note.place >= _NO_DEADLINE else note.place,
                           note.line)
        case _:
            return None


def call_in(note: KvEntry) -> Call | None:
    """What a call says; None: as above."""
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
    """What those of these jobs wait for that have said so."""
    return _awaited(*store.notes([ByIds(AWAITS, job_ids)]).notes)


def awaited_at(store: KvStore, box: str, limit: int) -> dict[str, Awaited]:
    """The same of the jobs that wait at a box, the nearest deadline first."""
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
    """The events of a box, oldest first. Raises CodecError."""
    return [answer_in(note) for note in store.notes([InList(EVENT, box, limit)]).notes[0]]


def send(store: KvStore, job_id: str, name: str, value: object, connection: object = None) -> bool:
    """See `Queue.send`. The store is an `EventStore`, and with a connection a `Joining` one."""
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
    # Who has not woken up yet, as in a paused queue, goes on without it all the same.
    late_boxes = {flow_of(waiter_of(note)) for note in overdue if _is_for(note, name)}
    late = box in late_boxes or (bool(late_boxes) and not is_awaited(store, box, name, found.now_ms))
    change = answer(box, name, None if late else result, of_child=late and box not in late_boxes)
    if connection is None:
        return store.note([change], durable=True).done[0] and not late
    puts = [one for one in change.writes if isinstance(one, Put)]
    return cast("Joining", store).claim_within(puts, connection, rings=TOPIC) and not late


def send_and_wake(note: KvEntry, name: str, value: object, now_ms: int) -> Change | None:
    """Return the change that writes an event and wakes the job of this note, if that still waits for it alone.

    It leaves no call for the leader. So it is not for a job with keys, or with children that may wait for the event.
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
        state, "has failed for good (after `callboard failed retry` it takes events again)")
    return NotFound(f"job {box} {how}, so nobody gets the event {name!r}", box)
