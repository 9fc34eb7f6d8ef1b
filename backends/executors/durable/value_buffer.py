"""`job.publish`: the values of one run, until they are written with its memory."""

from __future__ import annotations

import threading
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from callboard.core.durable.published import NAMES_MAX, history_entry, put_value, value_name
from callboard.core.errors import PermanentError
from callboard.core.execution.result import encode_result

if TYPE_CHECKING:
    from callboard.backends.executors.durable.step_memory import StepMemory

_WRITE_MAX_BYTES: Final = 1 << 20
_DIGEST_BYTES: Final = 12


class ValueBuffer:
    """The last value of each name. A replay overwrites old values here, so readers never get them. Thread-safe."""

    def __init__(self, memory: StepMemory) -> None:
        """Start empty, without reading the store."""
        self._memory = memory
        self._lock = threading.Lock()
        self._names: set[str] = set()
        self._buffered: dict[str, bytes] = {}
        self._committed: dict[str, bytes] = {}
        memory.add_more = self._add_batch

    def publish(self, name: str, value: object) -> None:
        """Keep a copy of a value. Raises as `JobContext.publish`."""
        data = encode_result(value, f"the published value {value_name(name)!r}")
        with self._lock:
            if name not in self._names and len(self._names) >= NAMES_MAX:
                raise PermanentError(f"{name!r} is one too many: a job publishes up to {NAMES_MAX:,} names; publish "
                                     "under the same names again, or continue in a new job")
            self._names.add(name)
            self._buffered[name] = data

    def commit(self) -> None:
        """Have the memory's next write store the values that have changed. The memory must be read."""
        with self._lock:
            self._committed |= self._buffered
            self._buffered.clear()
        self._add_batch()

    def _add_batch(self) -> bool:
        """Add as many committed values to the memory as one write takes. Return False if there was none."""
        memory, size_bytes = self._memory, 0
        with self._lock:
            while self._committed and size_bytes < _WRITE_MAX_BYTES:
                data = self._committed.pop(name := next(iter(self._committed)))
                if memory.find(entry := history_entry(name)) != (digest := sha256(data).digest()[:_DIGEST_BYTES]):
                    memory.add(entry, digest, put_value(memory.run[0], name, data, memory.now_ms()))
                    size_bytes += len(data)
        return size_bytes > 0
