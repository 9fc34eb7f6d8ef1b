"""The failed list by causes, for those who look: the leader's count, brought up to date in this process."""

from __future__ import annotations

import logging
import threading
from heapq import nlargest
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.errors import CodecError, QueueError
from callboard.core.kv.causes import count_on, read_counted
from callboard.core.lifecycle import LIVE
from callboard.core.monitoring import causes
from callboard.core.monitoring.attention import DIED, burst
from callboard.core.monitoring.causes import OTHERS, Cause, Count, Counted, added, group_of
from callboard.core.records import JobState
from callboard.reads.family import has_listed_cause, remedies

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.monitoring.causes import Group as Known
    from callboard.core.monitoring.family import Remedy
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

PAGES_MAX: Final = 6
"""Pages of the list that a look waits for. Where the count is further behind, a thread goes on with it."""
GROUPS_MAX: Final = 100
"""Causes that are looked at: those with the most jobs, and as many of the newest."""
PAST_MINUTES: Final = causes.PAST_MINUTES
_OLD_MS: Final = 60_000
"""When nobody has looked for so long, the leader's count is the newer one."""
_log: Final = logging.getLogger("callboard.web")


class Group(NamedTuple):
    """Failed jobs of one cause.

    Attributes:
        known: what the list says of them.
        remedy: what helps the newest one.
        tried: what became of the job that was retried first: "waits", "works" or "failed"; empty: none was.
        doubt: how its number is told, with a place for it: while the list is being counted, that is not sure.
    """

    known: Known
    remedy: Remedy
    tried: str = ""
    doubt: str = "{}"

    @property
    def cause(self) -> Cause:
        """Why they failed."""
        return self.known.cause

    @property
    def key(self) -> str:
        """Names it in an order; says nothing of what its jobs said."""
        return self.cause.key

    @property
    def number(self) -> str:
        """How many they are, for a person."""
        return self.doubt.format(f"{self.known.jobs:,}")

    @property
    def urgent(self) -> bool:
        """Whether a person is to look now: a process died within the hour, or many jobs failed at once."""
        return burst(self.known.minutes) or (self.cause.kind in DIED and any(self.known.minutes))


class Failed(NamedTuple):
    """What is known of the failed list.

    Attributes:
        groups: those with the most jobs first.
        reasons: how many causes there are, also those that are not among the groups.
        seen: jobs of it that were counted.
        whole: those are all; else it is being counted.
        rare: jobs of causes that are too many and too rare to be told apart, or that can't be read.
        parents: parent jobs and workflows that only repeat a failure of another group, and so are in none.
    """

    groups: tuple[Group, ...]
    reasons: int
    seen: int
    whole: bool
    rare: int = 0
    parents: int = 0

    @property
    def urgent(self) -> list[Group]:
        """Causes at which a person is to look now."""
        return [group for group in self.groups if group.urgent]


class Failures:
    """A look reads the list's head, which says that nothing is new; and more only of what came or went."""

    def __init__(self) -> None:
        """Nothing was read yet."""
        self._lock = threading.Lock()
        self._counted = Counted()
        self._so_far: Counted | None = None  # while a thread counts
        self._looked_ms: int | None = None
        self._believes = True  # the leader
        self._gone: set[str] = set()
        self._sums: tuple[Counted | None, dict[str, Count]] = (None, {})
        self._newest: dict[tuple[str, int], JobRecord] = {}
        self._tried: dict[Cause, tuple[str, int, str]] = {}
        self._repeats: dict[str, bool] = {}  # by job id, until the list changes

    def read(self, store: JobStore, failed: int, now_ms: int) -> Failed:
        """Look at the list, on which the store has just counted so many. Raises StoreUnavailable."""
        with self._lock:
            found = self._read(store, failed, now_ms)
            if self._believes and self._so_far is None and any(one.key not in self._sums[1] for one in found.groups):
                _log.info("the leader tells causes of failures apart in another way, as it lacks a payload key or is "
                          "of another version: they are counted here")
                self._believes, self._counted = False, Counted()
                return self._read(store, failed, now_ms)
            return found

    def _read(self, store: JobStore, failed: int, now_ms: int) -> Failed:
        if self._so_far is None:
            self._count(store, failed, now_ms)
        self._looked_ms = now_ms
        counted, whole = self._so_far or self._counted, self._so_far is None
        if self._sums[0] is not counted:
            self._sums = counted, added(one.counts for one in counted.slices)
            self._repeats = {}
        sums = {key: one for key, one in self._sums[1].items() if key != OTHERS}
        rare = counted.jobs - sum(one.jobs for one in sums.values())
        doubt = "about {}" if not whole and counted.jobs >= failed else "{} or more" if rare or not whole else "{}"
        jobs = list({one for job_id, _, retried in self._tried.values() for one in (job_id, retried)})
        records = {record.id: record for record in store.records(jobs)} if jobs else {}
        found = {known: self._newest[known.newest.id, known.newest.finished_ms]
                 for known in self._groups(store, sums, now_ms)}
        self._repeats |= {job.id: has_listed_cause(store, job) for job in found.values() if job.id not in self._repeats}
        own = {known: job for known, job in found.items() if not self._repeats[job.id]}
        helps = remedies(store, list(own.values()))
        groups = tuple(Group(known, helps[job.id], self._outcome(known, records), doubt) for known, job in own.items())
        return Failed(groups, len(sums) - len(found) + len(own), counted.jobs, whole, rare + counted.unread,
                      sum(known.jobs for known in found if known not in own))

    def _count(self, store: JobStore, failed: int, now_ms: int) -> None:
        if failed > 0 and self._believes and (self._looked_ms is None or now_ms - self._looked_ms > _OLD_MS):
            try:
                leaders = read_counted(store)
            except CodecError as error:
                _log.info("the leader's count of failures can't be read, so they are counted here: %s", error.message)
            else:
                self._counted = leaders if leaders.slices else self._counted
        gone, self._gone = self._gone, set()
        counting = count_on(store, self._counted, failed, now_ms, gone)
        steps = list(islice(counting, PAGES_MAX + 1))
        if len(steps) <= PAGES_MAX:
            self._counted = steps[-1]
        else:
            threading.Thread(target=self._go_on, args=(counting, steps[-1]), name="callboard-causes",
                             daemon=True).start()
            self._so_far = steps[-1]

    def _go_on(self, counting: Iterator[Counted], last: Counted) -> None:
        found = self._counted
        try:
            for last in counting:  # noqa: PLR1704 - there may be none
                with self._lock:
                    self._so_far = last
            found = last
        except QueueError as error:
            _log.warning("failures were not counted to the end, and the next look begins again: %s", error.message)
        finally:
            with self._lock:
                self._counted, self._so_far = found, None

    def _groups(self, store: JobStore, sums: Mapping[str, Count], now_ms: int) -> list[Known]:
        """Each with what its newest job said, which is read once."""
        most = nlargest(GROUPS_MAX, sums, key=lambda key: sums[key].jobs)
        last = nlargest(GROUPS_MAX, sums, key=lambda key: sums[key].newest_ms)
        counts = {(sums[key].newest, sums[key].newest_ms): sums[key] for key in (*most, *last)}
        lacking = [job_id for job_id, at_ms in counts if (job_id, at_ms) not in self._newest]
        read = {(job.id, job.finished_ms or 0): job._replace(body=b"", history=())
                for job in (store.records(lacking) if lacking else ()) if job.state is JobState.FAILED}
        self._newest = {name: job for name, job in (self._newest | read).items() if name in counts}
        self._gone |= {job_id for job_id, at_ms in counts if (job_id, at_ms) not in self._newest}
        return [group_of(count, self._newest[name], now_ms) for name, count in counts.items() if name in self._newest]

    def _outcome(self, known: Known, records: Mapping[str, JobRecord]) -> str:
        job_id, at_ms, retried = self._tried.get(known.cause, ("", 0, ""))
        record = records.get(job_id)
        if record is None:
            return ""
        if record.state is JobState.COMPLETED:  # which says nothing of those that failed after it
            return "works" if known.newest.finished_ms <= (record.finished_ms or 0) else ""
        top = records.get(retried, record)
        if any(one.state is JobState.FAILED and (one.finished_ms or 0) >= at_ms for one in (record, top)):
            return "failed"
        return "waits" if record.state in LIVE or top.state in LIVE else ""

    def tries(self, cause: Cause, job_id: str, now_ms: int, parent: str = "") -> None:
        """This job of the cause is retried before the others, by itself or through its parent."""
        with self._lock:
            self._tried = dict([*self._tried.items(), (cause, (job_id, now_ms, parent or job_id))][-GROUPS_MAX:])
            self._gone.add(job_id)

    def forget(self, job_ids: Sequence[str]) -> None:
        """These were retried or forgotten here."""
        with self._lock:
            self._gone.update(job_ids)
