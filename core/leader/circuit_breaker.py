"""Circuit breakers: while all jobs of a name fail, their retries wait, and one at a time is tried.

Without them, an outage that outlasts a job's backoffs would use up all its attempts. `holds.py` says how jobs wait.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple
from zlib import crc32

from callboard.core.definitions.retry import DEFAULT_MAX_ATTEMPTS
from callboard.core.execution.failure_streaks import FAILED_JOBS
from callboard.core.execution.run_reports import digest
from callboard.core.leader.holds import Breaker, Trial

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.execution.failure_streaks import Streak
    from callboard.core.leader.holds import Holds
    from callboard.core.records import JobRecord

QUIET_MS: Final = 30_000
"""Time without a completion before a breaker opens."""
FIRST_PAUSE_MS: Final = 10_000
PAUSE_MAX_MS: Final = 300_000
"""The pause between two trials doubles from the first to this."""
OPEN_MAX_MS: Final = 86_400_000
EVIDENCE_MS: Final = 3_600_000
"""Time for which a failure counts."""
LEASE_MS: Final = 120_000
"""Time for which nodes obey a breaker. The leader renews it when half has passed."""


class Evidence(NamedTuple):
    """What all pools have seen of one job name.

    Attributes:
        completed_ms: The time of the last completion, or None.
        opens_ms: The time at which its breaker opens unless a job completes; None if too few have failed.
    """

    completed_ms: int | None
    opens_ms: int | None
    error: str


def evidence(reports: Iterable[Mapping[str, Streak]], holds: Holds, now_ms: int) -> dict[str, Evidence]:
    """Join the pools' streaks, by the jobs' current names."""
    by_name: dict[str, list[Streak]] = {}
    for report in reports:
        for name, streak in report.items():
            by_name.setdefault(holds.current_name(name), []).append(streak)
    return {name: _joined(streaks, holds.released.get(name, 0), now_ms) for name, streaks in by_name.items()}


def _joined(streaks: list[Streak], released_ms: int, now_ms: int) -> Evidence:
    completed_ms = max((one.completed_ms for one in streaks if one.completed_ms is not None), default=None)
    # Before the first pool began to watch, a job may have completed unseen.
    quiet_ms = max(completed_ms or 0, released_ms, min(one.watched_ms for one in streaks))
    from_ms = max(quiet_ms, now_ms - EVIDENCE_MS)
    failed = {job for one in streaks for job, at_ms in one.failed_ms.items() if at_ms >= from_ms}
    latest = max(streaks, key=lambda one: max(one.failed_ms.values(), default=0))
    return Evidence(completed_ms, quiet_ms + QUIET_MS if len(failed) >= FAILED_JOBS else None, latest.error)


def versions_checksum(versions: Iterable[str]) -> int:
    """Return a number that changes with the set of the app's versions; 0 if no node has one."""
    return crc32("\n".join(sorted(set(versions))).encode(errors="replace"))


def opened(seen: Evidence, versions: int, now_ms: int) -> Breaker:
    """Return a breaker that opens now."""
    return Breaker(now_ms, seen.error, now_ms + FIRST_PAUSE_MS, FIRST_PAUSE_MS, now_ms + LEASE_MS, versions)


def why_it_closes(breaker: Breaker, seen: Evidence | None, now_ms: int) -> str:
    """Return the reason for which an open breaker closes now, or an empty string."""
    # A completion just before it opened may have been reported only afterwards.
    if seen is not None and seen.completed_ms is not None and seen.completed_ms > breaker.since_ms - QUIET_MS // 2:
        return "a job has completed"
    return "they were held for a day" if now_ms >= breaker.since_ms + OPEN_MAX_MS else ""


def renewed(breaker: Breaker, versions: int, now_ms: int) -> Breaker:
    """Extend a breaker's lease if that is due. After a deploy, a trial is due at once, and the pauses begin anew."""
    if breaker.lapses_ms - now_ms < LEASE_MS // 2:
        breaker = breaker._replace(lapses_ms=now_ms + LEASE_MS)
    if versions and versions != breaker.versions:
        return breaker._replace(versions=versions, trial_ms=now_ms, pause_ms=FIRST_PAUSE_MS // 2)
    return breaker


def attempts_left(job: JobRecord) -> int:
    """Return a waiting job's remaining attempts. The leader does not know a limit that only its node's queue sets."""
    return (job.max_attempts or DEFAULT_MAX_ATTEMPTS) - job.attempts


def with_trial(breaker: Breaker, job: JobRecord, now_ms: int) -> Breaker:
    """Let a job's next attempt pass, and double the pause until the next trial."""
    pause_ms = min(2 * breaker.pause_ms, PAUSE_MAX_MS)
    return breaker._replace(
        trial=Trial(digest(job.id), job.attempts + 1), trial_ms=now_ms + pause_ms, pause_ms=pause_ms
    )


def closed(holds: Holds, names: Iterable[str], now_ms: int) -> Holds:
    """Close these breakers. It takes new failures to open them again."""
    released = {name: at_ms for name, at_ms in holds.released.items() if at_ms > now_ms - EVIDENCE_MS}
    closing = dict.fromkeys(names, now_ms)
    if not closing:
        return holds
    breakers = {name: one for name, one in holds.breakers.items() if name not in closing}
    return holds._replace(breakers=breakers, released=released | closing)
