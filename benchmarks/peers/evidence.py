"""Evidence of completion, outside the queues: for each job's number the time when it ran, in a file that all map.

One store of 8 bytes a job, so it is race-free, tells which job is missing, and costs a fraction of a microsecond.
"""

from __future__ import annotations

import mmap
import os
from pathlib import Path
from time import monotonic_ns

VARIABLE = "BENCH_EVIDENCE"
BEGUN = -1
"""The last number is no job's: see `begin`."""
_BYTES = 8


def create(path: Path, numbers: int) -> None:
    """A new file for jobs from 0 on; sparse until they run."""
    with path.open("wb") as file:
        file.truncate(numbers * _BYTES)


def marks_of(path: Path) -> memoryview:
    """The times of all jobs, of CLOCK_MONOTONIC in nanoseconds; 0 for one that did not run yet."""
    with path.open("r+b") as file:
        return memoryview(mmap.mmap(file.fileno(), 0)).cast("q")


MARKS = marks_of(Path(os.environ[VARIABLE])) if VARIABLE in os.environ else memoryview(bytearray(_BYTES)).cast("q")


def mark(n: int) -> None:
    """Job n has run: called by the jobs."""
    MARKS[n] = monotonic_ns()


def begin() -> None:
    """Note when the first job of a drain began, for jobs whose time depends on how many share a core."""
    MARKS[BEGUN] = MARKS[BEGUN] or monotonic_ns()
