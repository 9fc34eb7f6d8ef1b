"""Admin commands on the Redis store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.backends.store import refusals
from callboard.core.execution.slots import DRAINING, draining_put
from callboard.core.kv.values import Change, Drop
from callboard.core.records import CancelResult, Retried, Tombstone
from callboard.core.storage.assignments import parts_of, token_of
from callboard.core.storage.batches import ref_of, split_ref

from .kv import KvPart, pack_changes
from .part import Refusal
from .values import shown_text, stored_id

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from callboard.core.ports.operators import ProgressCallback
    from callboard.core.records import QueueLimits, Token

_AT_ONCE: Final = 2_000
"""The most ranges that one script processes, so that none blocks the server for long."""


class OperatorPart(KvPart):
    """The commands of `callboard.core.ports.OperatorStore` and `LifeStore`."""

    def retry_failed(self, job_id: str, token: Token | None) -> None:
        try:
            self._call("retry", stored_id(job_id), token is not None and parts_of(token))
        except Refusal as refusal:
            if refusal.why == "not found":
                raise refusals.not_failed(job_id) from None
            if refusal.why == "key":
                raise refusals.key_held(job_id, *map(shown_text, refusal.details)) from None
            raise refusals.ran_again(job_id, token_of(*refusal.details) if refusal.details[0] else None) from None

    def retry_these(self, jobs: Mapping[str, Token | None]) -> Retried:
        tokens = [token is not None and parts_of(token) for token in jobs.values()]
        (done,) = self._call("retry_these", list(map(stored_id, jobs)), tokens)
        return Retried(done, len(jobs) - done)

    def retry_all_failed(
        self, queue: str | None = None, *, until_ms: int | None = None, told: ProgressCallback | None = None
    ) -> Retried:
        """Retry failed jobs, up to 2,000 per script."""
        retried = kept = position = 0
        more, last_ms = True, until_ms or 0
        while more:
            went, stay, position, last_ms, more = self._call("retry_all", queue or "", position, _AT_ONCE, last_ms)
            retried, kept = retried + went, kept + stay
            if told is not None:
                told(went + stay)
        return Retried(retried, kept)

    def forget_failed(
        self,
        job_ids: Sequence[str] | None,
        queue: str | None = None,
        *,
        until_ms: int | None = None,
        told: ProgressCallback | None = None,
    ) -> int:
        """Delete failed jobs, up to 2,000 per script."""
        if job_ids is not None:
            ids = list(map(stored_id, dict.fromkeys(job_ids)))
            return sum(
                self._call("forget", ids[at : at + _AT_ONCE], queue or "", 0, 0, 0)[0]
                for at in range(0, len(ids), _AT_ONCE)
            )
        went, position, more, last_ms = 0, 0, True, until_ms or 0
        while more:
            gone, position, last_ms, more = self._call("forget", False, queue or "", position, _AT_ONCE, last_ms)  # noqa: FBT003 - for the script
            went += gone
            if told is not None:
                told(gone)
        return went

    def erase(self, job_ids: Sequence[str], pushed_until_ms: int, tombstones: Sequence[Tombstone] = ()) -> None:
        self._call(
            "erase",
            list(map(stored_id, job_ids)),
            pushed_until_ms,
            [(stored_id(one.id), one.unique_key, split_ref(one.ref)[0]) for one in tombstones],
        )

    def tombstones(self) -> Iterator[Tombstone]:
        for name in ("over:forgotten", "keys:until"):
            cursor = b""
            while cursor != b"0":
                cursor, found = self._call("tombstones", name, cursor or b"0", _AT_ONCE)
                yield from (
                    Tombstone(shown_text(job_id), key_spec or None, shown_text(unique_key), ref_of(batch))
                    for job_id, key_spec, unique_key, batch in found
                )

    def cancel(self, job_id: str) -> CancelResult:
        try:
            (what,) = self._call("cancel", stored_id(job_id))
        except Refusal:
            raise refusals.no_job(job_id) from None
        return CancelResult(what)

    def purge(
        self,
        queue: str,
        told: ProgressCallback | None = None,
        *,
        tenant: str | None = None,
        spared: Collection[str] = (),
        until_ms: int | None = None,
    ) -> int:
        """Purge a queue, about 2,000 ranges per script."""
        until = -1 if until_ms is None else until_ms

        def scan(last: int) -> tuple[int, int]:
            """Scan the queue once for batches up to `last` (0: the newest). Return the number purged, and `last`."""
            went, more = 0, True
            mark: list[object] = [1, "", "0"]
            while more:
                if tenant is None:
                    gone, last, more = self._call("purge", queue, _AT_ONCE, last, until, list(spared))
                else:
                    gone, last, more, *mark = self._call("purge_tenant", queue, _AT_ONCE, last, until, tenant, *mark)
                went += gone
                if told is not None:
                    told(gone)
            return went, last

        went, last = scan(0)
        # The second scan finds the jobs that were released behind the first.
        return went and went + scan(last)[0]

    def set_queue(self, queue: str, *, paused: bool | None = None, limits: QueueLimits | None = None) -> None:
        """Change the given settings. Pausing withdraws assigned jobs without using an attempt."""
        numbers: list[int] = []
        if limits is not None:
            max_depth, aging_s = refusals.checked_limits(limits)
            numbers = [-1 if max_depth is None else max_depth, -1 if aging_s is None else round(aging_s * 1000)]
        self._call("set_queue", queue, bool(paused), paused is not None, numbers)

    def set_draining(self, node: str, *, draining: bool) -> None:
        write = draining_put(node) if draining else Drop(DRAINING, node)
        self._call("drain", node, pack_changes([Change([write])]))

    def adopt(self, cluster_id: str, backend: str) -> None:
        self._call("adopt", cluster_id, backend)
