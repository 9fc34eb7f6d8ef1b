"""What the steps of one run did: read from the store when the first one begins, and written there as each is done."""

from __future__ import annotations

import sys
import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, cast

from callboard.backends.system import boot_ns
from callboard.core.errors import QueueError, StaleToken, StoreUnavailable, TimeLimitExceeded
from callboard.core.running.memory import DONE_AT, Begun, read_pages, whole, with_entries
from callboard.core.running.result import RESULT_MAX_BYTES
from callboard.core.running.steps import OURS, pack_steps

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.core.ports import JobStore
    from callboard.core.records import Token

_own: Final[list[JobStore]] = []


@contextmanager
def jobs_come_from(store: JobStore) -> Generator[None]:
    """The jobs that run in this process come from another store than the one that they push to."""
    _own.append(store)
    try:
        yield
    finally:
        _own.pop()


def store_of_jobs() -> JobStore:
    """The one that this process's jobs come from, by the package's public way: no backend knows how."""
    return _own[-1] if _own else cast("JobStore", sys.modules["callboard"].driver().store)


def _is_large(name: str, data: bytes) -> bool:
    return len(data) > RESULT_MAX_BYTES and not name.startswith(OURS)


class StepMemory:
    """Of one run; any thread may call. The store keeps it in pages, so one write at a time has all that is new.

    Attributes:
        read_ms: the store's time when it was read.
    """

    def __init__(self, job_id: str, token: Token) -> None:
        """Nothing is read yet."""
        self._job_id = job_id
        self._token = token
        self._lock = threading.Lock()
        self._store_lock = threading.Lock()  # held while the store is asked
        self._kept: dict[str, bytes] | None = None
        self._pages: list[dict[str, bytes]] = []
        self.read_ms = self._read_ns = 0
        self._new: dict[str, bytes] = {}
        self._refused: dict[str, QueueError] = {}

    def read(self) -> None:
        """Ask the store, once. Raises as that."""
        with self._store_lock:
            if self._kept is None:
                store = store_of_jobs()
                self._pages = read_pages(lambda page: store.remembered(self._job_id, page))
                self.read_ms, self._read_ns = store.store_now_ms(), boot_ns()
                self._kept = whole(self._pages)

    def now_ms(self) -> int:
        """The store's time, nearly, without asking it again."""
        return self.read_ms + (boot_ns() - self._read_ns) // 1_000_000

    def find(self, name: str) -> bytes | None:
        """What a step returned; None: it was not done. Raises again what `refuse` was given."""
        with self._lock:
            if name in self._refused:
                raise self._refused[name]
            return self._new.get(name) or (self._kept or {}).get(name)

    def add(self, name: str, data: bytes, *, timed: bool = False) -> None:
        """It was done; `write` is to follow. Raises PayloadTooLarge where no page has room for it."""
        if not _is_large(name, data):
            pack_steps({name: data}, name)
        with self._lock:
            if timed:
                self._new[DONE_AT + name] = Begun(self.now_ms()).pack()
            self._new[name] = data

    def refuse(self, name: str, error: QueueError) -> None:
        """It was done, and this is why what it returned can't be kept."""
        with self._lock:
            self._refused[name] = error

    def write(self) -> None:
        """Have the store keep what is new, that of other threads, too. Raises as that, and StaleToken."""
        with self._store_lock:
            with self._lock:
                new, kept = dict(self._new), self._kept or {}
            for name in [name for name, data in new.items() if _is_large(name, data)]:
                self._put_aside(name, new)
            if not new:  # another thread's write had it
                return
            name = next(reversed(new))
            last, pages = len(self._pages) - 1, with_entries(self._pages, new)
            for number, page in enumerate(pages, last):
                if not store_of_jobs().remember(self._job_id, self._token, pack_steps(page, name), number):
                    shown = name.partition(" ")[2] if name.startswith(OURS) else name
                    raise StaleToken(f"job {self._job_id} runs elsewhere by now: its step {shown!r} is not kept")
            self._pages[last:] = pages
            with self._lock:
                self._kept = {**kept, **new}
                self._new = {name: data for name, data in self._new.items() if new.get(name) is not data}

    def _put_aside(self, name: str, new: dict[str, bytes]) -> None:
        """Let a reference stand for a large step from now on. One that can't be kept holds up no other."""
        from callboard.core.notes.large import put_aside  # noqa: PLC0415 - for such steps alone

        try:
            new[name] = put_aside(store_of_jobs(), (self._job_id, self._token), new[name], name)
        except (StoreUnavailable, StaleToken, TimeLimitExceeded):
            raise
        except QueueError as error:
            with self._lock:
                self._refused[name] = error
                for entry in (name, DONE_AT + name):
                    new.pop(entry, None)
                    self._new.pop(entry, None)
        else:
            with self._lock:
                self._new[name] = new[name]

    @property
    def undone(self) -> list[str]:
        """Steps that were done, and that a further attempt would do again."""
        with self._lock:
            return [name for name in (*self._new, *self._refused) if not name.startswith(OURS)]
