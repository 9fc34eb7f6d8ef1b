"""Pruning on Redis, and the eviction of finished jobs from a server that is full."""

from __future__ import annotations

import logging
import math
import re
from collections import Counter
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.core.errors import StoreUnavailable
from callboard.core.leader.stored_retention import check_pruned, read_settings
from callboard.core.ports.upkeep import ServerLoad
from callboard.core.storage.ids import BATCH_SPAN
from callboard.core.storage.prune_scan import FINISHED_STATES, START, Ended, EndedQuery, PruneScan
from callboard.core.storage.retention import STORE, pinned_ms

from .client import Refused, info_of
from .part import Part
from .values import shown_text

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.ports import JobStore
    from callboard.core.ports.operators import ProgressCallback
    from callboard.core.records import Epoch

_LOG: Final = logging.getLogger(__name__)
_SCAN_MAX: Final = 2_000
_EVICTED_SHARE: Final = 0.05
_RECOUNT_MS: Final = 300_000
_WARN_MS: Final = 60_000


class _QueueTally:
    """The stored finished jobs of each queue: a scan up to one instant, plus those that have finished since.

    Redis has only their total, and counters of the jobs that have ever finished.
    """

    def __init__(self, ever: Mapping[str, int], now_ms: int) -> None:
        self.until_ms, self.after, self.is_complete = now_ms, START, False
        self._offsets = Counter({queue: -jobs for queue, jobs in ever.items()})

    def add(self, found: Sequence[Ended]) -> None:
        for row in found:
            self._offsets[row.queue] += row.jobs
            self.after = row.position
        self.is_complete = len(found) < _SCAN_MAX

    def remove(self, pruned: Sequence[Ended]) -> None:
        for row in pruned:
            if row.position <= self.after or row.position[0] > self.until_ms or self.is_complete:
                self._offsets[row.queue] -= row.jobs

    def counts(self, ever: Mapping[str, int]) -> dict[str, int]:
        return {queue: max(0, jobs + self._offsets[queue]) for queue, jobs in ever.items()}


class PrunePart(Part):
    """Pruning, and `UpkeepStore`."""

    _tally: _QueueTally | None = None
    _evicted_until = START
    _unpinned_ms = math.inf
    """The earliest end of a `result_ttl` for which a job before `_evicted_until` was spared."""
    _warned_ms = 0

    def prune(self, epoch: Epoch, limit: int, scan: PruneScan | None = None) -> int:
        """Prune ended jobs, using the server's clock without correction."""
        scan, defaults = scan or PruneScan(), self._options.retention
        rules = scan.settings.by_queue(defaults)
        now_ms, finished_jobs, failed_jobs, queues = self._call("ended_counts", len(rules) > 1)
        finished, failed = {STORE: finished_jobs}, {STORE: failed_jobs}
        if queues:
            finished = self._finished_by_queue({shown_text(name): n for name, n, _ in queues}, finished_jobs, now_ms)
            failed = {shown_text(name): n for name, _, n in queues}
        else:
            self._tally = None
        lanes = scan.begin(defaults, finished, failed, now_ms, limit)
        found = self._read_ended(*(lane.query for lane in lanes))
        chosen = [row for lane, rows in zip(lanes, found, strict=True) for row in lane.choose(rows)]
        removed = self._remove(chosen, limit, rules[STORE].ids_age_s, epoch)
        scan.commit()
        if self._tally is not None:
            self._tally.remove(scan.finished.chosen)
            scan.more |= not self._tally.is_complete
        self._keep_within_memory()
        return removed

    def _finished_by_queue(self, ever: Mapping[str, int], total: int, now_ms: int) -> dict[str, int]:
        """Return lower bounds, which are exact unless another process has recently removed jobs."""
        tally = self._tally
        if tally is None or (
            tally.is_complete and now_ms - tally.until_ms > _RECOUNT_MS and sum(tally.counts(ever).values()) != total
        ):
            tally = self._tally = _QueueTally(ever, now_ms)
        if not tally.is_complete:
            tally.add(*self._read_ended(EndedQuery(FINISHED_STATES, tally.after, tally.until_ms, _SCAN_MAX)))
        counts = tally.counts(ever) if tally.is_complete else {}
        drift = max(0, sum(counts.values()) - total)
        return {queue: max(0, jobs - drift) for queue, jobs in counts.items()}

    def _read_ended(self, *queries: EndedQuery) -> list[list[Ended]]:
        """Return the first ranges for each query, oldest first."""
        (replies,) = self._call(
            "ended",
            [
                (state.name.lower(), after_ms, batch * BATCH_SPAN + till, until_ms, limit)
                for states, (after_ms, batch, till), until_ms, limit in queries
                for state in states
            ],
        )
        return [
            sorted(
                [row for state in query.states for row in _ended(replies.pop(0), state.name.lower())],
                key=lambda row: row.position,
            )[: query.limit]
            for query in queries
        ]

    def _remove(
        self, rows: Sequence[Ended], ids_max: int = 0, ids_age_s: float = 0.0, epoch: Epoch | None = None
    ) -> int:
        """Remove these ranges, and up to `ids_max` ranges of old ids. Return the total of jobs and ids."""
        (removed,) = self._call(
            "prune",
            epoch is not None and self._fence(epoch),
            ids_max,
            round(ids_age_s * 1000),
            [row.row[0] for row in rows],
            [row.row[1] for row in rows],
            [row.position[0] for row in rows],
            [row.jobs for row in rows],
        )
        return int(removed)

    def prune_finished(self, *, until_ms: int | None = None, told: ProgressCallback | None = None) -> int:
        """Remove finished jobs, up to 2,000 ranges per script."""
        last_ms = cast("KvStore", self).read_entries(()).now_ms if until_ms is None else until_ms
        total = 0
        while rows := self._read_ended(EndedQuery(FINISHED_STATES, START, last_ms, _SCAN_MAX))[0]:
            total += (removed := self._remove(rows))
            if told is not None:
                told(removed)
        return total

    def drop_queue(self, queue: str) -> bool:
        store = cast("JobStore", self)
        if any(store.jobs(state, queue, 1) for state in FINISHED_STATES):
            return False
        return bool(self._call("drop_queue", queue)[0])

    def server_load(self) -> ServerLoad:
        try:
            info = info_of(self._client)
        except Refused as error:
            return ServerLoad(unchecked=f"connections and memory: the user needs the right +info ({error})")
        self._check.update(info)
        clients, clients_max, used, most = (
            int(info.get(name, "0")) for name in ("connected_clients", "maxclients", "used_memory", "maxmemory")
        )
        return ServerLoad(
            clients,
            clients_max,
            "maxclients",
            used,
            most,
            evicts_cache=self._evicts_cache(info),
            loss=self._check.loss,
            exposure=self._check.state.exposure(durable=self._client.address.durable),
            unchecked="" if clients_max else "connections: the server does not report their limit",
        )

    def _evicts_cache(self, memory: Mapping[str, str]) -> bool:
        """Return True while the server has other programs' keys that it evicts to make room."""
        return memory.get("maxmemory_policy", "").startswith("volatile-") and any(
            re.search(r"\bexpires=[1-9]", one) for one in info_of(self._client, b"keyspace").values()
        )

    def _keep_within_memory(self) -> None:
        try:
            memory = info_of(self._client, b"memory")
            if self._evicts_cache(memory):
                return
        except (StoreUnavailable, Refused) as error:  # INFO may be denied; a push frees memory if it is full
            _LOG.debug("the server's memory is not known: %s", error)
            return
        most = int(memory.get("maxmemory", "0")) * self._options.full_share
        excess = int(memory.get("used_memory", "0")) - most
        if most and excess > 0:
            self.make_room(round(excess))

    def _evict(self) -> bool:
        """Prune the oldest finished jobs early, but none within its `result_ttl`. Return False if none is left."""
        now_ms, finished, _, _ = self._call("ended_counts", False)  # noqa: FBT003 - for the script
        if now_ms >= self._unpinned_ms:
            self._evicted_until, self._unpinned_ms = START, math.inf
        store, after, chosen = cast("KvStore", self), self._evicted_until, list[Ended]()
        limit = min(_SCAN_MAX, 1 + int(finished * _EVICTED_SHARE))
        while not chosen and (rows := self._read_ended(EndedQuery(FINISHED_STATES, after, now_ms, limit))[0]):
            if rows[-1].position <= after:  # a malformed name
                break
            for row in rows:
                if (pinned_until_ms := row.position[0] + pinned_ms(row.result_ttl_ms)) <= now_ms:
                    chosen.append(row)
                else:
                    self._unpinned_ms = min(self._unpinned_ms, pinned_until_ms)
            after = self._evicted_until = rows[-1].position
        removed = self._remove(chosen, _SCAN_MAX, read_settings(store).of(self._options.retention).ids_age_s)
        check_pruned(store, chosen)
        if chosen and abs(now_ms - self._warned_ms) >= _WARN_MS:
            self._warned_ms = now_ms
            _LOG.warning(
                "job store %s is full: completed jobs are pruned early, unless they have a result_ttl; raise "
                "maxmemory, or retain fewer (`callboard retention`)",
                self._client.address.shown,
            )
        return bool(removed or chosen)


def _ended(flat: Sequence[Any], state_name: str) -> list[Ended]:
    """Decode one list of ended.lua."""
    rows: list[Ended] = []
    for name, ended_ms, queue, ttl_ms, is_workflow in zip(*[iter(flat)] * 5, strict=True):
        try:
            batch, first, till = int(name[:14]), int(name[14:18], 16), int(name[18:22], 16)
        except ValueError:  # another program wrote it: pruning removes it
            batch, first, till = 0, 0, 1
        rows.append(
            Ended(
                (ended_ms, batch, till),
                max(1, till - first),
                queue.decode(errors="replace"),
                ttl_ms,
                name[22:].decode(errors="replace"),
                is_workflow,
                (name, state_name),
            )
        )
    return rows
