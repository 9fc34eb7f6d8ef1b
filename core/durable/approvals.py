"""Approvals: waits for an event that carry a question for a person. `docs/internals/durable.md` has the rules.

| kind | id | list | data |
|---|---|---|---|
| `approval`: the index | job; job and `tenant` | empty; a digest of the tenant | `Asking` |
| `data` | `asking` and the job | job | none: it shows that the index entry is not an earlier job's |
| `data` | `question` and the event's id | job | the question's text and details |
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast
from zlib import crc32

from callboard.core.codec import decode, encode
from callboard.core.durable.events import Receiver, answer_in, event_id, waiter_of
from callboard.core.errors import CodecError, InvalidArgument
from callboard.core.execution.result import decode_result, encode_result
from callboard.core.kv.kinds import APPROVAL, DATA, EVENT
from callboard.core.kv.store import KvStore, entries_by_id
from callboard.core.kv.values import Change, Drop, Expect, InList, Put
from callboard.core.lifecycle import LIVE
from callboard.core.storage.job_states import states_of
from callboard.core.text.printable import quoted, storable

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch

HOOK_PREFIX: Final = "on_approval."
"""The start of the name of a hook's job. Its argument `job_id` is the job that has asked."""
QUESTION_MAX: Final = 500
SWEEP_MAX: Final = 100
_POSITIONS_PER_MS: Final = 1_024  # so that a page seldom ends among equal positions


class Prompt(NamedTuple):
    """A question and its details."""

    question: str
    details: dict[str, Any]

    def pack(self) -> bytes:
        """Encode it for storage. Raises Unserialisable and PayloadTooLarge."""
        return encode_result(list(self), "a question with its details")


def prompt_of(question: object, details: object) -> Prompt | None:
    """Check the arguments of a wait, and return None if it has no question. Raises InvalidArgument."""
    if question is None and details is None:
        return None
    if not isinstance(question, str) or not question.strip() or len(question) > QUESTION_MAX:
        raise InvalidArgument(
            f"question= is a text of 1 to {QUESTION_MAX} characters, not {quoted(question)}; more "
            "goes into its details="
        )
    named = cast("dict[Any, Any]", {} if details is None else details)
    if not isinstance(details, dict | None) or not all(isinstance(name, str) for name in named):
        raise InvalidArgument('details= is a dict of plain data by name, such as {"order": 60}')
    return Prompt(storable(question), dict(named))


def question_id(job_id: str, name: str) -> str:
    """Return the id of the entry that holds a wait's question."""
    return f"question {event_id(job_id, name)}"


def copy_questions(store: KvStore, job_id: str, fork_id: str, names: Iterable[str]) -> list[Put]:
    """Return the writes that give a fork the questions of these waits."""
    ids = {question_id(job_id, name): question_id(fork_id, name) for name in names}
    return [Put(DATA, ids[entry.id], entry.data, fork_id) for entry in entries_by_id(store, DATA, list(ids)).values()]


def prompt_in(entry: KvEntry) -> Prompt:
    """Decode a question. Raises CodecError."""
    match decode_result(entry.data):
        case [str(question), {**details}, *_]:
            return Prompt(question, cast("dict[str, Any]", details))
        case _:
            raise CodecError(f"a question of job {entry.list_name} can't be read: another program has written it")


class Asked(NamedTuple):
    """A wait that has a question. `name` is its event's."""

    job_id: str
    name: str
    since_ms: int
    until_ms: int | None


class Asking(NamedTuple):
    """A job's waits with questions, and the mailboxes at which it takes answers, its own first."""

    mailbox_ids: Sequence[str] = ()
    waits: Sequence[Asked] = ()

    def pack(self) -> bytes:
        """Encode it for storage; without waits, that is empty."""
        return encode([list(self.mailbox_ids), [list(one[1:]) for one in self.waits]]) if self.waits else b""


def asking_in(job_id: str, data: bytes | None) -> Asking:
    """Decode an `Asking`. It is empty if it is malformed, or is the copy that a fork has of another job's."""
    try:
        mailbox_ids, waits, *_ = cast("list[Any]", decode(data or b""))
        found = Asking(
            [str(mailbox_id) for mailbox_id in mailbox_ids],
            [
                Asked(job_id, str(name), int(since_ms), None if until_ms is None else int(until_ms))
                for name, since_ms, until_ms, *_ in waits
            ],
        )
    except CodecError, TypeError, ValueError, OverflowError:
        return Asking()
    return found if found.mailbox_ids[:1] == [job_id] else Asking()


def index_writes(asking: Asking, tenant: str | None) -> Sequence[Put | Drop]:
    """Return the writes by which a run lists its job, or takes it off the list."""
    job_id, data = asking.mailbox_ids[0], asking.pack()
    if not data:
        return drops(job_id)
    since_ms = min(one.since_ms for one in asking.waits)
    position = since_ms * _POSITIONS_PER_MS + crc32(job_id.encode()) % _POSITIONS_PER_MS
    puts = [Put(DATA, _marker_id(job_id), b"", job_id), Put(APPROVAL, job_id, data, position=position)]
    return puts if tenant is None else [*puts, Put(APPROVAL, f"{job_id} tenant", data, _list_of(tenant), position)]


def drops(job_id: str) -> list[Drop]:
    """Return the deletions that take a job off the list."""
    return [Drop(APPROVAL, job_id), Drop(APPROVAL, f"{job_id} tenant"), Drop(DATA, _marker_id(job_id))]


def _marker_id(job_id: str) -> str:
    return f"asking {job_id}"


def _list_of(tenant: str | None) -> str:
    return "" if tenant is None else sha256(tenant.encode(errors="surrogatepass")).hexdigest()[:32]


def index_page(store: KvStore, tenant: str | None, first: int, limit: int) -> tuple[Sequence[KvEntry], int | None]:
    """Return about `limit` index entries from a position on, oldest first, and the next page's position, if any."""
    while len(entries := store.read_entries([InList(APPROVAL, _list_of(tenant), limit + 1, first)]).entries[0]) > limit:
        if page := [entry for entry in entries if entry.position < entries[-1].position]:
            return page, entries[-1].position
        limit *= 2
    return entries, None


def _of_live_jobs(store: JobStore, entries: Sequence[KvEntry]) -> list[KvEntry]:
    states = states_of(store, [waiter_of(entry) for entry in entries])
    marked = entries_by_id(store, DATA, [_marker_id(job_id) for job_id, state in states.items() if state in LIVE])
    return [entry for entry in entries if _marker_id(waiter_of(entry)) in marked]


def open_waits(store: JobStore, entries: Sequence[KvEntry]) -> list[Asked]:
    """Return the waits of these index entries that have a live job, time left, and no answer."""
    askings = [asking_in(waiter_of(entry), entry.data) for entry in _of_live_jobs(store, entries)]
    now_ms = store.store_now_ms() if askings else 0
    waits = [
        (one, mailbox_ids)
        for mailbox_ids, each in askings
        for one in each
        if one.until_ms is None or one.until_ms > now_ms
    ]
    events = entries_by_id(
        store, EVENT, list({event_id(mailbox_id, one.name) for one, mailbox_ids in waits for mailbox_id in mailbox_ids})
    )
    return [
        one
        for one, mailbox_ids in waits
        if not any(_is_answered_at(mailbox_id, one, mailbox_ids, events) for mailbox_id in mailbox_ids)
    ]


def _is_answered_at(mailbox_id: str, wait: Asked, mailbox_ids: Sequence[str], events: Mapping[str, KvEntry]) -> bool:
    if (entry := events.get(event_id(mailbox_id, wait.name))) is None:
        return False
    try:
        answer = answer_in(entry)
    except CodecError:  # without the payload key
        return mailbox_id == wait.job_id
    return answer.result is not None and not Receiver(wait.job_id, mailbox_ids).other_owner(answer)


def sweep(store: JobStore, epoch: Epoch, first: int) -> tuple[int, bool]:
    """Take the ended jobs of one page off the list. Return the next position or 0, and whether there were any."""
    entries, after = index_page(store, None, first, SWEEP_MAX)
    live = set(_of_live_jobs(store, entries))
    if ended := [Change(drops(one.id), [Expect(APPROVAL, one.id, one.version)]) for one in entries if one not in live]:
        store.apply_changes(ended, epoch)
    return after or 0, bool(ended)
