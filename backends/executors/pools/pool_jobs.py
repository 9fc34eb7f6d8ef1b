"""One pool's jobs: those pending, those in its worker processes, and their undelivered outcomes."""

from __future__ import annotations

import math
import signal
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, cast

import msgspec

from callboard.backends.executors.pools.link import extras_among
from callboard.backends.executors.pools.pending_jobs import PendingJobs
from callboard.core.codec import FRAME_MAX_BYTES
from callboard.core.error_record import RECORD_MAX_BYTES, error_record
from callboard.core.errors import CodecError
from callboard.core.execution.crash_report import crash_traceback
from callboard.core.execution.lost_jobs import NoExtra, Turn, extra_for, turn_after_crash
from callboard.core.execution.placement import UNKNOWN, leave_slots, place
from callboard.core.execution.prefetch import Expectations
from callboard.core.execution.process_death import death_outcomes, may_be_a_stop
from callboard.core.execution.result import RESULT_MAX_BYTES
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.records import AssignedRange, Token, TokenRange
from callboard.core.records.jobs import StateSave
from callboard.core.storage.assignments import ranges_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.backends.executors.pools.link import ProcessLink
    from callboard.backends.executors.pools.pending_jobs import Waiting
    from callboard.backends.executors.pools.process_jobs import Span
    from callboard.core.records import ErrorRecord, TakenJob

_NS: Final = 1e9
_LIMIT: Final = itemgetter(2)
OVER_MEMORY: Final = "it took more memory than"
"""The start of the kill reason for a worker process over its memory limit."""
_CRASH_CODES: Final = 0xC000_0000
"""The first of Windows's crash codes, which people look up in hexadecimal."""
_CRASHES: Final = ("SIGSEGV", "SIGABRT", "SIGBUS", "SIGFPE", "SIGILL")
_OWN_FRAMES: Final = (__file__.rpartition("backends")[0], "<frozen runpy>", "<string>")
_INTERRUPTED: Final = error_record("Interrupted", "the node stopped before the job was done")


class PoolJobs:
    """A pool's jobs, all guarded by the pool's lock.

    Attributes:
        holding: No more jobs start.
        extras_allowed: The most extra processes for lost jobs; 0 if none can be forked.
        completed, others: Outcomes to deliver.
        reserved: `careful` jobs with a reserved slot, to be reported. While a suspect starts, others are withheld.
        announced: Jobs that are about to be submitted, and for which slots stay free.
        unsettled: Deaths that count as the jobs' fault unless the node turns out to be stopping (`settle`, `hold`).
    """

    def __init__(self, timeout_s: float) -> None:
        """Start empty. `timeout_s` is the default time limit."""
        self.timeout_s = timeout_s
        self.holding = False
        self.extras_allowed = 0
        self.completed: list[TokenRange] = []
        self.others: list[RunEnd] = []
        self.reserved: list[Token] = []
        self.announced: Sequence[TakenJob] = ()
        self.unsettled: dict[Token, RunEnd] = {}
        self.expectations = Expectations()
        self._pending = PendingJobs()
        self._turns: dict[str, Turn] = {}  # by the ids of the jobs that were lost with a process here
        self._withheld: list[Token] = []
        self._withdrawn: frozenset[Token] = frozenset()
        self._key_holders: frozenset[Token] = frozenset()
        self._giver: Token | None = None  # one of them that has ended

    def accept(self, ranges: Sequence[AssignedRange], now_s: float) -> None:
        """Add assignments to the pending jobs."""
        if self.holding:
            self._not_started(ranges)
            return
        jobs = all_bytes = 0
        for assigned in ranges:
            job, bodies = assigned
            size = len(job.body) if len(bodies) == 1 else sum(map(len, bodies))
            jobs += len(bodies)
            all_bytes += size
            large = size > FRAME_MAX_BYTES and max(map(len, bodies)) > FRAME_MAX_BYTES
            if not large and (job.error is None or len(job.error) <= RECORD_MAX_BYTES):
                self._pending.add(assigned, now_s, self._giver)
            elif len(bodies) == 1:
                self._unfit([assigned])
            else:
                self.accept(list(map(AssignedRange.of, assigned.each())), now_s)
        self.expectations.weigh(jobs, all_bytes)
        if self._turns and any(assigned.job.suspect for assigned in ranges):
            self._pending.sort_suspects(lambda job_id: self._turns[job_id].rank if job_id in self._turns else 0.0)

    def place(self, links: Sequence[ProcessLink]) -> list[tuple[ProcessLink, float]]:
        """Send pending jobs to processes. Return each process that got some, with their shortest time limit.

        For a careful job a slot is kept free: it starts when it is admitted.
        """
        if (not self._pending and not self._withheld) or (self._key_holders and self._keeps_slot()):
            return []
        suspect = any(link.work.kept.suspect for link in links)
        if self._withheld and not suspect:
            kept = {token for link in links for token in link.work.kept}
            self.reserved += [token for token in self._withheld if token in kept]
            self._withheld.clear()
        extra = NoExtra.UNAVAILABLE if suspect else self._extra_for_next(links)
        suspects_wait = suspect or extra is NoExtra.NOT_YET
        open_links = [link for link in links if link.accepts_jobs] if self._pending.ready(suspect=suspects_wait) else []
        if not open_links:
            return []
        batches: dict[int, list[Waiting]] = {}
        expected = self.expectations.of
        loads = [link.work.load() for link in open_links]
        groups = self._pending.groups(expected, suspect=suspects_wait, has_extra=not isinstance(extra, NoExtra))
        if self.announced:
            groups = leave_slots(groups, loads, len(self.announced), exempt=self._pending.ahead_of(self.announced[0]))
        if suspects_wait and self._is_between_turns(links):  # else long jobs could take all slots meanwhile
            groups = leave_slots(groups, loads, 1, exempt=0)
        for position, jobs in place(groups, loads):
            ranges = self._pending.take(jobs, suspect=suspect or suspects_wait)
            job = ranges[0].job
            expected_s = expected(job.name) or UNKNOWN
            waiting = [(assigned, expected_s, assigned.job.timeout_s or self.timeout_s) for assigned in ranges]
            if job.careful:
                link = open_links[position]
                if job.suspect and not isinstance(extra, NoExtra):
                    link.work.resize(link.work.slots - 1)
                    link = extra
                    link.work.resize(link.work.taken + 1)
                link.work.keep(waiting[0])
                suspect = suspect or job.suspect
                (self._withheld if suspect and not job.suspect else self.reserved).append(job.token)
            else:
                batches.setdefault(position, []).extend(waiting)
        for position, batch in batches.items():
            self._unfit(open_links[position].work.give(batch, self.timeout_s))
        return [(open_links[position], min(map(_LIMIT, batch))) for position, batch in batches.items()]

    def keep_slots(self, tokens: frozenset[Token]) -> None:
        self._key_holders, self._giver = tokens, None

    def _keeps_slot(self) -> bool:
        if self._giver is None:
            ended = [token for run in self.completed for token in run.among(self._key_holders)]
            ended += [end.token for end in self.others if end.token in self._key_holders]
            self._giver = min(ended, default=None)
        return self._giver is not None

    def _extra_for_next(self, links: Sequence[ProcessLink]) -> ProcessLink | NoExtra:
        """Return the extra process for the next suspect."""
        if (job := self._pending.next_suspect) is None:
            return NoExtra.UNAVAILABLE
        extras = extras_among(links)
        found = extra_for(job.losses, list(extras.values()), self.extras_allowed, takes_turns=job.id in self._turns)
        return found if isinstance(found, NoExtra) else list(extras)[found]

    def _is_between_turns(self, links: Sequence[ProcessLink]) -> bool:
        """Return True if a job waits for its turn and none has one, as while a new extra process starts."""
        job = self._pending.next_suspect
        return job is not None and job.id in self._turns and not any(one.jobs for one in extras_among(links).values())

    def count_lost(self) -> int:
        """Count the pending lost jobs."""
        return self._pending.count_lost()

    def check_turns(self, now_s: float) -> int:
        """Let lost jobs share an extra process once their time for turns is over. Return how many still wait."""
        if self._turns:
            self._turns = {job_id: turn for job_id, turn in self._turns.items() if now_s < turn.until_s}
        job = self._pending.next_suspect
        return self.count_lost() if self.extras_allowed and job and job.id in self._turns else 0

    def admit(
        self,
        tokens: Iterable[Token],
        refused: Iterable[Token],
        links: Iterable[ProcessLink],
    ) -> list[tuple[ProcessLink, float]]:
        """Start `careful` jobs and release refused ones, ignoring any without a reservation. Return as `place` does."""
        keepers = {token: link for link in links for token in link.work.kept}
        given: list[tuple[ProcessLink, float]] = []
        for token in tokens:
            link = keepers.get(token)
            if link is not None:
                given.append((link, link.work.kept[token][2]))
                self._unfit(link.work.admit(token, self.timeout_s))
        self._not_started(keepers[token].work.unkeep(token) for token in refused if token in keepers)
        return given

    def collect(self, link: ProcessLink) -> None:
        """Collect the outcomes in a worker process's ring."""
        completed, returned, passed = link.work.collect()
        self.completed += completed
        for span in returned:
            if not span.piece.taken_back:
                link.work.ended += span.jobs
                self._returned(link, span)
            link.work.forget(span)
        if passed:
            self._passed(link, passed)

    def _returned(self, link: ProcessLink, span: Span) -> None:
        (epoch, seq), completed, cancelled = span.token, EndKind.COMPLETED, link.work.cancelled
        for offset, (reported_s, result) in enumerate(link.memory.results(span.number, span.jobs)):
            token, duration_s = Token(epoch, seq + offset), reported_s if 0.0 <= reported_s < math.inf else 0.0
            self.others.append(
                RunEnd(token, EndKind.CANCELLED, duration_s=duration_s)
                if span.number + offset in cancelled
                else RunEnd(token, completed, duration_s=duration_s, result=result)
            )

    def _passed(self, link: ProcessLink, passed: Sequence[Span]) -> None:
        """Handle revoked jobs that the worker process has skipped. Most were requeued long before."""
        held = [span for span in passed if not span.piece.taken_back]
        cancelled = [
            entry.token
            for index in link.work.cancelled
            for span in held
            if 0 <= index - span.number < span.jobs and (entry := link.work.jobs.one(index)) is not None
        ]
        for span in passed:
            link.work.forget(span)
        self.accept_again([span.assigned for span in held], cancelled)

    def learn(self, stats: object) -> None:
        """Update the expected durations from a worker process's statistics. Raises CodecError."""
        if not isinstance(stats, list):
            raise CodecError("statistics are a list")
        for entry in cast("list[object]", stats):
            match entry:
                case [str(name), int(count), int(total_ns)]:
                    self.expectations.add(name, count, total_ns / _NS)
                case _:
                    raise CodecError("statistics are of name, count and ns")

    def ended(self, link: ProcessLink, message: list[Any]) -> RunEnd | None:
        """Record an outcome that a worker process reported, and return it if it has an effect. Raises CodecError."""
        match message:
            case [
                int(index),
                int(kind),
                error,
                bool(permanent),
                retry_after_s,
                snooze_s,
                float(duration_s),
                result,
                state,
                bool(asks_retry),
            ] if EndKind.COMPLETED <= kind <= EndKind.ASLEEP:
                entry = link.work.jobs.one(index)
                if entry is None:
                    return None
                link.work.ended += 1
                cancelled = index in link.work.cancelled
                link.work.forget(entry)
                if entry.piece.taken_back:
                    return None
                if cancelled:
                    end = RunEnd(entry.token, EndKind.CANCELLED, duration_s=duration_s, state=_state(state))
                else:
                    end = RunEnd(
                        entry.token,
                        EndKind(kind),
                        _record(error),
                        permanent,
                        _seconds(retry_after_s),
                        _seconds(snooze_s),
                        duration_s,
                        _result(result),
                        _state(state),
                        asks_retry,
                    )
                self.others.append(end)
                return None if end.kind is EndKind.CANCELLED and not cancelled else end  # a Discard left nothing
            case _:
                raise CodecError("not a job outcome")

    def accept_again(self, ranges: Sequence[AssignedRange], cancelled: Iterable[Token] = ()) -> None:
        """Requeue unstarted jobs at the head, except for the `cancelled` ones among them."""
        self._pending.add_first(self._without_withdrawn(ranges) if self._withdrawn else ranges)
        for token in cancelled:
            self.cancel_waiting(token)
        if self.holding:
            self._not_started(self._pending.clear())

    def died(self, link: ProcessLink, status: int | None, now_s: float) -> None:
        """Settle all jobs of a dead worker process.

        A service-wide stop signal may kill the worker processes before or after the node begins to stop.
        """
        maybe_stop = not link.killed_for and may_be_a_stop(status)
        self.collect(link)
        entries = {entry.number: entry for entry in link.work.jobs.each()}
        starts = {entry.number: start_s for entry, start_s in link.work.runs()}
        verdict = death_outcomes(
            link.work.states(),
            overran=link.work.overran,
            cancelled=link.work.cancelled,
            interrupted=link.killed_for == "stop" or (maybe_stop and self.holding),
            displaced=link.killed_for == "cancel",
        )
        self.completed += [entries[index].tokens for index in verdict.completed]
        waiting = ranges_of(entries[index].job for index in verdict.waiting) + link.work.take_kept()
        cancelled = [entries[index].token for index in verdict.waiting if index in link.work.cancelled]
        how = f"was killed: {link.killed_for}" if link.killed_for.startswith(OVER_MEMORY) else how_it_ended(status)
        has_crashed = how.endswith(_CRASHES) or (status or 0) >= _CRASH_CODES
        stack = crash_traceback(link.outputs[-1].crash_report, _OWN_FRAMES) if has_crashed and link.outputs else ""
        for index, kind in verdict.ended:
            link.work.ended += 1
            duration_s = max(now_s - starts.get(index, now_s), 0.0)
            error = _death_error(kind, how, entries[index].piece.timeout_s, link.memory.steps_of(index), stack)
            end = RunEnd(entries[index].token, kind, error, duration_s=duration_s)
            if kind is EndKind.NEIGHBOUR_DIED or (kind is EndKind.CHILD_DIED and link.is_extra):
                self._turns[entries[index].job.id] = turn_after_crash(
                    now_s, duration_s, was_alone=kind is EndKind.CHILD_DIED
                )
            if maybe_stop and kind is EndKind.CHILD_DIED:
                self.unsettled[end.token] = end
            else:
                self.others.append(end)
        self.accept_again(waiting, cancelled)
        for entry in entries.values():
            link.work.forget(entry)

    def settle(self, tokens: Iterable[Token]) -> None:
        """Charge these deaths to their jobs, now that the node is known not to be stopping."""
        self.others += [self.unsettled.pop(token) for token in tokens if token in self.unsettled]

    def cancel_waiting(self, token: Token) -> bool:
        """Cancel a pending job, and return True if it was pending."""
        found = self._pending.remove(token)
        if found:
            self.others.append(RunEnd(token, EndKind.CANCELLED))
        return found

    def hold(self, links: Iterable[ProcessLink]) -> None:
        """Stop starting jobs, and release the waiting ones."""
        self.holding = True
        self.others += [end._replace(kind=EndKind.INTERRUPTED, error=_INTERRUPTED) for end in self.unsettled.values()]
        self.unsettled.clear()
        self._not_started(self._pending.clear())
        for link in links:
            self._not_started(link.work.take_back())

    def recall(self, links: Sequence[ProcessLink]) -> None:
        """Release the jobs that wait for a slot, whether pending or queued in a worker process.

        Suspects stay if they wait only for another suspect to be tried, or for an extra process.
        """
        for link in links:
            if link.work.held > link.work.slots:
                self.accept_again(link.work.take_back())
        suspect = any(link.work.kept.suspect for link in links)
        has_slot = any(link.accepts_jobs and link.work.taken < link.work.slots for link in links)
        stay = suspect or (has_slot and self._extra_for_next(links) is NoExtra.NOT_YET)
        self._not_started(self._pending.recall() if stay else self._pending.clear())

    def withdraw(self, tokens: frozenset[Token], links: Iterable[ProcessLink]) -> None:
        """End those of these jobs as NOT_STARTED that wait; the others that wait keep their order."""
        self._withdrawn = tokens  # kept: where there is no barrier, a worker process returns its jobs later
        self.accept_again(
            [
                *(assigned for link in links if not link.dead for assigned in link.work.take_back()),
                *self._pending.clear(),
            ]
        )

    def _without_withdrawn(self, ranges: Sequence[AssignedRange]) -> list[AssignedRange]:
        kept: list[AssignedRange] = []
        for assigned in ranges:
            named = assigned.tokens.among(self._withdrawn)
            self.others += [RunEnd(token, EndKind.NOT_STARTED) for token in sorted(named)]
            kept += (
                ranges_of(job for job in assigned.each() if job.token not in self._withdrawn) if named else [assigned]
            )
        return kept

    def drop(self) -> int:
        """Discard the pending jobs and the unsettled deaths, and return their number."""
        unsettled = len(self.unsettled)
        self.unsettled.clear()
        self.keep_slots(frozenset())
        self.announced = ()
        return unsettled + sum(len(assigned.bodies) for assigned in self._pending.clear())

    def _not_started(self, ranges: Iterable[AssignedRange]) -> None:
        self.others += [RunEnd(token, EndKind.NOT_STARTED) for assigned in ranges for token in assigned.tokens.each()]

    def _unfit(self, ranges: Iterable[AssignedRange]) -> None:
        for assigned in ranges:
            for job in assigned.each():
                why = f"job {job.id!r} can't be sent to a worker process: too large or malformed"
                self.others.append(RunEnd(job.token, EndKind.RAISED, error_record("CodecError", why), permanent=True))


def _death_error(kind: EndKind, how: str, limit_s: float, steps: str, stack: str) -> ErrorRecord | None:
    where = f", in step {steps}" if steps else ""
    return {
        EndKind.TIMED_OUT: error_record(
            "Timeout", f"the job ran longer than its timeout of {limit_s:g} s and its process was killed{where}"
        ),
        EndKind.CHILD_DIED: error_record("ChildDied", f"the job's process {how}{where}", stack),
        EndKind.NEIGHBOUR_DIED: error_record("ChildDied", f"the process that it shared with other jobs {how}", stack),
        EndKind.DISPLACED: error_record("ChildDied", "its process was killed to stop another job"),
        EndKind.INTERRUPTED: _INTERRUPTED,
    }.get(kind)


def how_it_ended(status: int | None) -> str:
    """Describe a process's exit. A negative status is a signal."""
    if status is None:
        return "ended with the fork server"
    if status >= _CRASH_CODES:
        return f"ended with exit status 0x{status:X}"
    if status >= 0:
        return f"ended with exit status {status}"
    try:
        return f"was killed by {signal.Signals(-status).name}"
    except ValueError:
        return f"was killed by signal {-status}"


def _record(error: object) -> ErrorRecord | None:
    match error:
        case None:
            return None
        case [str(kind), str(message), str(traceback)]:
            return error_record(kind, message, traceback)
        case _:
            raise CodecError("not an error record")


def _result(value: object) -> bytes | None:
    if value is None or (isinstance(value, bytes) and len(value) <= RESULT_MAX_BYTES):
        return value
    raise CodecError("not a result")


def _state(value: object) -> StateSave | None:
    try:
        return None if value is None else msgspec.convert(value, StateSave)
    except msgspec.ValidationError as error:
        raise CodecError("not a state", cause=error) from error


def _seconds(value: object) -> float | None:
    if value is None or isinstance(value, float):
        return value
    raise CodecError("not a number of seconds")
