"""Held jobs: those whose name an operator has paused, and the retries of a name whose circuit breaker is open.

A store assigns jobs without looking at their names. So a node returns a held job unstarted, to the list in which the
unroutable jobs of its queue and name wait (`unroutable.py`). The leader leaves it there until it may run. A leader that
knows no holds assigns it like any unroutable job, so none is stranded.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.definitions.ownership import without_version
from callboard.core.error_record import encode_error
from callboard.core.execution.run_reports import digest
from callboard.core.leader.unroutable import is_unroutable, unroutable_list
from callboard.core.lifecycle import Event
from callboard.core.records import ErrorRecord, Outcome, OutcomeKind, Step

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.records import JobRecord, RunRecord, TakenJob, UnroutableGroup

_SENDING_MS: Final = 3_000
_PAUSED: Final = encode_error(ErrorRecord("Held", "jobs of this name were paused"))
_FAILING: Final = encode_error(ErrorRecord("Held", "jobs of this name kept failing, so their retries had to wait"))


class Trial(NamedTuple):
    """The one attempt that passes an open circuit breaker. `job` is the digest of an id, which erasure may ignore."""

    job: int = 0
    attempt: int = 0


class Breaker(NamedTuple):
    """An open circuit breaker. Times are by the store's clock.

    Attributes:
        error: The type of the last error before it opened; empty if errors are secret.
        pause_ms: The time from the last trial to the next, which is due at `trial_ms`.
        lapses_ms: Jobs that become due later pass. The leader keeps postponing this, unless it knows no breakers.
        versions: A checksum of the app's versions on the live nodes.
    """

    since_ms: int
    error: str
    trial_ms: int
    pause_ms: int
    lapses_ms: int
    versions: int
    trial: Trial = Trial()

    def rests(self, now_ms: int) -> bool:
        """Return True between two trials, once the last one's job has been sent."""
        return self.trial_ms - self.pause_ms + _SENDING_MS <= now_ms < self.trial_ms


class Holds(NamedTuple):
    """The names whose jobs are held.

    Attributes:
        paused: The time of each pause. A name without a version covers all versions.
        breakers: The open circuit breakers, by name.
        released: The times at which retries were lately released, by name. Earlier failures no longer count.
        aliases: The current name of each former name, both without a version.
    """

    paused: Mapping[str, int] = MappingProxyType({})
    breakers: Mapping[str, Breaker] = MappingProxyType({})
    released: Mapping[str, int] = MappingProxyType({})
    aliases: Mapping[str, str] = MappingProxyType({})

    @property
    def is_empty(self) -> bool:
        """True if no job is held."""
        return not (self.paused or self.breakers)

    def current_name(self, name: str) -> str:
        """Return the name that the deployed code has for a job's stored name."""
        plain = without_version(name)
        return self.aliases.get(plain, plain) + name.removeprefix(plain)

    def covers(self, given: str, name: str) -> bool:
        """Return whether an operator who gives one name means the jobs that are stored under another."""
        current = self.current_name(name)
        return self.current_name(given) in {current, without_version(current)}

    def pause_of(self, name: str) -> str | None:
        """Return the paused name that covers jobs of this name, if there is one."""
        return next((given for given in self.paused if self.covers(given, name)), None)

    def breaker_of(self, name: str) -> Breaker | None:
        """Return the open circuit breaker of jobs of this name, if there is one."""
        return self.breakers.get(self.current_name(name))

    def has(self, name: str) -> bool:
        """Return whether any jobs of this name are held."""
        return self.pause_of(name) is not None or self.breaker_of(name) is not None

    def keeps(self, group: UnroutableGroup) -> bool:
        """Return whether a group waits because its name is held."""
        return may_have_held_jobs(group) and self.has(group.name)

    def stops(self, job: JobRecord) -> bool:
        """Return whether a node would return this waiting job unstarted."""
        return self.pause_of(job.name) is not None or _stops(self.breaker_of(job.name), job.id, job.attempts + 1)

    def outcome_for(self, job: TakenJob, *, has_breaker: bool) -> Outcome | None:
        """Return the outcome with which a node returns a job, or None if it may start. A failed() always may."""
        if job.step is not Step.HANDLE:
            return None
        breaker = self.breaker_of(job.name) if has_breaker else None
        if self.pause_of(job.name) is not None:
            reason = _PAUSED
        elif breaker is not None and job.due_ms < breaker.lapses_ms and _stops(breaker, job.id, job.attempt):
            reason = _FAILING
        else:
            return None
        return Outcome(job.held, OutcomeKind.NOT_KNOWN, error=reason, shelf=unroutable_list(job.queue, job.name))


def _stops(breaker: Breaker | None, job_id: str, attempt: int) -> bool:
    return breaker is not None and attempt > 1 and breaker.trial != (digest(job_id), attempt)


def may_have_held_jobs(group: UnroutableGroup) -> bool:
    """Return False for a group that waits for a payload key or a signature."""
    return group.list_name == unroutable_list(group.queue, group.name)


def is_hold(run: RunRecord) -> bool:
    """Return whether a node returned a job because it was held. For an unknown job, it gives no reason."""
    return run.end == Event.SET_ASIDE.value and run.error is not None


def was_held(job: JobRecord) -> bool:
    """Return whether a job waits where a hold has put it. That hold may have ended since."""
    return is_unroutable(job.list_name) and bool(job.history) and is_hold(job.history[-1])
