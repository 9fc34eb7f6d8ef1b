"""A job's past in chronological order: its durable steps and received events, and its timeline."""

from __future__ import annotations

from itertools import accumulate
from typing import TYPE_CHECKING, Any, NamedTuple

from callboard.core.durable.events import NO_REPLY, Reply
from callboard.core.durable.primitives import PRIMITIVES
from callboard.core.durable.sleepers import is_asleep, wakes_ms
from callboard.core.errors import CodecError, ResultLost
from callboard.core.leader.holds import is_hold
from callboard.core.leader.unroutable import is_unroutable
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.storage.end_errors import BEGUN_EXPIRED, EXPIRED
from callboard.core.storage.ids import FLOW_NAME, is_member

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from callboard.core.durable.approvals import Prompt
    from callboard.core.durable.events import Answer
    from callboard.core.durable.history_format import StepRecord
    from callboard.core.durable.job_warnings import JobWarning
    from callboard.core.records import JobRecord, Token


class Entry(NamedTuple):
    """One entry of a job's history.

    Attributes:
        at_ms: The time by the store's clock; None if none was stored, as for a failure.
        what: step, sleep, run, event, take (with the states of a first), first (`wait_first`) or undo (a compensation).
        state: For a step: done. For a sleep: begun. For a run: begun, done. For an event: awaited, came, missed (the
            deadline passed), unawaited (it came, but the job has not asked for it), shared (it came to a workflow). For
            a first: awaited, done, missed. For an undo: registered. Also: caught (a failure that the job handled),
            retrying (a step with its own attempts), failed (no later run raises its error again).
        until_ms: The end of a sleep, or an event's deadline.
        child: The id of the child that it runs.
        value: The value of an event that was sent.
        attempts, error, winner: As in `StepRecord`.
        prompt: The question of an event, if it is an approval.
        reply: Who sent an event, and why.
    """

    at_ms: int | None
    what: str
    name: str
    state: str
    until_ms: int | None = None
    child: str = ""
    value: Any = None
    attempts: int = 0
    error: tuple[str, str] | None = None
    winner: str = ""
    prompt: Prompt | None = None
    reply: Reply = NO_REPLY

    @property
    def has_value(self) -> bool:
        """True if the entry carries an event's value, which may be None."""
        return self.state in {"came", "unawaited", "shared"}


class History(NamedTuple):
    """A job's history, oldest first.

    Attributes:
        left_out: Sentences that explain which data is missing and why.
        stored: The stored entries that it was built from.
        error: Why those can't be read.
    """

    entries: tuple[Entry, ...]
    left_out: tuple[str, ...]
    warnings: tuple[JobWarning, ...] = ()
    stored: Mapping[str, bytes] = {}
    error: CodecError | None = None


def history_of(job: JobRecord, recorded: Sequence[StepRecord] | None, answers: Sequence[Answer]) -> History:
    """Build the history of a job or workflow. `recorded` is None if its steps are unreadable."""
    entries = [_entry(one) for one in recorded or ()]
    awaited = {one.name for one in recorded or () if one.what == "event"}
    other = "shared" if is_member(job.id) or job.name == FLOW_NAME else "came" if recorded is None else "unawaited"
    left_out: list[str] = []
    for answer in answers:
        try:
            value = answer.value()
        except (CodecError, ResultLost) as error:
            left_out.append(f"the event {answer.name!r} can't be read: {error.message}")
            continue
        is_own = {answer.taker, answer.addressee or ""} <= {"", job.id}
        state = "missed" if answer.result is None else "came" if answer.name in awaited and is_own else other
        entries.append(Entry(answer.at_ms, "event", answer.name, state, value=value, reply=answer.reply))
    # An entry without a time stays behind the one that was stored before it.
    known_ms: list[int] = [one.at_ms or 0 for one in entries]
    times_ms: Iterable[int] = accumulate(known_ms, lambda before_ms, at_ms: at_ms or before_ms)
    timed = sorted(zip(times_ms, entries, strict=True), key=lambda pair: pair[0])
    return History(tuple(entry for _, entry in timed), tuple(left_out))


def _entry(step: StepRecord) -> Entry:
    if step.done:
        state = "missed" if step.winner is None else "done"
    elif step.is_unfinished:
        state = "failed"
    else:
        state = "caught" if step.error and not step.attempts else PRIMITIVES[step.what].open_state
    return Entry(
        step.begun.since_ms or None,
        step.what,
        step.name,
        state,
        step.begun.until_ms,
        step.begun.child,
        attempts=step.attempts,
        error=step.error,
        winner=step.winner or "",
    )


def describe_entry(entry: Entry, job: JobRecord, until: str, *, is_answered: bool = False) -> str:
    """Describe an entry in a few words.

    Args:
        entry: An entry of the job's history.
        job: The job as it is now.
        until: The entry's `until_ms`, formatted for the reader.
        is_answered: True for the wait for an event whose outcome another entry has.
    """
    if entry.what == "sleep":
        return f"until {until}"
    if entry.error is not None and entry.state in {"caught", "failed"}:
        return f"{'failed with' if entry.state == 'failed' else 'failed, and the job caught'} {entry.error[0]}"
    if entry.winner:
        return f"{entry.winner} came first"
    if entry.state == "awaited" and job.state not in LIVE and not is_answered:
        return "had not come when the job ended"
    return {
        "done": f"done at attempt {entry.attempts + 1:,}" if entry.attempts else "done",
        "retrying": f"attempt {entry.attempts:,} failed"
        + (f" with {entry.error[0]}" if entry.error else "")
        + (f"; the next one is due {until}" if job.state in LIVE else ""),
        "registered": "registered as a compensation",
        "awaited": "awaited, without a deadline" if entry.until_ms is None else f"awaited until {until}",
        "missed": "none came in time",
        "unawaited": "came, and is not awaited so far" if job.state in LIVE else "came, and was never awaited",
        "shared": "came to the workflow",
    }.get(entry.state, entry.state)


class Moment(NamedTuple):
    """An event in a job's timeline.

    Attributes:
        at_ms: The time on the store's clock.
        what: One of pushed, assigned, taken, started, completed, held, or the `core.lifecycle.Event` that ended a run.
        node: The node that had the job.
        token: The run's fencing token.
        error: An ErrorRecord, encoded as msgpack.
        text: Details for display, if `what` is not enough.
    """

    at_ms: int
    what: str
    node: str = ""
    token: Token | None = None
    error: bytes | None = None
    text: str = ""


def timeline(job: JobRecord) -> tuple[Moment, ...]:
    """Return a job's timeline, oldest first. The store retains the last 20 executions that did not complete it."""
    return tuple(_moments(job))


def _moments(job: JobRecord) -> Iterator[Moment]:
    yield Moment(job.pushed_ms, "pushed")
    for run in job.history:
        yield from _stages(run.node, run.token, run.assigned_ms, run.taken_ms, run.started_ms)
        yield Moment(run.ended_ms, "held" if is_hold(run) else run.end, run.node, run.token, run.error)
    is_in_history = any(run.token == job.token for run in job.history)
    if not is_in_history:  # the current run, or the one that completed the job
        yield from _stages(job.node or "", job.token, job.assigned_ms, job.taken_ms, job.started_ms)
    if job.finished_ms is not None:
        error = None if is_in_history and job.error not in {EXPIRED, BEGUN_EXPIRED} else job.error
        yield Moment(job.finished_ms, job.state.name.lower(), job.node or "", job.token, error)
    elif is_asleep(job):
        if (at_ms := wakes_ms(job)) is not None:
            yield Moment(at_ms, "due", text="it wakes up then at the latest")
    elif job.state is JobState.DELAYED and not is_unroutable(job.list_name):
        yield Moment(job.due_ms, "due", text="to come, unless that instant has passed")


def _stages(
    node: str, token: Token | None, assigned_ms: int | None, taken_ms: int | None, started_ms: int | None
) -> Iterator[Moment]:
    """Yield the stages that an execution reached. An operator's retry is stored as one that was never assigned."""
    for at_ms, what in ((assigned_ms, "assigned"), (taken_ms, "taken"), (started_ms, "started")):
        if at_ms:
            yield Moment(at_ms, what, node, token)
