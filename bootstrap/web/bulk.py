"""Bulk admin commands, run one at a time in the background."""

from __future__ import annotations

import math
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.core.errors import QueueError, Unavailable
from callboard.core.messages import LONG_COMMANDS, CancelJob, RetryJobs
from callboard.core.records import CancelResult

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from callboard.control.bulk import BulkReport
    from callboard.core.messages import Done, Message

SOON_S: Final = 1.0
"""The time a request waits for its task to finish."""
SHOWN_S: Final = 60.0
"""The time a finished task's outcome stays on the pages."""
_KEPT_MAX: Final = 5
_REASONS_MAX: Final = 4


@dataclass(slots=True)
class Task:
    """One bulk action.

    Attributes:
        title: The action, such as "Retry".
        total: The number of jobs it targets.
        given: The number of jobs it was applied to.
        refused: Counts of the other jobs, by reason.
        notes: Sentences to show after the counts, each preceded by a space.
        over: Set when the task has finished.
        shown_until_s: The monotonic time until which pages show it.
    """

    title: str
    by: str
    total: int
    given: int = 0
    refused: Counter[str] = field(default_factory=Counter)
    notes: str = ""
    over: threading.Event = field(default_factory=threading.Event)
    shown_until_s: float = math.inf

    @property
    def summary(self) -> str:
        """The progress text for a page."""
        done = f"{self.title}: {self.given:,} of {self.total:,} done"
        reasons = self.refused.most_common(_REASONS_MAX)
        others = self.refused.total() - sum(jobs for _, jobs in reasons)
        skipped = "".join(f"; {jobs:,} skipped: {why}" for why, jobs in reasons)
        skipped += f"; {others:,} skipped for other reasons" * bool(others)
        return f"{done}{skipped}{'' if self.over.is_set() else ' so far'}.{self.notes}"

    def show(self, report: BulkReport) -> None:
        """Take the counts of a report."""
        self.given, self.refused = len(report.done), Counter([*report.skipped.values(), *report.refused.values()])


class Tasks:
    """A runner of bulk actions, one at a time."""

    def __init__(self, command: Callable[[Message, str], Done], ended: Callable[[], None]) -> None:
        """Store the callbacks: `command` runs one command for a user, and `ended` is called after each task."""
        self._command = command
        self._ended = ended
        self._lock = threading.Lock()
        self._tasks: list[Task] = []

    def begin(self, task: Task, commands: Iterable[tuple[Message, int]]) -> None:
        """Start a task and wait briefly for it. `commands` has each command with its job count, and may be lazy."""
        self.run(task, partial(self._run_commands, task, commands))

    def run(self, task: Task, work: Callable[[], object]) -> None:
        """Start a function that updates the task's counts itself, and wait briefly for it."""
        self._tasks = [*self._tasks, task][-_KEPT_MAX:]
        threading.Thread(target=self._run_task, args=(task, work), name="callboard-orders", daemon=True).start()
        task.over.wait(SOON_S)

    def _run_commands(self, task: Task, commands: Iterable[tuple[Message, int]]) -> None:
        for message, jobs in commands:
            try:
                done = self._command(message, task.by)
                if isinstance(message, CancelJob) and done.count == CancelResult.TOO_LATE:
                    task.refused["already ended"] += jobs
                    continue
                given = done.count if isinstance(message, LONG_COMMANDS) else jobs
                task.given += given
                if isinstance(message, RetryJobs) and given < jobs:
                    task.refused[done.text] += jobs - given
            except Unavailable:  # the others would wait for that server, too
                raise
            except QueueError as error:
                task.refused[type(error).__name__] += jobs

    def _run_task(self, task: Task, work: Callable[[], object]) -> None:
        try:
            with self._lock:
                work()
        except QueueError as error:
            task.refused[error.message] += task.total - task.given - task.refused.total()
        finally:
            task.shown_until_s = time.monotonic() + SHOWN_S
            task.over.set()
            self._ended()

    def recent(self) -> list[Task]:
        """Return the running and recently finished tasks."""
        return [task for task in self._tasks if task.shown_until_s > time.monotonic()]
