"""Errors and argument checks that all stores share."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.checks import check_page, seconds
from callboard.core.errors import (
    Conflict,
    InvalidArgument,
    NotFound,
    PushOutcomeUnknown,
    SchemaTooNew,
    SchemaTooOld,
    SessionEnded,
    StaleEpoch,
    StoreError,
    StoreUnavailable,
    TermRefused,
)
from callboard.core.records import JobState, PoolView, QueueLimits
from callboard.core.storage.batches import ids_in
from callboard.core.storage.placement import AGING_STRICT_S
from callboard.core.storage.unique_keys import bare_key

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.records import NewJob, PoolReport, TermClaim, Token

SCAN_MAX: Final = 10_000
"""The most rows scanned for one page of `in_order`. `SCAN_AT_ONCE` is the most per read."""
SCAN_AT_ONCE: Final = 1_000
PLANS_MAX: Final = 1_000
"""Up to this many workflows are read one by one. With more, jobs of all kinds are scanned for them."""
ENDED: Final = frozenset({JobState.COMPLETED, JobState.FAILED, JobState.CANCELLED})
ORDERED: Final = ENDED | {JobState.WAITING, JobState.DELAYED, JobState.READY}
"""States whose jobs have a natural sort order."""


def name_taken(node: str, pid: int, host: str, ttl_s: float) -> Conflict:
    """Return the error for a name in use by a live node, which the other arguments describe."""
    return Conflict(
        f"a node named {node} is alive already (pid {pid} on {host or 'an unnamed host'}); give this one "
        f"another name, or wait until the leader has ended that session ({ttl_s:g} s after its last "
        "heartbeat)"
    )


def session_ended(session: int) -> SessionEnded:
    """Return the error for a node whose session was ended."""
    return SessionEnded(f"session {session} has ended; the node must drop what it held and open another")


def stale_epoch(number: int, owner: str) -> StaleEpoch:
    """Return the error for a deposed leader. The arguments are the store's current epoch."""
    return StaleEpoch(f"the epoch is not the store's epoch {number} of {owner}; this node is no longer leader")


def other_cluster(claim: TermClaim, cluster_id: str, backend: str) -> TermRefused:
    """Return the error for a term from a cluster that does not own the store."""
    return TermRefused(
        f"the store belongs to cluster {cluster_id} on {backend}, not to {claim.cluster_id} on "
        f"{claim.backend}; `callboard cluster adopt` transfers it"
    )


def older_term(claim: TermClaim, number: int, owner: str) -> TermRefused:
    """Return the error for a term that is not newer than the store's."""
    return TermRefused(f"term {claim.number} of {claim.owner} is not newer than the store's term {number} of {owner}")


def no_job(job_id: str) -> NotFound:
    """Return the error for an id that no job has."""
    return NotFound(f"no job {job_id!r}", job=job_id)


def not_failed(job_id: str) -> NotFound:
    """Return the error for an id that no failed job has."""
    return NotFound(f"no failed job {job_id!r}", job=job_id)


def ran_again(job_id: str, token: Token | None) -> Conflict:
    """Return the error for a failed job that has run again since the operator read it."""
    return Conflict(f"job {job_id} has run again since (its token is {token}); check it again", job=job_id)


def key_held(job_id: str, holder: str, key: str | None) -> Conflict:
    """Return the error for a failed job whose unique key another one holds."""
    return Conflict(
        f"job {holder} holds the unique key {bare_key(key or '')!r} now; cancel it first, or forget this one",
        job=job_id,
    )


def not_fresh() -> Conflict:
    """Return the error for a push of jobs that must all be new, when one exists."""
    return Conflict("one of the jobs is there already, and none was pushed")


def push_unknown(why: str, jobs: Sequence[NewJob], cause: BaseException) -> PushOutcomeUnknown:
    """Return the error for a push that was sent and got no answer."""
    return PushOutcomeUnknown(
        f"{why}; whether the push was carried out is unknown: push again under the same ids, which makes no duplicates",
        tuple(ids_in(jobs)),
        cause=cause,
    )


def check_order(state: JobState, queue: str | None, limit: int) -> None:
    """Raise InvalidArgument unless jobs of this state have a natural sort order; see `BoardStore.in_order`."""
    check_page(limit)
    if state not in ORDERED:
        raise InvalidArgument(f"{state.name.lower()} jobs have no sort order: use `jobs`")
    if state is JobState.READY and queue is None:
        raise InvalidArgument("ready jobs are sorted within their queue: name one")


def check_workflows(state: JobState, limit: int) -> None:
    """Raise InvalidArgument unless workflows can have this state; see `BoardStore.workflows`."""
    check_page(limit)
    if state not in ENDED | {JobState.WAITING}:
        raise InvalidArgument(f"no workflow is {state.name.lower()}: it waits for its steps, or has ended")


def no_page_mark(job_id: str) -> NotFound:
    """Return the error for a page cursor that names an unknown job."""
    return NotFound(f"no job {job_id!r} to page on from", job=job_id)


def checked_limits(limits: QueueLimits) -> QueueLimits:
    """Return a queue's limits within their ranges. Raises InvalidArgument."""
    if limits.max_depth is not None and limits.max_depth < 0:
        raise InvalidArgument(f"max_depth must be 0 or more, not {limits.max_depth!r}")
    aging_s = limits.aging_s
    return QueueLimits(limits.max_depth, None if aging_s is None else min(seconds(aging_s, "aging_s"), AGING_STRICT_S))


def pool_view(report: PoolReport, held: Mapping[str, int]) -> PoolView:
    """Return a pool as the leader sees it; `held` counts a session's jobs by queue, those of other pools too."""
    own = {share.queue: jobs for share in report.queues if (jobs := held.get(share.queue, 0)) > 0}
    return PoolView(report, sum(own.values()), own)


def spoiled(what: str) -> StoreError:
    """Return the error for corrupt store metadata, on which all operations depend."""
    return StoreError(
        f"the job store's own record says {what}, which callboard never writes: another program changed "
        "it, or the disk is failing; restore the store from a copy"
    )


def too_old(name: str, *, begun: bool) -> SchemaTooOld:
    """Return the error for an old store format. `begun` means that a migration is incomplete."""
    if begun:
        return SchemaTooOld(f"job store {name}: it is half migrated; wait for `callboard migrate`, or run it again")
    return SchemaTooOld(
        f"job store {name}: it has the format of an older version; stop all nodes, take a backup, and "
        "run `callboard migrate`"
    )


def never_released(name: str, version: int) -> StoreError:
    """Return the error for a format that only unreleased builds wrote."""
    return StoreError(
        f"job store {name}: it has schema version {version}, which was never released and can't be "
        "migrated; let the build that wrote it finish its jobs, and begin with an empty store"
    )


def too_new(name: str, has: int, known: int) -> SchemaTooNew:
    """Return the error for an incompatible format of a newer version."""
    return SchemaTooNew(
        f"job store {name}: has schema version {has}, this callboard knows {known}; upgrade callboard on this machine"
    )


def unreadable_version(name: str) -> StoreError:
    """Return the error for a schema version that is not a number."""
    return StoreError(f"job store {name}: its schema version can't be read; restore it from a copy")


def may_not_create(name: str, cause: BaseException) -> StoreError:
    """Return the error for missing tables that the database user may not create."""
    return StoreError(
        f"job store {name}: its tables are missing, and this user may not make them; run `callboard "
        "migrate` as a user who may",
        cause=cause,
    )


class HalfCopied(StoreError):
    """Raised for the target of a `callboard copy` that has not ended."""

    @classmethod
    def at(cls, name: str) -> HalfCopied:
        """Return the error for this store."""
        return cls(f"job store {name}: it is an incomplete copy; wait for `callboard copy`, or run it again")


class StoreClosed(StoreUnavailable):
    """Raised when the program has closed the store itself, so that waiting for it can't help."""


def steps_hint(*, has_steps: bool) -> str:
    """Return the end of a QueueFull's message, for a queue that may never empty by itself."""
    return (
        (
            ". It holds workflow steps that wait for others: those of failed workflows count until you retry or forget "
            "the workflow (`callboard failed`)"
        )
        if has_steps
        else ""
    )
