"""`job.emit`: the buffer of one run's stream, and the thread that writes the buffers of all runs together."""

from __future__ import annotations

import contextvars
import time
from array import array
from collections import deque
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING, Final
from zlib import crc32

from callboard.backends.forks import renew_in_children
from callboard.backends.locks import new_lock
from callboard.backends.store.refusals import StoreClosed
from callboard.backends.threads import started
from callboard.core.durable.history_format import is_result
from callboard.core.durable.streams import (
    NOT_REPLAYED,
    REORDERED,
    STREAM_MAX_BYTES,
    Chunk,
    Entry,
    Head,
    Mark,
    Retraction,
    StreamReplay,
    append,
    entry_of,
    head_in,
    put_chunks,
    read_entries,
)
from callboard.core.errors import StaleToken, StoreUnavailable
from callboard.core.execution.run_entries import stream_id
from callboard.core.kv.groups import SHARES_MAX_BYTES
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ABSENT, ByIds, Change

if TYPE_CHECKING:
    import threading
    from collections.abc import Callable, Generator, Sequence

    from callboard.backends.durable.step_history import StepHistory
    from callboard.core.execution.runs import WarningCode
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore

BUFFER_BYTES: Final = 1 << 20
_WRITE_BYTES: Final = 1 << 20
_PAUSE_MIN_S: Final = 0.005
_PAUSE_MAX_S: Final = 0.1
_PAUSE_PER_CHUNK_S: Final = 0.00005
_RETRY_S: Final = 0.5
_SUMS_MAX: Final = 100_000


class StreamWriter:
    """The stream of one run. Thread-safe.

    Attributes:
        writing: The lock that is held during store calls.
        error: The error that prevents further writes.
    """

    def __init__(
        self, store: JobStore, history: StepHistory, warn: Callable[[WarningCode, str, str], None] | None
    ) -> None:
        """Set up the buffer without reading the store. `warn` reports a replay that changes the order."""
        self.store = store
        self.writing = new_lock()
        self.error: Exception | None = None
        self._history = history
        self._lock = new_lock()
        self._warn = warn
        self._replay = StreamReplay()
        self._entries: list[Entry | Mark] = []
        self._buffered_bytes = 0
        self._first: Head | None = None
        self._chunks: list[Chunk] = []  # all of this run: a store may lose its last writes
        self._stored = self._sent = 0
        self._version = ABSENT
        self._steps: dict[str | None, None] = {}
        self._interrupted: list[str] = []
        self._sums = array("Q", [0])  # of the checksums of the first n pieces outside steps, whatever their order

    @property
    def is_dirty(self) -> bool:
        """True if there is something to write."""
        with self._lock:
            return self._first is None or bool(self._entries) or self.has_chunks

    @property
    def is_full(self) -> bool:
        """True if the job has to wait for the store before it emits more."""
        return self._buffered_bytes >= BUFFER_BYTES

    @property
    def chunks(self) -> int:
        """The number of this run's chunks."""
        return len(self._chunks)

    def emit(self, step: str | None, value: object) -> None:
        """Buffer a piece. Raises Unserialisable and PayloadTooLarge."""
        self._steps[step] = None
        self.add(entry := entry_of(step, value))
        if step is None and len(self._sums) <= _SUMS_MAX:
            with self._lock:
                self._sums.append(self._sums[-1] + crc32(entry.data or b""))

    def emitted_beside(self, steps: Sequence[str]) -> None:
        """Record the pieces outside steps so far: they may come from these running steps, which a replay skips."""
        count = len(self._sums) - 1
        for step in steps:
            self._history.emitted.put(step, (count, self._sums[count]))

    def add(self, *entries: Entry) -> None:
        """Buffer entries, and have them written soon."""
        with self._lock:
            self._entries += entries
            for entry in entries:
                self._buffered_bytes += entry.size_bytes
        _flusher.schedule(self)

    def step_failed(self, step: str, *, interrupted: bool) -> None:
        """Roll a step's pieces back. Those of an interrupted one stay unless the job goes on."""
        if interrupted:
            with self._lock:
                self._interrupted.append(step)
        else:
            self.add(Entry(step, None))

    def retract(self, step: str) -> None:
        """Roll back the pieces of a step, even if it is finished."""
        self.add(Retraction(step, None))

    def _mark(self, mark: Mark) -> None:
        with self._lock:
            if self._first is None or self._replay.expected:
                self._entries.append(mark)

    def go_on(self) -> None:
        """Roll back the pieces of the steps that were interrupted, and those that the replay has not repeated."""
        self._mark(Mark.NEW_WORK)
        with self._lock:
            steps, self._interrupted = self._interrupted, []
        if steps:
            self.add(*(Entry(step, None) for step in steps))

    def returned(self, add_warning: Callable[[WarningCode, str, str], None]) -> None:
        """Roll back the pieces of all steps without a result, such as the losers of a race, and report lost ones."""
        for name in self._history.emitted.names() if self._warn is not None else ():
            count, checksums = self._history.emitted.get(name)
            if self._history.knows(name) and checksums not in self._sums[count : count + 1]:
                add_warning("stream_not_replayed", name, NOT_REPLAYED.format(name))
                break
        self._mark(Mark.RETURNED)
        if steps := [step for step in self._steps.copy() if step is not None and not self._history.knows(step)]:
            self.add(*(Entry(step, None) for step in steps))

    def check(self) -> None:
        """Raise the error that has stopped the writing, if any."""
        if self.error is not None:
            raise self.error

    def flush(self, write_with_step: Callable[[Change], int | None] | None = None) -> bool:
        """Write all that was added so far. Raises StaleToken and store errors.

        `write_with_step` is offered the last change, and returns its version unless it was refused. Return True if
        that has stored it.
        """
        if self.is_dirty:
            with self.writing:
                self.check()
                self.make_chunks()
                while self.has_chunks:
                    change, _ = self.change()
                    if write_with_step and self._sent == len(self._chunks) and (version := write_with_step(change)):
                        self.written(version)
                        return True
                    written = self.store.apply_changes([change], durable=True)
                    self.written(written.version if written.done[0] else None)
        return False

    def begin_flush(self, locks: ExitStack) -> Change | None:
        """Return all that is unwritten as one change, and lock until `written`. Return None if it needs `flush`."""
        if not self.is_dirty:
            return Change()
        if self._buffered_bytes <= SHARES_MAX_BYTES and self.writing.acquire(timeout=_PAUSE_MAX_S):
            locks.callback(self.writing.release)
            with _errors_go_to(self):
                self.check()
                self.make_chunks()
                change = self.change()[0] if self.has_chunks else Change()
                return change if self._sent == len(self._chunks) else None
        return None

    # With `writing` held

    def make_chunks(self) -> None:
        """Encode the buffer. A run's first chunk rolls back what earlier runs have left unfinished."""
        history = self._history
        history.read(self.store)
        first = self._first or self._begin()
        with self._lock:
            head = self._chunks[-1].head if self._chunks else first
            new = append(head, self._replay.filter(self._entries), history.run[1], history.is_stored)
            self._entries = []
            self._chunks += new
            self._count_buffer()
        if self._replay.is_reordered and self._warn is not None:
            self._replay = StreamReplay()
            self._warn("stream_reordered", "emit", REORDERED)

    def _begin(self) -> Head:
        """Prepare the rollbacks of earlier runs' pieces. Those outside steps stay if a finished step's follow them."""
        history = self._history
        head, self._version = _head_and_version(history.stream_head)
        rollbacks = [Entry(step, None) for step in head.open_steps if step is not None and not history.is_stored(step)]
        if None in head.open_steps and any(map(is_result, history.names(""))):
            self._replay = StreamReplay(
                [*read_entries(self.store, history.run[0], head), *rollbacks], STREAM_MAX_BYTES // 2 - head.size_bytes
            )
        with self._lock:
            self._entries[:0] = rollbacks if self._replay.expected else [Entry(step, None) for step in head.open_steps]
            self._first = head
        return head

    def _count_buffer(self) -> None:
        self._buffered_bytes = sum(len(chunk.data) for chunk in self._chunks[self._stored :]) + sum(
            entry.size_bytes for entry in self._entries if isinstance(entry, Entry)
        )

    @property
    def has_chunks(self) -> bool:
        """True if `change` has something to write."""
        return self._stored < len(self._chunks)

    def change(self) -> tuple[Change, int]:
        """Return the next write, and its size in bytes."""
        self._sent, size_bytes = self._stored, 0
        while self._sent < len(self._chunks) and size_bytes < _WRITE_BYTES:
            size_bytes += len(self._chunks[self._sent].data)
            self._sent += 1
        return put_chunks(self._history.run, self._chunks[self._stored : self._sent], self._version), size_bytes

    def written(self, version: int | None) -> None:
        """Record the result of writing `change`; None if it was refused. Raises StaleToken and store errors."""
        if version is None:  # an answer was lost, or a write, or the run is over
            job_id, heads = self._history.run[0], [self._first, *(chunk.head for chunk in self._chunks)]
            (entries,) = self.store.read_entries([ByIds(DATA, [stream_id(job_id)])]).entries
            head, version = _head_and_version(entries)
            if version == self._version or head not in heads:
                self.error = StaleToken(f"job {job_id} has ended or was reassigned: what it emits here is not stored")
                raise self.error
            self._sent = heads.index(head)
        with self._lock:
            self._stored, self._version = self._sent, version
            self._count_buffer()


def _head_and_version(entries: Sequence[KvEntry]) -> tuple[Head, int]:
    return (head_in(entries[0].data), entries[0].version) if entries else (Head(), ABSENT)


class _Flusher:
    """The writer of all buffers in this process. Its thread lives while there is something to write."""

    def __init__(self) -> None:
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        self._lock = new_lock()
        self._due: dict[StreamWriter, None] = {}
        self._thread: threading.Thread | None = None

    def schedule(self, writer: StreamWriter) -> None:
        with self._lock:
            self._due[writer] = None
            if self._thread is None:  # in a context of its own: it works for no single job
                self._thread = contextvars.Context().run(started, self._run, "callboard-emit")

    def _run(self) -> None:
        while writers := self._take():
            begun_s, pause_s, left = time.monotonic(), _RETRY_S, deque(writers)
            with suppress(StoreUnavailable):  # the buffers stay, and a job that has to wait gets this error itself
                while left:
                    _write_some(left)
                # Fewer and larger writes for a slow store, and for a stream that has many chunks already.
                long_s = min(writer.chunks for writer in writers) * _PAUSE_PER_CHUNK_S
                pause_s = min(_PAUSE_MAX_S, max(_PAUSE_MIN_S, long_s, 2 * (time.monotonic() - begun_s)))
            for writer in writers:
                if writer.is_dirty and writer.error is None:
                    self.schedule(writer)
            time.sleep(pause_s)

    def _take(self) -> list[StreamWriter]:
        with self._lock:
            writers, self._due = list(self._due), {}
            if not writers:
                self._thread = None
            return writers


def _write_some(left: deque[StreamWriter]) -> None:
    """Write the first of these streams in one transaction. Raises StoreUnavailable."""
    store, size_bytes, changes = left[0].store, 0, dict[StreamWriter, Change]()
    with ExitStack() as locks:
        while left and left[0].store is store and size_bytes < _WRITE_BYTES:
            writer = left.popleft()
            if writer.error is None and writer.writing.acquire(blocking=False):
                locks.callback(writer.writing.release)
                with _errors_go_to(writer):
                    writer.make_chunks()
                    if writer.has_chunks:
                        changes[writer], more_bytes = writer.change()
                        size_bytes += more_bytes
        if changes:
            with _errors_go_to(*changes):
                written = store.apply_changes(list(changes.values()), durable=True)
                for writer, done in zip(changes, written.done, strict=True):
                    with _errors_go_to(writer):
                        writer.written(written.version if done else None)


@contextmanager
def _errors_go_to(*writers: StreamWriter) -> Generator[None]:
    try:
        yield
    except Exception as error:
        if isinstance(error, StoreUnavailable) and not isinstance(error, StoreClosed):
            raise
        for writer in writers:
            writer.error = error  # raised in the job, at its next emit, step or return


_flusher: Final = _Flusher()
