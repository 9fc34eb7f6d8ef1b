"""`job.publish`: the values of one run, until they are written with its history."""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final

from callboard.backends.locks import new_lock
from callboard.core.durable.inbox import inbox_id_of
from callboard.core.durable.published import NAMES_MAX, history_entry, put_publisher, put_value, value_name
from callboard.core.errors import usage_failure
from callboard.core.execution.result import encode_result

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.durable.step_history import StepHistory

_WRITE_MAX_BYTES: Final = 1 << 20
_DIGEST_BYTES: Final = 12


class ValueBuffer:
    """The last value of each name. A replay overwrites old values here, so readers never get them. Thread-safe.

    Attributes:
        has_failed: True from the error that ends the run until `commit_after_error`.
    """

    def __init__(self, history: StepHistory, serial: str | None, has_reached: Callable[[str], bool]) -> None:
        self._history, self._has_reached = history, has_reached
        self._inbox_id = inbox_id_of(history.run[0], serial)
        self._is_past_replay = self.has_failed = False
        self._lock = new_lock()
        self._names: set[str] = set()
        self._buffered: dict[str, bytes] = {}
        self._committed: dict[str, bytes] = {}
        history.add_more = self._add_batch

    def publish(self, name: str, value: object) -> None:
        """Keep a copy of a value. Raises as `JobContext.publish`."""
        data = encode_result(value, f"the published value {value_name(name)!r}")
        with self._lock:
            if name not in self._names and len(self._names) >= NAMES_MAX:
                raise usage_failure(
                    f"{name!r} is one too many: a job publishes up to {NAMES_MAX:,} names; publish "
                    "under the same names again, or continue in a new job"
                )
            self._names.add(name)
            self._buffered[name] = data

    def commit_after_error(self) -> None:
        """Commit, unless the run has failed in the middle of its replay. Raises store errors."""
        self._history.read()
        if self._is_past_replay or all(map(self._has_reached, self._history.last_calls)):
            self.commit()
        self.has_failed = False

    def commit(self) -> None:
        """Have the history's next write store the values that have changed. The history must be read."""
        with self._lock:
            self._is_past_replay = True
            self._committed |= self._buffered
            self._buffered.clear()
        self._add_batch()

    def _add_batch(self) -> bool:
        """Add as many committed values to the history as one write takes. Return False if there was none."""
        history, job_id, size_bytes = self._history, self._history.run[0], 0
        with self._lock:
            while self._committed and size_bytes < _WRITE_MAX_BYTES:
                data = self._committed.pop(name := next(iter(self._committed)))
                if history.find(entry := history_entry(name)) != (digest := sha256(data).digest()[:_DIGEST_BYTES]):
                    puts = [put_value(job_id, name, data, history.now_ms())]
                    if self._inbox_id != job_id:
                        puts.append(put_publisher(self._inbox_id, name, job_id))
                    history.add(entry, digest, *puts)
                    size_bytes += len(data)
        return size_bytes > 0
