"""The stream of a job: numbered chunks of pieces, and a head. `docs/internals/durable.md` has the rules.

| kind | id | data |
|---|---|---|
| `data` | `stream` and the job | the head |
| `data` | `stream`, the job and a number | the checksum of the chunk before, the run's token, and entries |
"""

from __future__ import annotations

import re
from collections import deque
from enum import Enum, auto
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from zlib import crc32

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError, InvalidArgument, ResultLost, StreamReset
from callboard.core.execution.result import decode_result, encode_result
from callboard.core.execution.run_entries import stream_id
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import Change, Expect, InList, Put

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.records import Token

PIECE_MAX_BYTES: Final = 64 << 10
STREAM_MAX_BYTES: Final = 16 << 20
TRUNCATED: Final = "(truncated)"
"""The step of the piece that says that the stream has reached its limit."""
_CHUNK_BYTES: Final = 64 << 10
_ENTRY_BYTES: Final = 8
_READ_BYTES: Final = 256 << 10
_READ_MAX: Final = 200
_TOPICS: Final = 16
_POSITION: Final = 1 << 40
_ID: Final = re.compile(r"([0-9]{1,9})-([0-9]{1,9})-([0-9a-f]{8})")
REORDERED: Final = (
    "job.emit outside steps gave other values than in an earlier run, so readers now have them behind "
    "the pieces of later steps: emit them in a step, as in job.step(name, job.emit, value)"
)
NOT_REPLAYED: Final = (
    "job.emit was called outside the step {!r} while that ran, and a replay has not repeated those "
    "pieces, so readers have lost them: emit within the step, or in a task that the step starts"
)
REWRITE_MAX_BYTES: Final = 256 << 10
"""The most that is written again to remove pieces. It is one chunk, so that no crash loses a part."""


class Piece(NamedTuple):
    """One value of a job's stream, or a rollback.

    Attributes:
        id: Its position. Give it to `queue.stream(after=)` to resume after this piece.
        step: The name of the step that emitted it; None outside steps.
        value: What the job emitted; None in a rollback.
        rollback: The step's attempt has failed: drop all earlier pieces with this `step`.
    """

    id: str
    step: str | None
    value: Any
    rollback: bool = False


class Entry(NamedTuple):
    """A piece as it is stored. Without data it is a rollback."""

    step: str | None
    data: bytes | None

    @property
    def size_bytes(self) -> int:
        """The size that counts towards the limits."""
        return _ENTRY_BYTES + len(self.step or "") + len(self.data or b"")


class Retraction(Entry):
    """A rollback that is written even if its step is finished."""

    __slots__ = ()


class Head(NamedTuple):
    """The end of a stream.

    Attributes:
        checksum: The last chunk's checksum, which also covers all earlier chunks.
        open_steps: The steps whose pieces may still be rolled back.
    """

    chunks: int = 0
    checksum: int = 0
    size_bytes: int = 0
    open_steps: Sequence[str | None] = ()


class Chunk(NamedTuple):
    """Encoded entries, and the head of the stream that ends with them."""

    data: bytes
    head: Head


def topic_of(job_id: str) -> str:
    """Return the topic that notifies the readers of a job."""
    return f"stream-{crc32(job_id.encode(errors='replace')) % _TOPICS}"


def head_in(data: bytes | None) -> Head:
    """Decode a head. Raises CodecError."""
    found: Any = [0, 0, 0, []] if data is None else decode(data, array_max=len(data))
    match found:
        case [int(chunks), int(checksum), int(size_bytes), list(), *_] if min(chunks, size_bytes) >= 0 and all(
            isinstance(step, str | None) for step in found[3]
        ):
            return Head(chunks, checksum, size_bytes, tuple(found[3]))
        case _:
            raise _unreadable()


def _unreadable() -> CodecError:
    return CodecError("the job's stream can't be read: another program has written it")


# Writing


def entry_of(step: str | None, value: object) -> Entry:
    """Encode a piece. Raises Unserialisable and PayloadTooLarge."""
    return Entry(step, encode_result(value, "what the job emitted", PIECE_MAX_BYTES))


def append(
    head: Head, entries: Iterable[Entry | list[Entry]], token: Token, is_stored: Callable[[str], bool]
) -> list[Chunk]:
    """Return the chunks that append these entries, omitting empty rollbacks and pieces beyond the limit.

    The entries of an inner list go into one chunk.
    """
    open_steps = dict.fromkeys(step for step in head.open_steps if step is None or not is_stored(step))
    chunks: list[Chunk] = []
    taken: list[Entry] = []
    size_bytes = head.size_bytes

    def close() -> Head:
        data = encode([head.checksum, token, taken], flat=True)
        chunks.append(Chunk(data, Head(head.chunks + 1, crc32(data), size_bytes, tuple(open_steps))))
        taken.clear()
        return chunks[-1].head

    def take(entry: Entry) -> None:
        nonlocal size_bytes
        if entry.data is None and (entry.step in open_steps or isinstance(entry, Retraction)):
            open_steps.pop(entry.step, None)
            taken.append(entry)
        elif entry.data is not None and size_bytes <= STREAM_MAX_BYTES:
            size_bytes += entry.size_bytes
            open_steps[entry.step] = None
            taken.append(
                entry
                if size_bytes <= STREAM_MAX_BYTES
                else entry_of(
                    TRUNCATED,
                    {
                        "truncated": (
                            f"the stream has reached its limit of {STREAM_MAX_BYTES >> 20} MiB: the rest is dropped"
                        ),
                    },
                )
            )

    for item in entries:
        for entry in item if isinstance(item, list) else (item,):
            take(entry)
        if size_bytes - head.size_bytes >= _CHUNK_BYTES:
            head = close()
    if taken:
        close()
    return chunks


def put_chunks(run: tuple[str, Token], chunks: Sequence[Chunk], head_version: int) -> Change:
    """Return the change that stores chunks. It expects the head, so a copy that arrives late changes nothing."""
    job_id, head_id = run[0], stream_id(run[0])
    puts = [Put(DATA, f"{head_id} {head.chunks - 1}", data, job_id, _POSITION + head.chunks) for data, head in chunks]
    return Change(
        [*puts, Put(DATA, head_id, encode(chunks[-1].head, flat=True), job_id, _POSITION)],
        [Expect(DATA, head_id, head_version)],
        run=run,
        notify=[topic_of(job_id)],
    )


# Reading


def read_entries(store: KvStore, job_id: str, head: Head) -> list[Entry]:
    """Return all entries of a stream, with their values encoded. Raises CodecError and store errors."""
    entries: list[Entry] = []
    for first in range(1, head.chunks + 1, _READ_MAX):
        for chunk in store.read_entries(
            [InList(DATA, job_id, _READ_MAX, _POSITION + first, _POSITION + head.chunks)]
        ).entries[0]:
            match found := decode(chunk.data, array_max=len(chunk.data)):
                case [_, _, list(), *_]:
                    entries += map(_entry_in, found[2])
                case _:
                    raise _unreadable()
    return entries


class Cursor:
    """The position of one reader."""

    def __init__(self, job_id: str, after: object = None) -> None:
        """Start after the piece with this id, or at the beginning. Raises InvalidArgument."""
        self.job_id = job_id
        self._head = Head()
        self._next = self._skip = 0
        self._checksum = 0  # of the chunk before the next one; while entries are to be skipped, of that one itself
        if after is not None and after != "":
            if not isinstance(after, str) or (found := _ID.fullmatch(after.strip())) is None:
                raise InvalidArgument(f"after= takes the id of a piece, such as '3-0-9f2c01ab', not {after!r:.100}")
            self._next, self._skip, self._checksum = int(found[1]), int(found[2]) + 1, int(found[3], 16)

    @property
    def is_behind(self) -> bool:
        """True if the last read left chunks unread."""
        return self._next < self._head.chunks

    def entry_ids(self) -> list[str]:
        """Return the ids of the head, and of the chunks to read with it."""
        chunks, _, size_bytes, _ = self._head
        count = min(chunks - self._next, _READ_MAX, _READ_BYTES * chunks // max(1, size_bytes))
        head_id = stream_id(self.job_id)
        return [head_id, *(f"{head_id} {self._next + number}" for number in range(max(0, count) + 2))]

    def advance(self, entries: Mapping[str, bytes]) -> list[Piece]:
        """Return the pieces in the entries of `entry_ids`, and move past them. Raises StreamReset and CodecError."""
        head_id, *chunk_ids = self.entry_ids()
        self._head, pieces = head_in(entries.get(head_id)), list[Piece]()
        for chunk_id in chunk_ids[: max(0, self._head.chunks - self._next)]:
            pieces += self._take(entries.get(chunk_id, b"\xc0"))
        if not self.is_behind and (self._skip or (self._next, self._checksum) != self._head[:2]):
            raise self._reset()
        return pieces

    def _take(self, data: bytes) -> list[Piece]:
        checksum, found = crc32(data), decode(data, array_max=len(data))
        match found:
            case [int(before), _, list(), *_]:
                if (checksum if self._skip else before) != self._checksum or self._skip > len(found[2]):
                    raise self._reset()
            case _:
                raise _unreadable()
        pieces = [
            _piece(f"{self._next}-{number}-{checksum:08x}", entry)
            for number, entry in enumerate(found[2][self._skip :], self._skip)
        ]
        self._next, self._skip, self._checksum = self._next + 1, 0, checksum
        return pieces

    def _reset(self) -> StreamReset:
        return StreamReset(
            f"the stream of job {self.job_id} no longer has the piece that was read last: the job was "
            "rerun, or the store has lost writes; drop all pieces and read from the start",
            self.job_id,
        )


def _entry_in(plain: Any) -> Entry:
    match plain:
        case [str() | None as step, bytes() | None as data, *_]:
            return Entry(step, data)
        case _:
            raise _unreadable()


def _piece(piece_id: str, plain: Any) -> Piece:
    step, data = _entry_in(plain)
    try:
        return Piece(piece_id, step, None if data is None else decode_result(data), data is None)
    except ResultLost as error:
        raise _unreadable() from error


# Keeps a stream in order when a replay emits again what the job emitted outside steps. To roll those pieces back and
# append them would move them behind the pieces of finished steps, which are not repeated.


class Mark(Enum):
    """A point in a run after which it repeats no more pieces."""

    NEW_WORK = auto()
    RETURNED = auto()


def visible(entries: Sequence[Entry]) -> list[Entry]:
    """Return the pieces that a reader keeps."""
    rollbacks = {entry.step: number for number, entry in enumerate(entries) if entry.data is None}
    return [entry for number, entry in enumerate(entries) if number > rollbacks.get(entry.step, -1)]


class StreamReplay:
    """The comparison of one run's pieces outside steps with the stored ones.

    Attributes:
        expected: The stored pieces outside steps that this run has yet to repeat.
        is_reordered: True if the order could not be kept.
    """

    def __init__(self, stored: Sequence[Entry] = (), room_bytes: int = 0) -> None:
        """Begin with the stored entries. Nothing is expected unless a step's piece follows one outside steps."""
        self._entries = visible(stored)
        self._room_bytes = min(room_bytes, REWRITE_MAX_BYTES)
        self._trailing = next((n for n, entry in enumerate(reversed(self._entries)) if entry.step is not None), None)
        outside = [entry for entry in self._entries if entry.step is None]
        self.expected = deque(outside if self._trailing not in (None, len(outside)) else ())
        self._repeated = 0
        self.is_reordered = False

    def filter(self, items: Iterable[Entry | Mark]) -> list[Entry | list[Entry]]:
        """Return what to append for these entries of the run. The entries of an inner list must be stored together."""
        result: list[Entry | list[Entry]] = []
        for item in items:
            if self.expected and item == self.expected[0]:
                self.expected.popleft()
                self._repeated += 1
                continue
            if self.expected and self._ends_replay(item):
                result += self._drop_expected()
            if isinstance(item, Entry):
                result.append(item)
                if self.expected:
                    self._entries.append(item)
        return result

    @property
    def _expects_only_trailing(self) -> bool:
        return len(self.expected) <= (self._trailing or 0)

    def _ends_replay(self, item: Entry | Mark) -> bool:
        if isinstance(item, Entry):
            return item.step is None
        return item is Mark.RETURNED or self._expects_only_trailing  # else new code may have added an early step

    def _drop_expected(self) -> Sequence[Entry | list[Entry]]:
        """Remove the pieces that were not repeated. A rollback takes all outside steps, so the others are rewritten."""
        pieces = visible(self._entries)
        outside = [number for number, entry in enumerate(pieces) if entry.step is None]
        stale = set(outside[self._repeated :])
        kept = [entry for number, entry in enumerate(pieces) if number not in stale]
        fits = sum(entry.size_bytes for entry in kept) <= self._room_bytes
        self.is_reordered = not (fits and self._expects_only_trailing)
        self.expected.clear()
        if self.is_reordered:
            return [Entry(None, None), *(entry for entry in kept if entry.step is None)]
        return [[*(Retraction(step, None) for step in dict.fromkeys(entry.step for entry in pieces)), *kept]]
