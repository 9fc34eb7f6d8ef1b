"""The check before a deploy: what this process's code would do with the jobs in a store."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, Final, Literal

from callboard.backends.durable.dry_run import DryRun, events_and_takes
from callboard.backends.executors.runs.endings import Ending
from callboard.backends.executors.runs.run import Runs
from callboard.backends.executors.runs.time_limit import raising
from callboard.backends.system import NS, boot_ns
from callboard.core.body import read_body
from callboard.core.celery_broker.names import ADMIN_JOB
from callboard.core.definitions.ownership import APP_PREFIX, without_version
from callboard.core.durable.deploy_findings import FATAL, Finding, Replay, findings_of
from callboard.core.durable.events import AWAITED_MAX, all_awaited_by, event_id
from callboard.core.durable.history import load_history
from callboard.core.durable.history_format import last_calls
from callboard.core.durable.sagas import stored_compensations
from callboard.core.durable.sleepers import is_asleep
from callboard.core.durable.steps import WaitKind
from callboard.core.durable.taken_events import TakenEvents
from callboard.core.errors import CodecError, InvalidArgument, TimeLimitExceeded
from callboard.core.execution.outcome import QueueDefaults
from callboard.core.execution.runs import EndKind
from callboard.core.kv.kinds import EVENT
from callboard.core.kv.store import entries_by_id
from callboard.core.lifecycle import HELD, LIVE, Event
from callboard.core.monitoring.job_filter import JobFilter
from callboard.core.records import JobState, Step, TakenJob, Token
from callboard.core.registry import registry
from callboard.core.scheduling.cron_reads import read_schedules, schedules_of_tenant
from callboard.core.scheduling.current_options import job_under
from callboard.core.storage.ids import EVENT_NAME, FLOW_NAME, flow_of
from callboard.core.storage.job_states import in_parts
from callboard.core.workflows.rerun import remembering
from callboard.reads.selection import all_matches
from callboard.testing.engine import execute

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from callboard.core.context import JobContext
    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.durable.deploy_findings import Verdict
    from callboard.core.durable.stored_calls import Call
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob, ScheduleRow
    from callboard.fakes.read_only_store import Left

_STATES: Final = (JobState.DELAYED, JobState.WAITING, JobState.READY, JobState.ASSIGNED, JobState.RUNNING)
"""In the order in which a woken job passes them, so that the search does not miss it."""
_JOBS_AT_ONCE: Final = 50
_NUMBERS: Final = re.compile(r"[\w-]*\d[\w-]*")
_FRAME: Final = re.compile(r'File "(.*)", line (\d+)')
_UNKNOWN: Final = Finding(
    "unrunnable",
    "this app has no such job: keep its old name and version until these have "
    "ended or, if another app runs them, select with --queue",
)
_UNKNOWN_TO_ENTRY: Final = Finding(
    "unrunnable",
    "this app has no such job: keep its old name and version until these entries are "
    "replaced or, if another app runs them, select with --queue",
)


@dataclass(slots=True)
class Cause:
    """The jobs of one name with the same finding. It has the first one's message, and the names of all.

    Attributes:
        is_of_entries: `ids` has the names of cron entries that would push such a job.
    """

    name: str
    finding: Finding
    is_of_entries: bool = False
    ids: list[str] = field(default_factory=list[str])
    names: dict[str, None] = field(default_factory=dict[str, None])


@dataclass(slots=True)
class CheckReport:
    """The findings of a check.

    Attributes:
        is_strict: True if a stored name that is neither reached nor accepted fails the check.
        jobs: The number of jobs that it has seen.
        replayed: The number of those whose code has run. The others have no stored step or wait.
        entries: The number of cron entries that it has seen.
        failing: The jobs and cron entries for which the check fails.
    """

    is_strict: bool = False
    jobs: int = 0
    replayed: int = 0
    entries: int = 0
    failing: set[str] = field(default_factory=set[str])
    causes: dict[tuple[str, ...], Cause] = field(default_factory=dict[tuple[str, ...], Cause])

    def add(self, job: JobRecord, finding: Finding) -> None:
        """Count a job under its cause. Messages that differ only in numbers and ids are one cause."""
        text = finding.message.partition(":")[0] if finding.site else finding.message.replace(f"job {job.id}", "")
        key = finding.verdict, job.name, finding.site, _NUMBERS.sub("", text)
        cause = self.causes.setdefault(key, Cause(job.name, finding))
        cause.names |= dict.fromkeys(finding.names)
        if job.id not in cause.ids[-1:]:
            cause.ids.append(job.id)
        if finding.verdict in FATAL or (self.is_strict and finding.names):
            self.failing.add(job.id)

    def add_entry(self, entry: str, job: str, finding: Finding) -> None:
        """Count a cron entry, whose next tick would push a job that can't run, under its cause."""
        key = "cron", finding.verdict, job, _NUMBERS.sub("", finding.message)
        self.causes.setdefault(key, Cause(job, finding, is_of_entries=True)).ids.append(entry)
        self.failing.add(f"cron entry {entry}")

    def count(self, *verdicts: Verdict) -> int:
        """Return the number of jobs with one of these verdicts."""
        causes = (one for one in self.causes.values() if not one.is_of_entries)
        return len({job_id for one in causes if one.finding.verdict in verdicts for job_id in one.ids})


def jobs_to_check(store: JobStore, wanted: JobFilter) -> list[str]:
    """Return the ids of the matching jobs. Without a state or ids, those are the ones that have not ended."""
    if wanted.state is not None or wanted.ids is not None:
        return all_matches(store, wanted)
    return list({job_id: None for state in _STATES for job_id in all_matches(store, wanted._replace(state=state))})


def entries_to_check(store: JobStore, wanted: JobFilter) -> list[ScheduleRow]:
    """Return the cron entries of the wanted queue, name and tenant. Any other condition selects only jobs.

    Those of `cron=` are left out, since the deploy replaces them.
    """
    if wanted != JobFilter(queue=wanted.queue, name=wanted.name, tenant=wanted.tenant):
        return []
    rows = read_schedules(store) if wanted.tenant is None else schedules_of_tenant(store, wanted.tenant).rows
    return [
        row
        for row in rows
        if not row.program.startswith(APP_PREFIX)
        and wanted.queue in (None, row.job.queue)
        and (
            wanted.name is None
            or any(wanted.name in (job.name, without_version(job.name)) for job in (row.job, *row.steps))
        )
    ]


def with_open_body(store: JobStore, job: JobRecord) -> JobRecord:
    """Return a job with the arguments that a node would get. Raises CodecError."""
    if (opened := getattr(store, "body_to_run", None)) is not None:  # with a payload key, a plain job must not run
        job = job._replace(body=opened(job))
    read_body(job.body)
    return job


def as_taken(job: JobRecord, attempt: int) -> TakenJob:
    """Rebuild a job as a node receives it."""
    return TakenJob(
        job.ref,
        job.id,
        job.token or Token(0, 0),
        job.name,
        job.queue,
        job.body,
        attempt,
        job.losses,
        Step.HANDLE,
        job.max_attempts,
        timeout_s=None,
        backoff=None,
        error=None,
        has_failed_hook=False,
        pushed_ms=job.pushed_ms,
    )


def _as_due(job: NewJob) -> TakenJob:
    """Return the job of a cron entry as a node would receive it."""
    return TakenJob(
        0,
        job.id,
        Token(0, 0),
        job.name,
        job.queue,
        job.body,
        attempt=1,
        losses=0,
        step=Step.HANDLE,
        max_attempts=job.max_attempts,
        timeout_s=None,
        backoff=None,
        error=None,
        has_failed_hook=False,
        pushed_ms=0,
    )


class DeployCheck:
    """A check of jobs against the imported app. All stores of this process must be read-only, and share `left`."""

    def __init__(
        self,
        store: JobStore,
        left: Left,
        *,
        queue: str | None = None,
        is_strict: bool = False,
        accepted: Sequence[str] = (),
    ) -> None:
        """Start with an empty report.

        Args:
            store: The jobs' store.
            left: The record of its skipped writes.
            queue: The only queue that the app is known to serve.
            is_strict: See `CheckReport`.
            accepted: The names, or shell patterns of names, that need not be reached.
        """
        self.report = CheckReport(is_strict)
        self._queue, self._accepted = queue, accepted
        self._store, self._left = store, left
        self._runs = Runs(self._on_event, lambda _token, _fields: None)
        self._warnings: list[Finding] = []
        self._awaited: list[str] = []  # the events at which the last replay has ended

    def run(self, job_ids: Sequence[str], advance: Callable[[int], None]) -> None:
        """Check these jobs, and call `advance` with the number done since its last call. Store errors propagate."""
        for part in in_parts(job_ids, _JOBS_AT_ONCE):
            self._left.reset()
            jobs, taken = [job for job in self._store.records(part) if job.name != FLOW_NAME], TakenEvents(self._store)
            try:
                durable = set(remembering(self._store, part))
            except CodecError:  # each job's own read tells which one it is
                durable = set(part)
            for job in jobs:
                self.report.jobs += job.name != EVENT_NAME
                try:
                    findings = self._findings(with_open_body(self._store, job), taken, has_history=job.id in durable)
                except CodecError as error:
                    findings = [Finding("unreadable", error.message)]
                for finding in findings:
                    self.report.add(job, finding)
                advance(1)
            advance(len(part) - len(jobs))

    def run_entries(self, rows: Iterable[ScheduleRow]) -> None:
        """Check the jobs that these cron entries would push, except for entries whose names are accepted."""
        for row in rows:
            self.report.entries += 1
            if not self._is_accepted(row.name) and (found := self._check_entry(row)) is not None:
                self.report.add_entry(row.name, *found)

    def _check_entry(self, row: ScheduleRow) -> tuple[str, Finding] | None:
        """Return the first of an entry's jobs that this code can't run, and the reason."""
        if row.unreadable:
            return row.job.name, Finding("unreadable", row.unreadable)
        for job in (job for job in (row.job, *row.steps) if job.name not in (FLOW_NAME, EVENT_NAME, ADMIN_JOB)):
            try:
                read_body(job.body)
                found = self._check_call(_as_due(job))
                if isinstance(found, Finding):
                    return job.name, _UNKNOWN_TO_ENTRY if found is _UNKNOWN else found
                if row.own_options is not None:
                    job_under(row, registry.spec(job.name))
            except CodecError as error:
                return job.name, Finding("unreadable", error.message)
            except InvalidArgument as error:
                return job.name, Finding("fails", f"its options don't fit the definition: {error.message}")
        return None

    def _on_event(self, event: str, _token: Token | None, fields: dict[str, Any]) -> None:
        if event == "job.warning":
            self._warnings.append(Finding("warns", f"{fields['code']}: {fields['message']}"))

    def _is_accepted(self, name: str) -> bool:
        return any(name == pattern or fnmatchcase(name, pattern) for pattern in self._accepted)

    def _check_call(self, taken: TakenJob) -> Finding | JobDefinition:
        """Return the definition that runs a job, or the reason why none can be called with its arguments."""
        run = self._runs.begin(taken, boot_ns(), 0.0)
        if isinstance(run, Ending):
            if run.kind is EndKind.UNKNOWN_JOB or run.error is None:
                return _UNKNOWN
            takes = ", ".join(registry.get(taken.name).signature.parameters) or "no arguments"
            return Finding("unrunnable", f"{run.error.message}; it now takes {takes}")
        try:
            if run.body.types and not run.body.inputs:
                run.definition.typed(run.body)
        except InvalidArgument as error:
            return Finding("fails", f"InvalidArgument: {error.message}")
        return run.definition

    def _check_compensations(self, job: JobRecord) -> list[Finding]:
        """Check the jobs that would undo this one. They run as they were stored, whatever the new code registers."""
        findings: list[Finding] = []
        for undo in stored_compensations(self._store, job.id):
            found = self._check_call(as_taken(job._replace(name=undo.name, queue=undo.queue, body=undo.body), 1))
            if found is _UNKNOWN and self._queue not in (None, undo.queue):
                findings.append(
                    Finding(
                        "warns",
                        f"its compensation {undo.name} is not checked: this app has no such "
                        f"job, so the app of the queue {undo.queue} must keep it",
                    )
                )
            elif isinstance(found, Finding):
                findings.append(Finding("not_undone", f"its compensation {undo.name} can't run: {found.message}"))
        return findings

    def _findings(self, job: JobRecord, taken: TakenEvents, *, has_history: bool) -> list[Finding]:
        if job.name == EVENT_NAME:  # it has no code of the app's
            name = read_body(job.body).arguments.get("name", "")
            return taken.findings(job.id, [name], may_wait_for_more=False) if job.state in LIVE else []
        self._awaited = []
        findings = self._check(job, has_history=has_history)
        shares_events = has_history or flow_of(job.id) != job.id
        is_strict = (definition := registry.find(job.name)) is not None and definition.strict  # it never shared any
        if shares_events and job.state in LIVE and not is_strict:
            findings += taken.findings(job.id, self._awaited, may_wait_for_more=True)
        return findings

    def _check(self, job: JobRecord, *, has_history: bool) -> list[Finding]:
        taken = as_taken(job, job.attempts + 1 if job.state in LIVE else 1)  # a retry counts from 1 again
        if isinstance(definition := self._check_call(taken), Finding):
            return [definition]
        if not has_history:
            return []
        self._left.reset()
        findings = self._check_compensations(job)
        if job.state in HELD:
            return [*findings, Finding("running", "its history is still being written: check again once it sleeps")]
        # The code of any other job is its work, not a replay.
        if last_calls(load_history(self._store, job.id)):
            findings += self._replay(job, taken, definition.options.timeout_s or QueueDefaults().timeout_s)
        return findings

    def _wake_ups(self, job: JobRecord) -> tuple[list[Call], bool]:
        """Return the events and takes that a job sleeps in, and whether anything else wakes it."""
        awaited = all_awaited_by(self._store, [job.id], AWAITED_MAX).get(job.id, []) if is_asleep(job) else []
        sent = entries_by_id(
            self._store,
            EVENT,
            [
                event_id(one.mailbox_id, one.name)
                for one in awaited
                if one.what is WaitKind.EVENT and one.mailbox_id == job.id
            ],
        )
        if sent or not awaited:  # the leader has yet to wake it, or it is awake
            return [], True
        return events_and_takes(awaited), any(one.until_ms or one.what is WaitKind.JOB for one in awaited)

    def _replay(self, job: JobRecord, taken: TakenJob, timeout_s: float) -> list[Finding]:
        last = next((run for run in reversed(job.history) if run.end != Event.RELEASE.value), None)
        if job.state not in LIVE or last is None:
            until_ms, has_slept = job.finished_ms or job.pushed_ms, False
        else:
            until_ms, has_slept = last.ended_ms, last.end == Event.SLEEP.value
        asleep_in, has_other_wake_up = self._wake_ups(job)
        self._left.reset(until_ms)
        self._warnings = []
        made: list[DryRun] = []

        def begin(context: JobContext) -> None:
            made.append(DryRun(context, until_ms, is_asleep=has_slept))

        with raising([(timeout_s, TimeLimitExceeded)]):
            ending, _ = execute(self._runs, taken, boot_ns() / NS, timeout_s, before=begin)
        self.report.replayed += 1
        if (failure := _failure_of(ending, steps := made[0])) is not None:
            return [*self._warnings, failure]
        replay = Replay(
            _outcome_of(ending),
            steps.unreached(asleep_in),
            steps.begins,
            steps.open_waits(),
            steps.open_waits(only_endless=True),
            asleep_in,
            has_other_wake_up,
        )
        self._awaited = [call.name for call in replay.open_waits if call.primitive == "event"]
        return [*self._warnings, *findings_of(replay, self._is_accepted)]


def _failure_of(ending: Ending, steps: DryRun) -> Finding | None:
    if steps.misuse is not None:
        return Finding("fails", str(steps.misuse))
    if (error := ending.error) is None or ending.snooze_s is not None:
        return None
    frames = _FRAME.findall(error.traceback)
    message = f"{error.kind}: {error.message}" if error.message else error.kind
    return Finding("fails", message, ":".join(frames[-1]) if frames else "")


def _outcome_of(ending: Ending) -> Literal["waits", "completes", "snoozes"]:
    if ending.kind is EndKind.COMPLETED:
        return "completes"
    return "waits" if ending.kind is EndKind.ASLEEP else "snoozes"
