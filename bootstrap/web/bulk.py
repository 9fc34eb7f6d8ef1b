"""The outcomes of admin commands. Those on many jobs run in the background, one at a time."""

from __future__ import annotations

import math
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl

from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from callboard.control.bulk import BulkReport

SOON_S: Final = 1.0
"""The time a request waits for its task to finish."""
SHOWN_S: Final = 60.0
"""The time a finished task's outcome stays on the pages."""
_KEPT_MAX: Final = 100
_REASONS_MAX: Final = 4


@dataclass(slots=True)
class Task:
    """A command's outcome, or its progress.

    Attributes:
        title: The action, such as "Retry". Without `work`, the whole outcome.
        total: The number of jobs it targets.
        work: Acts on the jobs, and updates the task's counts.
        subjects: The ids of the jobs and workflows whose pages show it.
        page: The URL of the page that follows the command and shows it, relative to the dashboard's root.
        given: The number of jobs it was applied to.
        refused: Counts of the other jobs, by reason.
        notes: Sentences to show after the counts, each preceded by a space.
        over: Set when the task has finished.
        shown_until_s: The monotonic time until which pages show it.
    """

    title: str
    total: int = 0
    work: Callable[[Task], object] | None = None
    subjects: Collection[str] = ()
    page: str = ""
    given: int = 0
    refused: Counter[str] = field(default_factory=Counter)
    notes: str = ""
    over: threading.Event = field(default_factory=threading.Event)
    shown_until_s: float = math.inf

    @property
    def summary(self) -> str:
        """The text for a page."""
        if self.work is None:
            return self.title
        done = f"{self.title}: {self.given:,} of {self.total:,} done"
        reasons = self.refused.most_common(_REASONS_MAX)
        others = self.refused.total() - sum(jobs for _, jobs in reasons)
        skipped = "".join(f"; {jobs:,} skipped: {why}" for why, jobs in reasons)
        skipped += f"; {others:,} skipped for other reasons" * bool(others)
        return f"{done}{skipped}{'' if self.over.is_set() else ' so far'}.{self.notes}"

    def show(self, report: BulkReport) -> None:
        """Take the counts of a report."""
        self.given, self.refused = len(report.done), Counter([*report.skipped.values(), *report.refused.values()])

    def belongs_on(self, path: str, query: Mapping[str, str]) -> bool:
        """Return True if this is the page that follows its command, or that of one of its subjects."""
        own_path, _, own_query = self.page.lstrip("/").partition("?")
        if (own_path, dict(parse_qsl(own_query))) == (path, {name: value for name, value in query.items() if value}):
            return True
        return path in {"job", "workflow"} and query.get("id") in self.subjects


class Tasks:
    """The tasks of the last minute, and a runner of their work."""

    def __init__(self, ended: Callable[[], None]) -> None:
        """Store the callback for the end of each task."""
        self._ended = ended
        self._working, self._listing = threading.Lock(), threading.Lock()
        self._tasks: list[Task] = []

    def run(self, task: Task) -> None:
        """List a task. If it has work, start that and wait briefly for it."""
        with self._listing:
            self._tasks = [*self._recent(), task][-_KEPT_MAX:]
        if task.work is None:
            self._end(task)
            return
        threading.Thread(target=self._work, args=(task, task.work), name="callboard-orders", daemon=True).start()
        task.over.wait(SOON_S)

    def _work(self, task: Task, work: Callable[[Task], object]) -> None:
        try:
            with self._working:
                work(task)
        except QueueError as error:
            task.refused[error.message] += task.total - task.given - task.refused.total()
        finally:
            self._end(task)

    def _end(self, task: Task) -> None:
        task.shown_until_s = time.monotonic() + SHOWN_S
        task.over.set()
        self._ended()

    def _recent(self) -> list[Task]:
        return [task for task in self._tasks if task.shown_until_s > time.monotonic()]

    def outcomes(self, path: str, query: Mapping[str, str]) -> list[str]:
        """Return what a page says of its commands. A plain outcome gives way to the next, which may undo it."""
        own = [task for task in self._recent() if task.belongs_on(path, query)]
        return [task.summary for task in own if task.summary and (task.work is not None or task is own[-1])]
