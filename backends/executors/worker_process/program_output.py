"""Attribution of programs' output to the job that started them, where a process runs one job at a time.

The node reads the pipes later, when another job may be running. So the process writes a marker line into them before a
job's first program, and one after that job. Markers have a random number, so that no printed text can pass for one.
While a program of an earlier job runs, a line may be from either, so none is attributed.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from callboard.backends.executors.shared_memory import MARKER
from callboard.core.records import Token

if TYPE_CHECKING:
    from callboard.backends.executors.runs.programs import Programs
    from callboard.backends.executors.shared_memory import SharedState
    from callboard.core.context import JobContext


class Owner(NamedTuple):
    """The job whose programs write to a pipe, as its events name it."""

    token: Token | None
    fields: dict[str, str | int]


def new_marker(memory: SharedState) -> bytes:
    """Choose the start of a worker process's marker lines."""
    memory.words[MARKER] = int.from_bytes(os.urandom(7))
    return _marker(memory)


def _marker(memory: SharedState) -> bytes:
    return b"\0%x " % memory.words[MARKER]


def owner_in(text: bytes) -> Owner:
    """Parse the rest of a marker line. An empty one names no job."""
    try:
        epoch, seq, attempt, job_id = text.split(b" ", 3)
        return Owner(Token(int(epoch), int(seq)), {"of_job": job_id.decode(), "of_attempt": int(attempt)})
    except ValueError:
        return Owner(None, {})


class MarkerWriter:
    """The worker process's side."""

    def __init__(self, memory: SharedState) -> None:
        """Copy descriptors 1 and 2, which a job may redirect to a file of its own."""
        self._marker, self._fds, self._pid = _marker(memory), (os.dup(1), os.dup(2)), os.getpid()
        self._is_open = False
        self._programs: set[Programs] = set()  # of each job that has started one, until they have all ended

    def begin(self, job: JobContext, programs: Programs, *, is_running: bool) -> None:
        """Attribute the following output to a job that is about to start a program, unless it may be another's.

        `is_running` is False for a task that the job has left.
        """
        if os.getpid() != self._pid:
            return
        others = {one for one in list(self._programs) if one is not programs and one.any_running}
        self._programs = {*others, programs}
        if others or not is_running:
            self.end()
        elif not self._is_open:
            self._is_open = True
            self._write(f"{job.token.epoch} {job.token.seq} {job.attempt} {job.job_id}")

    def end(self) -> None:
        """Attribute the following output to no job."""
        if self._is_open:
            self._is_open = False
            self._write("")

    def _write(self, text: str) -> None:
        for fd in self._fds:
            with suppress(OSError):  # a job has closed it, or the node is gone
                os.write(fd, b"%s%s\n" % (self._marker, text.encode()))
