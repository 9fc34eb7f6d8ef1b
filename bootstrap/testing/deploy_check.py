"""The check before a deploy: what this process's code would do with the jobs in a store."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from callboard.backends.durable.dry_run import DryRun
from callboard.backends.executors.runs.job_runner import Ending, Runs
from callboard.backends.executors.runs.time_limit import raising
from callboard.backends.system import NS, boot_ns
from callboard.core.body import read_body
from callboard.core.durable.history_format import last_calls
from callboard.core.errors import CodecError, InvalidArgument, TimeLimitExceeded
from callboard.core.execution.outcome import QueueDefaults
from callboard.core.execution.run_entries import load_history
from callboard.core.execution.runs import EndKind
from callboard.core.lifecycle import HELD, LIVE, Event
from callboard.core.records import JobState, Step, TakenJob, Token
from callboard.core.registry import registry
from callboard.core.storage.ids import EVENT_NAME, FLOW_NAME
from callboard.core.storage.job_states import in_parts
from callboard.core.workflows.rerun import remembering
from callboard.reads.jobs import all_matches
from callboard.testing.engine import execute

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.context import JobContext
    from callboard.core.monitoring.job_filter import JobFilter
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord
    from callboard.fakes.read_only_store import Left

Verdict = Literal["fails", "unrunnable", "unreadable", "warns", "partial", "running"]
FATAL: Final[tuple[Verdict, ...]] = ("fails", "unrunnable", "unreadable")
_STATES: Final = (JobState.DELAYED, JobState.WAITING, JobState.READY, JobState.ASSIGNED, JobState.RUNNING)
"""In the order in which a woken job passes them, so that the search does not miss it."""
_JOBS_AT_ONCE: Final = 50
_NUMBERS: Final = re.compile(r"[\w-]*\d[\w-]*")
_FRAME: Final = re.compile(r'File "(.*)", line (\d+)')


class Finding(NamedTuple):
    """One result for a job. `site` is the file and line at which its own code has raised, or empty."""

    verdict: Verdict
    message: str
    site: str = ""


@dataclass(slots=True)
class Cause:
    """The jobs of one name with the same finding. It has the first one's message."""

    name: str
    finding: Finding
    ids: list[str] = field(default_factory=list[str])


@dataclass(slots=True)
class CheckReport:
    """The findings of a check.

    Attributes:
        jobs: The number of jobs that it has seen.
        replayed: The number of those whose code has run. The others have no stored step or wait.
    """

    jobs: int = 0
    replayed: int = 0
    causes: dict[tuple[str, ...], Cause] = field(default_factory=dict[tuple[str, ...], Cause])

    def add(self, job: JobRecord, finding: Finding) -> None:
        """Count a job under its cause. Messages that differ only in numbers and ids are one cause."""
        text = finding.message.partition(":")[0] if finding.site else finding.message.replace(f"job {job.id}", "")
        key = finding.verdict, job.name, finding.site, _NUMBERS.sub("", text)
        ids = self.causes.setdefault(key, Cause(job.name, finding)).ids
        if job.id not in ids[-1:]:
            ids.append(job.id)

    def count(self, *verdicts: Verdict) -> int:
        """Return the number of jobs with one of these verdicts."""
        return len({job_id for one in self.causes.values() if one.finding.verdict in verdicts for job_id in one.ids})


def jobs_to_check(store: JobStore, wanted: JobFilter) -> list[str]:
    """Return the ids of the matching jobs. Without a state or ids, those are the ones that have not ended."""
    if wanted.state is not None or wanted.ids is not None:
        return all_matches(store, wanted)
    return list({job_id: None for state in _STATES for job_id in all_matches(store, wanted._replace(state=state))})


def with_open_body(store: JobStore, job: JobRecord) -> JobRecord:
    """Return a job with the arguments that a node would get. Raises CodecError."""
    if (opened := getattr(store, "body_to_run", None)) is not None:  # with a payload key, a plain job must not run
        job = job._replace(body=opened(job))
    read_body(job.body)
    return job


def as_taken(job: JobRecord, attempt: int) -> TakenJob:
    """Rebuild a job as a node receives it."""
    return TakenJob(
        job.ref, job.id, job.token or Token(0, 0), job.name, job.queue, job.body, attempt, job.losses, Step.HANDLE,
        job.max_attempts, timeout_s=None, backoff=None, error=None, has_failed_hook=False, pushed_ms=job.pushed_ms)


class DeployCheck:
    """A check of jobs against the imported app. All stores of this process must be read-only, and share `left`."""

    def __init__(self, store: JobStore, left: Left) -> None:
        """Start with an empty report."""
        self.report = CheckReport()
        self._store, self._left = store, left
        self._runs = Runs(self._on_event, lambda _token, _fields: None)
        self._warnings: list[Finding] = []

    def run(self, job_ids: Sequence[str], advance: Callable[[int], None]) -> None:
        """Check these jobs, and call `advance` with the number done since its last call. Store errors propagate."""
        for part in in_parts(job_ids, _JOBS_AT_ONCE):
            self._left.reset()
            jobs = [job for job in self._store.records(part) if job.name not in (FLOW_NAME, EVENT_NAME)]
            try:
                durable = set(remembering(self._store, part))
            except CodecError:  # each job's own read tells which one it is
                durable = set(part)
            for job in jobs:
                self.report.jobs += 1
                try:
                    findings = self._check(with_open_body(self._store, job), has_history=job.id in durable)
                except CodecError as error:
                    findings = [Finding("unreadable", error.message)]
                for finding in findings:
                    self.report.add(job, finding)
                advance(1)
            advance(len(part) - len(jobs))

    def _on_event(self, event: str, _token: Token | None, fields: dict[str, Any]) -> None:
        if event == "job.warning":
            self._warnings.append(Finding("warns", f"{fields['code']}: {fields['message']}"))

    def _check(self, job: JobRecord, *, has_history: bool) -> list[Finding]:
        taken = as_taken(job, job.attempts + 1 if job.state in LIVE else 1)  # a retry counts from 1 again
        run = self._runs.begin(taken, boot_ns(), 0.0)
        if isinstance(run, Ending):
            if run.kind is EndKind.UNKNOWN_JOB or run.error is None:
                return [Finding("unrunnable", "this app has no such job: keep its old name and version until these "
                                              "have ended or, if another app runs them, select with --queue")]
            takes = ", ".join(registry.get(job.name).signature.parameters) or "no arguments"
            return [Finding("unrunnable", f"{run.error.message}; it now takes {takes}")]
        try:
            if run.body.types and not run.body.inputs:
                run.definition.typed(run.body)
        except InvalidArgument as error:
            return [Finding("fails", f"InvalidArgument: {error.message}")]
        if has_history and job.state in HELD:
            return [Finding("running", "its history is still being written: check again once it sleeps")]
        self._left.reset()
        # The code of any other job is its work, not a replay.
        if not (has_history and last_calls(load_history(self._store, job.id))):
            return []
        return self._replay(job, taken, run.definition.options.timeout_s or QueueDefaults().timeout_s)

    def _replay(self, job: JobRecord, taken: TakenJob, timeout_s: float) -> list[Finding]:
        last = next((run for run in reversed(job.history) if run.end != Event.RELEASE.value), None)
        if job.state not in LIVE or last is None:
            until_ms, is_asleep = job.finished_ms or job.pushed_ms, False
        else:
            until_ms, is_asleep = last.ended_ms, last.end == Event.SLEEP.value
        self._left.reset(until_ms)
        self._warnings = []
        made: list[DryRun] = []

        def begin(context: JobContext) -> None:
            made.append(DryRun(context, until_ms, is_asleep=is_asleep))

        with raising([(timeout_s, TimeLimitExceeded)]):
            ending, _ = execute(self._runs, taken, boot_ns() / NS, timeout_s, before=begin)
        self.report.replayed += 1
        return [*self._warnings, *_findings_of(ending, made[0])]


def _findings_of(ending: Ending, steps: DryRun) -> list[Finding]:
    if steps.misuse is not None:
        return [Finding("fails", str(steps.misuse))]
    if (error := ending.error) is not None and ending.snooze_s is None:
        frames = _FRAME.findall(error.traceback)
        message = f"{error.kind}: {error.message}" if error.message else error.kind
        return [Finding("fails", message, ":".join(frames[-1]) if frames else "")]
    if not steps.unreached:
        return []
    if ending.kind is EndKind.COMPLETED:
        return [Finding("warns", f"it completes without {steps.unreached[-1]!r}, which it had reached")]
    where = f"begin {steps.held_at!r}" if steps.held_at else "snooze"
    return [Finding("partial", f"it would {where} before it is back at {steps.unreached[-1]!r}, and the check ends "
                               "there; a step or wait with a new name runs again")]
