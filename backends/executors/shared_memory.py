"""The memory that a node shares with one process: its lease, its slots, and one state byte for each job it holds.

The layout is fixed: 64-bit words, a ring of bytes, and a cell for a small result at each place of the ring. Each word
has one writer, is aligned and written whole. Cells take memory only once jobs return something. At the end, each slot
has a cell for the names of its running steps.

| word | written by | says |
|---|---|---|
| 0 | node | the lease: instant of CLOCK_BOOTTIME in ns after which no job starts |
| 1 | node | jobs with an index below this that have not started are taken back |
| 2 | | unused |
| 3 | worker process | 1: it has read that it is given up |
| 4 | worker process | index of the job that blocks the event loop of all; 0: none was found |
| 5 | node | 1: it polls the state bytes; 2: and the cells |
| 6 | node | the random number in the markers of its programs' output |
| 7 | worker process | its CPU time before the running job, in ms |
| 8 + 6 s | worker process | slot s: when its job started, in ns |
| 9 + 6 s | worker process | slot s: index of its job, or of the last one if that has completed; 0: none |
| 10 + 6 s | both | slot s: index of the job to stop; 0 once the worker process has interrupted it |
| 11 + 6 s | worker process | slot s: index of the job whose own code has begun |
| 12 + 6 s | worker process | slot s: index of the job whose time limit its steps have extended |
| 13 + 6 s | worker process | slot s: by how much, in ms |
"""

from __future__ import annotations

import math
import operator
import os
import struct
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.system import NS, fence, global_barrier, map_memory
from callboard.core.execution.runs import SLOTS_MAX

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterator

RING: Final = 4_096
"""The ring buffer's size: a power of two above the number of jobs that a worker process may hold."""
MASK: Final = RING - 1
LEASE: Final = 0
REVOKED: Final = 1
RECEIVED: Final = 3
BLOCKER: Final = 4
CHECK: Final = 5
MARKER: Final = 6
CPU_BEFORE: Final = 7
FIRST_SLOT: Final = 8
SLOT_WORDS: Final = 6
START: Final = 0
INDEX: Final = 1
OVERRUN: Final = 2
BEGUN: Final = 3
EXTENDED: Final = 4
EXTRA: Final = 5
CELL_READS: Final = 2
CELL_MAX_BYTES: Final = 43
"""The largest result in a cell. A UUID as text fits."""

_CELL: Final = struct.Struct(f"<f{CELL_MAX_BYTES + 1}p")  # seconds that the job took, and its result
_WORDS: Final = FIRST_SLOT + SLOT_WORDS * SLOTS_MAX
_CELLS_AT: Final = _WORDS * 8 + RING
_STEPS: Final = struct.Struct("<q248p")  # the index of a job, and its steps
_STEPS_AT: Final = _CELLS_AT + RING * _CELL.size
MEMORY_BYTES: Final = _STEPS_AT + SLOTS_MAX * _STEPS.size


class SharedState:
    """Both sides' view of one worker process's memory.

    Attributes:
        words: The 64-bit words.
        ring_buffer: One SlotState byte a job, at its index modulo RING.
    """

    def __init__(self, place: int | str) -> None:
        """Map what `callboard.backends.system.new_memory` has made; a descriptor may be closed afterwards."""
        self._map = map_memory(place, MEMORY_BYTES)
        whole = memoryview(self._map)
        self.words = whole[: _WORDS * 8].cast("q")
        self.ring_buffer = whole[_WORDS * 8 : _CELLS_AT]

    def close(self) -> None:
        """Unmap. Idempotent."""
        self.words.release()
        self.ring_buffer.release()
        try:
            self._map.close()
        except BufferError:
            return  # another thread still reads a slice; the map is freed with it

    def running(self, slots: int) -> list[tuple[int, float]]:
        """Return the job index and start time (CLOCK_BOOTTIME seconds) of each busy slot among the first `slots`."""
        table = self.words[FIRST_SLOT : FIRST_SLOT + SLOT_WORDS * slots].tolist()
        slots_at = range(0, len(table), SLOT_WORDS)
        return [(table[at + INDEX], table[at + START] / NS) for at in slots_at if table[at + INDEX]]

    def extend(self, index: int, extra_s: float) -> None:
        """Give a running job this much time beyond its time limit."""
        if (slot := self.slot_of(index)) is not None:
            at = FIRST_SLOT + SLOT_WORDS * slot
            self.words[at + EXTRA], self.words[at + EXTENDED] = math.ceil(extra_s * 1000), index

    def slot_of(self, index: int) -> int | None:
        """Return the number of the slot that runs a job."""
        try:
            return operator.indexOf(self.words[FIRST_SLOT + INDEX :: SLOT_WORDS], index)
        except ValueError:
            return None

    def keep_steps(self, slot: int, index: int, names: str) -> None:
        """Write the names of a job's running steps."""
        _STEPS.pack_into(self._map, _STEPS_AT + slot * _STEPS.size, index, names.encode())

    def steps_of(self, index: int) -> str:
        """Return what `keep_steps` wrote last for a running job."""
        if (slot := self.slot_of(index)) is None:
            return ""
        owner, names = _STEPS.unpack_from(self._map, _STEPS_AT + slot * _STEPS.size)
        return str(names, errors="replace") if owner == index else ""

    def extensions_s(self, slots: int) -> dict[int, float]:
        """Return what `extend` has given to jobs in the first `slots` slots, by their indices."""
        table = self.words[FIRST_SLOT : FIRST_SLOT + SLOT_WORDS * slots]
        return {
            index: max(0, extra_ms) / 1000
            for index, extra_ms in zip(
                table[EXTENDED::SLOT_WORDS].tolist(), table[EXTRA::SLOT_WORDS].tolist(), strict=True
            )
            if index
        }

    def keep_result(self, index: int, duration_s: float, result: bytes) -> None:
        """Write a job's cell, before its state says so."""
        _CELL.pack_into(self._map, _CELLS_AT + (index & MASK) * _CELL.size, duration_s, result)
        if fence is not None:
            fence()

    def results(self, index: int, jobs: int) -> Iterator[tuple[float, bytes]]:
        """Read the cells of consecutive jobs. Cross a barrier between reading their states and calling this."""
        at = _CELLS_AT + (index & MASK) * _CELL.size
        return _CELL.iter_unpack(self._map[at : at + jobs * _CELL.size])

    def begin(self, at: int) -> None:
        """Record, as the last step before user code, that the job in the slot at word `at` begins."""
        self.words[at + BEGUN] = self.words[at + INDEX]

    def begun(self, slots: int) -> set[int]:
        """Return the indices of jobs whose own code has begun, in the first `slots` slots. Some may have ended."""
        return set(self.words[FIRST_SLOT + BEGUN : FIRST_SLOT + SLOT_WORDS * slots : SLOT_WORDS].tolist())


def close_memory(place: int | str) -> None:
    """Close shared memory's descriptor, if it has one, once everyone has mapped it."""
    if isinstance(place, int):
        os.close(place)


class ProcessFiles(NamedTuple):
    """The socket, shared memory and pipes between a node and one worker process.

    Attributes:
        sock, memory, stdout, stderr: The node's ends.
        worker_fds: All that a forked worker process gets: socket, memory, stdout, stderr.
    """

    sock: socket.socket
    memory: SharedState
    stdout: int
    stderr: int
    worker_fds: tuple[int, ...] = ()


class Barrier:
    """A memory barrier on all CPUs that run our processes, from one side only (Linux' membarrier).

    The node stores `revoked` and then loads a job's state; a process stores the state and then loads `revoked`. The
    node takes a job back only if it sees QUEUED after the barrier, and then the process is sure to see `revoked`: so a
    job that was taken back never starts, and the worker process pays nothing for it.

    On other systems both sides order their own accesses (`fence`), which costs worker processes a microsecond
    a job.
    """

    def __init__(self) -> None:
        """Find the system call. Without one, `cross` returns False."""
        self._calls = global_barrier()

    def join(self) -> None:
        """Let this process be reached by others' barriers."""
        if self._calls is not None:
            self._calls[0]()

    def cross(self) -> bool:
        """Order all earlier stores before all later loads, on every side. Return False if that is not possible."""
        if fence is not None:
            fence()
            return True
        return self._calls is not None and self._calls[1]() == 0
