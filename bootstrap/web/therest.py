"""The order to retry the others: the jobs of one cause that a button spoke of, and no more."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.cluster.command_check import FORGET_MAX
from callboard.core.kv.causes import failed_for
from callboard.core.messages import RetryJobs
from callboard.reads.family import remedies
from callboard.web.bulk import Task

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.core.messages import Message
    from callboard.web.page_context import Look


def retry_the_rest(look: Look, key: str, until_ms: int, jobs: int) -> None:
    """So many at most, of those that had failed for the cause of this key by then. They are looked for meanwhile."""
    store = look.client.store
    parts = failed_for(store, key, min(until_ms, store.store_now_ms()), jobs)
    task, seen = Task("Retry", look.person.name, jobs), set[str]()

    def orders() -> Iterator[tuple[Message, int]]:
        for failed in parts:
            tops = {one.retry.id: one.retry for one in remedies(store, failed).values()}
            found = [job for job in tops.values() if job.id not in seen]
            seen.update(tops)
            task.total -= len(failed) - len(found)  # one retry of a parent does for all its children
            for at in range(0, len(found), FORGET_MAX):
                some = found[at : at + FORGET_MAX]
                yield RetryJobs(tuple(job.id for job in some), tuple(job.token for job in some)), len(some)

    look.tasks.begin(task, orders())
