"""Outlier detection: pools whose runs of a job type fail while those of other nodes complete.

A streak of failures alone proves nothing: the cause may be an API that is down for all. But a pool that fails at once
empties a queue before another has completed one job. So it first goes on probation, where it gets only single trial
jobs. It is ejected once a peer's completion and its own failure have alternated twice, and then keeps getting trials.

| state | ends |
|---|---|
| both | at a completion of that type in the pool; when the peers fail too, or the streak has expired |
| probation | also after `PROBATION_S` without new evidence, once no peer runs that type |

Only runs of the type that fails are evidence, for the pool and against it. A held pool gets no other jobs either, so
the slots that may be held are capped.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.execution.run_reports import PoolId, TypeRuns

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.execution.run_reports import RunReport
    from callboard.core.records import JobRecord, PoolView, SessionView, Survey, Token

STREAK_MIN: Final = 5
PROBATION_S: Final = 30.0
STRIKES: Final = 2
"""An outage that begins or ends between two runs can look like one strike."""
TRIAL_S: Final = (0.5, 30.0)
"""The first and the longest pause between trials. It doubles when one fails."""
_CHANCE_MAX: Final = 1e-5
"""A streak counts if the type's usual share of failures makes it less likely than this."""
_SHARE_MAX: Final = 0.5
_PEER_STREAK: Final = 3
_ATTEMPTS: Final = 3

SuspectId = tuple[PoolId, str]
"""A pool and a job type."""


class Suspect(NamedTuple):
    """The leader's evidence on one streak.

    Attributes:
        since_s: The time at which the leader first saw the streak.
        failed_s: The time at which it saw the last failure.
        mark: The latest run in the alternation of the pool's failures and its peers' completions.
        peer_completed: That run is a peer's.
        strikes: The number of times that the pool has failed after a peer's completion.
        is_held: The pool gets only trials.
    """

    runs: TypeRuns
    since_s: float
    failed_s: float
    mark: Token
    peer_completed: bool = False
    strikes: int = 0
    pause_s: float = TRIAL_S[0]
    is_held: bool = False

    @property
    def is_ejected(self) -> bool:
        """True if the pool is proven to be the cause."""
        return self.strikes >= STRIKES


def open_pools(sessions: Iterable[SessionView]) -> dict[PoolId, PoolView]:
    """Return the pools that accept jobs, full or not."""
    return {
        (view.session, pool.report.name): pool
        for view in sessions
        if not view.draining
        for pool in view.pools
        if pool.report.slots > 0
    }


def queues_of(pool: PoolView) -> list[str]:
    """Return the queues that a pool serves."""
    return [share.queue for share in pool.report.queues]


def judge(
    before: Mapping[SuspectId, Suspect],
    reports: Mapping[PoolId, RunReport],
    sessions: Iterable[SessionView],
    now_s: float,
    inherited: Collection[SuspectId] = (),
) -> dict[SuspectId, Suspect]:
    """Return the evidence on all current streaks. `inherited` has those that the previous leader had ejected."""
    pools = open_pools(sessions)
    queues = {key: set(queues_of(pool)) for key, pool in pools.items()}
    found: dict[SuspectId, Suspect] = {}
    for key, report in reports.items():
        streaks = [(name, runs) for name, runs in report.types.items() if runs.streak >= STREAK_MIN]
        if key not in queues or not streaks:
            continue
        peers = [
            reports[other]
            for other, served in queues.items()
            if other != key and other in reports and not served.isdisjoint(queues[key])
        ]
        for name, runs in streaks:
            suspect = before.get((key, name))
            if suspect is None or suspect.runs.first_failed != runs.first_failed:
                strikes = STRIKES if (key, name) in inherited else 0
                suspect = Suspect(runs, now_s, now_s, runs.first_failed, strikes=strikes)
            found[key, name] = _weigh(suspect, name, runs, peers, now_s)
    return _capped(found, pools, held_pools(before))


def _weigh(suspect: Suspect, name: str, runs: TypeRuns, peers: Sequence[RunReport], now_s: float) -> Suspect:
    others = [peer.types[name] for peer in peers if name in peer.types]
    healthy = [one for one in others if one.last_completed > runs.first_failed and one.streak < _PEER_STREAK]
    failing = sum(one.last_failed > runs.first_failed or one.streak >= STREAK_MIN for one in others)
    running = sum(name in peer.running and not peer.types.get(name, TypeRuns()).streak for peer in peers)
    is_shared = not healthy and 0 < failing >= running
    if is_shared or (not suspect.is_ejected and _is_chance(runs, others)):
        return Suspect(runs, suspect.since_s, suspect.failed_s, runs.last_failed)
    if runs.last_failed > suspect.runs.last_failed:
        pause_s = min(2 * suspect.pause_s, TRIAL_S[1]) if suspect.is_held else suspect.pause_s
        suspect = suspect._replace(failed_s=now_s, pause_s=pause_s)
    suspect = _alternated(suspect._replace(runs=runs), [one.last_completed for one in healthy if not one.streak])
    # A further failure is evidence against the pool only if a peer has shown that the job can complete.
    evidence_s = suspect.failed_s if healthy else suspect.since_s
    return suspect._replace(is_held=suspect.is_ejected or running > 0 or now_s < evidence_s + PROBATION_S)


def _is_chance(runs: TypeRuns, others: Sequence[TypeRuns]) -> bool:
    """Return whether jobs of this type fail so often that such a streak is to be expected."""
    usual = [one for one in others if one.completed] or [runs]
    failed = sum(one.failed for one in usual)
    share = failed / max(1, failed + sum(one.completed for one in usual))
    return share > _SHARE_MAX or share**runs.streak > _CHANCE_MAX


def _alternated(suspect: Suspect, completions: Sequence[Token]) -> Suspect:
    """Extend the alternation by the pool's last failure and its peers' last completions."""
    while not suspect.is_ejected:
        candidates = [suspect.runs.last_failed] if suspect.peer_completed else completions
        mark = min((token for token in candidates if token > suspect.mark), default=None)
        if mark is None:
            break
        suspect = suspect._replace(
            mark=mark, strikes=suspect.strikes + suspect.peer_completed, peer_completed=not suspect.peer_completed
        )
    return suspect


def _capped(
    found: dict[SuspectId, Suspect], pools: Mapping[PoolId, PoolView], held_before: Collection[PoolId]
) -> dict[SuspectId, Suspect]:
    """Release the newest suspects whose slots a queue can't spare, and any pool without a peer.

    A pool is held only while less than half of the queue's slots are, and if a third of them then remain: that is what
    is left when two of three equal nodes are ejected.
    """

    def precedence(suspect_id: SuspectId) -> tuple[bool, bool, float, SuspectId]:
        suspect = found[suspect_id]
        return not suspect.is_ejected, suspect_id[0] not in held_before, suspect.since_s, suspect_id

    total = Counter[str]()
    for pool in pools.values():
        total.update(dict.fromkeys(queues_of(pool), pool.report.slots))
    taken = Counter[str]()
    held = set[PoolId]()
    for key, name in sorted(found, key=precedence):
        suspect = found[key, name]
        if not suspect.is_held or key in held:
            continue
        slots = pools[key].report.slots
        shared = [queue for queue in queues_of(pools[key]) if total[queue] > slots]
        if shared and all(
            2 * taken[queue] < total[queue] and 3 * (total[queue] - taken[queue] - slots) >= total[queue]
            for queue in shared
        ):
            held.add(key)
            taken.update(dict.fromkeys(shared, slots))
        else:
            found[key, name] = suspect._replace(is_held=False)
    return found


def held_pools(suspects: Mapping[SuspectId, Suspect]) -> dict[PoolId, tuple[str, Suspect]]:
    """Return the pools that get only trials, each with the job type of its strongest evidence."""
    ordered = sorted(suspects.items(), key=lambda item: (item[1].is_ejected, -item[1].since_s, item[0]))
    return {key: (name, one) for (key, name), one in ordered if one.is_held}


def without(survey: Survey, held: Collection[PoolId]) -> Survey:
    """Return the survey in which the held pools serve only queues that no other pool does."""
    if not held:
        return survey
    covered = {
        queue for key, pool in open_pools(survey.sessions).items() if key not in held for queue in queues_of(pool)
    }

    def narrowed(pool: PoolView) -> PoolView:
        shares = tuple(share for share in pool.report.queues if share.queue not in covered)
        return pool._replace(report=replace(pool.report, queues=shares))

    return survey._replace(
        sessions=tuple(
            view._replace(
                pools=tuple(narrowed(pool) if (view.session, pool.report.name) in held else pool for pool in view.pools)
            )
            for view in survey.sessions
        )
    )


def may_be_trial(job: JobRecord, *, is_retry: bool = False) -> bool:
    """Return whether a job may be risked: any but the last retry. A queue without retries needs trials too.

    `is_retry` says that a pool has reported its failure. If the job's record shows no attempt all the same, the retry
    is a step's or Celery's, and may be the last.
    """
    if not job.attempts:
        return not is_retry
    return job.attempts + 1 < (job.max_attempts or _ATTEMPTS)
