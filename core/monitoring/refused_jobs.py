"""The number of refused jobs, and of the jobs that wait behind them."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.durable.children import ANCESTORS_MAX, parents_of
from callboard.core.kv.kinds import REFUSED
from callboard.core.kv.values import InList
from callboard.core.lifecycle import LIVE
from callboard.core.monitoring.overview import Total
from callboard.core.records import JobState, ListHead
from callboard.core.storage.job_states import IDS_MAX, states_of
from callboard.core.storage.key_lists import SERIAL, serial_key
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore

ASK_REFUSED: Final = InList(REFUSED, limit=IDS_MAX)
_KEYS_MAX: Final = 50
"""The serial keys whose wait lists are counted. They share a limit of `IDS_MAX` jobs."""


class RefusedJobs(NamedTuple):
    """The refused jobs of a store.

    Attributes:
        behind: Their ancestors, and the jobs that wait for the serial keys of either.
        oldest: The id of the one that was refused first.
    """

    jobs: Total = Total()
    behind: Total = Total()
    oldest: str = ""

    def describe(self) -> str:
        """Return the numbers and the remedy."""
        text = f"{self.jobs} refused {'job needs' if self.jobs.number == 1 else 'jobs need'} a decision"
        if self.behind.number:
            text += f", and {self.behind} more {'job waits' if self.behind.number == 1 else 'jobs wait'} for that"
        return (
            f"{text}: fix or roll back the code and use `callboard failed retry`, or undo with `callboard cancel`; "
            f"see `callboard why {shlex.quote(printable(self.oldest))}`"
        )


def count_refused(store: JobStore, entries: Sequence[KvEntry]) -> RefusedJobs:
    """Count from the answer to ASK_REFUSED. If that is empty, the store is not called."""
    states = states_of(store, [entry.id for entry in entries])
    if not (failed := [entry for entry in entries if states.get(entry.id) is JobState.FAILED]):
        return RefusedJobs()
    ancestors = _live_ancestors(store, [entry.id for entry in failed])
    keys = {entry.data.decode(errors="replace") for entry in failed if entry.data}
    if ancestors:
        keys.update(key for job in store.records(ancestors[-_KEYS_MAX:]) if (key := serial_key(job.key_spec)))
    followers = _followers(store, sorted(keys))
    is_cut = len(entries) == ASK_REFUSED.limit
    is_partial = is_cut or followers.at_least or len(ancestors) > _KEYS_MAX
    return RefusedJobs(Total(len(failed), is_cut), Total(len(ancestors) + followers.number, is_partial), failed[0].id)


def _live_ancestors(store: JobStore, job_ids: Sequence[str]) -> list[str]:
    found: list[str] = []
    for _ in range(ANCESTORS_MAX):
        parents = sorted({link.parent for link in parents_of(store, job_ids).values()}.difference(found))
        job_ids = [job_id for job_id, state in states_of(store, parents).items() if state in LIVE]
        found += job_ids
    return found


def _followers(store: JobStore, keys: Sequence[str]) -> Total:
    if not keys:
        return Total()
    limit = IDS_MAX // min(len(keys), _KEYS_MAX)
    heads = store.read_wait_lists([ListHead(SERIAL + key, limit) for key in keys[:_KEYS_MAX]]).heads
    return Total(sum(map(len, heads)), len(keys) > _KEYS_MAX or limit in map(len, heads))
