"""Orders about many jobs: carried out one after the other, while whoever gave them goes on looking."""

from __future__ import annotations

import math
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from callboard.core.errors import QueueError, Unavailable
from callboard.core.messages import LONG_ORDERS, RetryJobs

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from callboard.core.messages import Done, Message

SOON_S: Final = 1.0
"""Who gave the order waits so long for its end."""
NEWS_S: Final = 60.0
"""How long it is told what became of an order."""
_KEPT_MAX: Final = 5


@dataclass(slots=True)
class Task:
    """One order about many jobs.

    Attributes:
        title: what is done, such as "Retry".
        total, given: jobs that it is about, and those of which it was carried out.
        refused: why others were not, and how many.
        over: nothing more comes.
        told_s: until when pages tell of it, by a clock that only grows.
    """

    title: str
    by: str
    total: int
    given: int = 0
    refused: Counter[str] = field(default_factory=Counter)
    over: threading.Event = field(default_factory=threading.Event)
    told_s: float = math.inf

    @property
    def said(self) -> str:
        """For a page."""
        done = f"{self.title}: {self.given:,} of {self.total:,} done"
        most = "".join(f"; {times:,} refused: {why}" for why, times in self.refused.most_common(1))
        return f"{done}{most}{'' if self.over.is_set() else ' so far'}."


class Tasks:
    """What was ordered about many jobs, one task at a time."""

    def __init__(self, order: Callable[[Message, str], Done], ended: Callable[[], None]) -> None:
        """`order` carries out one message for somebody; `ended` is called after each task."""
        self._order = order
        self._ended = ended
        self._turn = threading.Lock()
        self._tasks: list[Task] = []

    def start(self, title: str, by: str, orders: Sequence[tuple[Message, int]]) -> Task:
        """Begin, and wait a moment for the end; `orders`: each with the number of its jobs."""
        return self.begin(Task(title, by, sum(jobs for _, jobs in orders)), orders)

    def begin(self, task: Task, orders: Iterable[tuple[Message, int]]) -> Task:
        """The same with orders that are made as it goes on, which may read the store."""
        self._tasks = [*self._tasks, task][-_KEPT_MAX:]
        threading.Thread(target=self._carry_out, args=(task, orders), name="callboard-orders", daemon=True).start()
        task.over.wait(SOON_S)
        return task

    def _carry_out(self, task: Task, orders: Iterable[tuple[Message, int]]) -> None:
        try:
            with self._turn:
                for message, jobs in orders:
                    try:
                        done = self._order(message, task.by)
                        given = done.count if isinstance(message, LONG_ORDERS) else jobs
                        task.given += given
                        if isinstance(message, RetryJobs) and given < jobs:
                            task.refused[done.text] += jobs - given
                    except Unavailable as error:  # the others would wait for that server, too
                        task.refused[error.message] += task.total - task.given - task.refused.total()
                        break
                    except QueueError as error:
                        task.refused[type(error).__name__] += jobs
        except QueueError as error:  # the next order could not be made
            task.refused[error.message] += task.total - task.given - task.refused.total()
        finally:
            task.told_s = time.monotonic() + NEWS_S
            task.over.set()
            self._ended()

    def news(self) -> list[Task]:
        """Those that go on, or ended just now."""
        return [task for task in self._tasks if task.told_s > time.monotonic()]
