"""Outlier detection: pools whose runs of a job type fail while those of other nodes complete.

A streak of failures alone proves nothing: the cause may be an API that is down for all. But a pool that fails at once
empties a queue before another has completed one job. So it first goes on probation, where it gets only single trial
jobs. It is ejected once a peer's completion and its own failure have alternated twice, and then keeps getting trials.

| state | ends |
|---|---|
| probation | at any completion in the pool; after `PROBATION_S` if no peer runs that type |
| ejected | at a completion of that type in the pool |
| both | when the peers fail too, the streak has expired, or too few other pools are left |
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.execution.run_reports import PoolId

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.execution.run_reports import RunReport, TypeRuns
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
        mark: The latest run in the alternation of the pool's failures and its peers' completions.
        peer_completed: That run is a peer's.
        strikes: The number of times that the pool has failed after a peer's completion.
        is_held: The pool gets only trials.
    """

    runs: TypeRuns
    since_s: float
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
    return {(view.session, pool.report.name): pool for view in sessions if not view.draining
            for pool in view.pools if pool.report.slots > 0}


def queues_of(pool: PoolView) -> list[str]:
    """Return the queues that a pool serves."""
    return [share.queue for share in pool.report.queues]


def judge(before: Mapping[SuspectId, Suspect], reports: Mapping[PoolId, RunReport], sessions: Iterable[SessionView],
          now_s: float, inherited: Collection[SuspectId] = ()) -> dict[SuspectId, Suspect]:
    """Return the evidence on all current streaks. `inherited` has those that the previous leader had ejected."""
    queues = {key: set(queues_of(pool)) for key, pool in open_pools(sessions).items()}
    found: dict[SuspectId, Suspect] = {}
    for key, report in reports.items():
        streaks = [(name, runs) for name, runs in report.types.items() if runs.streak >= STREAK_MIN]
        if key not in queues or not streaks:
            continue
        peers = [reports[other] for other, served in queues.items()
                 if other != key and other in reports and not served.isdisjoint(queues[key])]
        for name, runs in streaks:
            suspect = before.get((key, name))
            if suspect is None or suspect.runs.first_failed != runs.first_failed:
                suspect = Suspect(runs, now_s, runs.first_failed, strikes=STRIKES if (key, name) in inherited else 0)
            found[key, name] = _weigh(suspect, name, report, peers, now_s)
    return _capped(found, queues)


def _weigh(suspect: Suspect, name: str, own: RunReport, peers: Sequence[RunReport], now_s: float) -> Suspect:
    runs = own.types[name]
    others = [peer.types[name] for peer in peers if name in peer.types]
    healthy = [one for one in others if one.last_completed > runs.first_failed and one.streak < _PEER_STREAK]
    failing = sum(one.last_failed > runs.first_failed or one.streak >= STREAK_MIN for one in others)
    running = sum(name in peer.running and not peer.is_failing for peer in peers)
    is_shared = not healthy and 0 < failing >= running
    if is_shared or (not suspect.is_ejected and _is_chance(runs, others)):
        return Suspect(runs, suspect.since_s, runs.last_failed)
    if suspect.is_held and runs.last_failed > suspect.runs.last_failed:
        suspect = suspect._replace(pause_s=min(2 * suspect.pause_s, TRIAL_S[1]))
    suspect = _alternated(suspect._replace(runs=runs), [one.last_completed for one in healthy if not one.streak])
    is_open = bool(healthy or running) or now_s < suspect.since_s + PROBATION_S
    return suspect._replace(is_held=suspect.is_ejected or (own.is_failing and is_open))


def _is_chance(runs: TypeRuns, others: Sequence[TypeRuns]) -> bool:
    """Return whether jobs of this type fail so often that such a streak is to be expected."""
    usual = [one for one in others if one.completed] or [runs]
    failed = sum(one.failed for one in usual)
    share = failed / max(1, failed + sum(one.completed for one in usual))
    return share > _SHARE_MAX or share ** runs.streak > _CHANCE_MAX


def _alternated(suspect: Suspect, completions: Sequence[Token]) -> Suspect:
    """Extend the alternation by the pool's last failure and its peers' last completions."""
    while not suspect.is_ejected:
        candidates = [suspect.runs.last_failed] if suspect.peer_completed else completions
        mark = min((token for token in candidates if token > suspect.mark), default=None)
        if mark is None:
            break
        suspect = suspect._replace(mark=mark, strikes=suspect.strikes + suspect.peer_completed,
                                   peer_completed=not suspect.peer_completed)
    return suspect


def _capped(found: dict[SuspectId, Suspect], queues: Mapping[PoolId, set[str]]) -> dict[SuspectId, Suspect]:
    """Release the newest suspects beyond half of a queue's pools, rounded up, and any pool without a peer."""
    serving = Counter(queue for served in queues.values() for queue in served)
    taken, held = Counter[str](), set[PoolId]()
    for (key, name), one in sorted(found.items(), key=lambda item: (not item[1].is_ejected, item[1].since_s, item[0])):
        if not one.is_held or key in held:
            continue
        shared = [queue for queue in queues[key] if serving[queue] > 1]
        if shared and all(2 * taken[queue] < serving[queue] for queue in shared):
            held.add(key)
            taken.update(shared)
        else:
            found[key, name] = one._replace(is_held=False)
    return found


def held_pools(suspects: Mapping[SuspectId, Suspect]) -> dict[PoolId, tuple[str, Suspect]]:
    """Return the pools that get only trials, each with the job type of its strongest evidence."""
    ordered = sorted(suspects.items(), key=lambda item: (item[1].is_ejected, -item[1].since_s, item[0]))
    return {key: (name, one) for (key, name), one in ordered if one.is_held}


def without(survey: Survey, held: Collection[PoolId]) -> Survey:
    """Return the survey in which the held pools serve only queues that no other pool does."""
    if not held:
        return survey
    covered = {queue for key, pool in open_pools(survey.sessions).items() if key not in held
               for queue in queues_of(pool)}

    def narrowed(pool: PoolView) -> PoolView:
        shares = tuple(share for share in pool.report.queues if share.queue not in covered)
        return pool._replace(report=replace(pool.report, queues=shares))

    return survey._replace(sessions=tuple(
        view._replace(pools=tuple(narrowed(pool) if (view.session, pool.report.name) in held else pool
                                  for pool in view.pools)) for view in survey.sessions))


def may_be_trial(job: JobRecord) -> bool:
    """Return whether a job may be risked: any but the last retry. A queue without retries needs trials too."""
    return not job.attempts or job.attempts + 1 < (job.max_attempts or _ATTEMPTS)
