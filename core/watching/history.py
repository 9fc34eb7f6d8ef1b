"""What a job did under names, and the events that were sent to it, as one list by time."""

from __future__ import annotations

from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import CodecError, ResultLost
from callboard.core.lifecycle import LIVE
from callboard.core.storing.ids import FLOW_NAME, is_member

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.notes.events import Answer
    from callboard.core.records import JobRecord
    from callboard.core.running.memory import Did

_OPEN_STATES: Final = {"event": "awaited", "first": "awaited", "undo": "registered", "step": "retrying"}


class Entry(NamedTuple):
    """A line of a job's history.

    Attributes:
        at_ms: by the store's clock; None: no time was stored, as of a failure.
        what: step, sleep, run, event, first (`wait_first`) or undo (a compensation).
        state: of a step: done. Of a sleep: begun. Of a run: begun, done. Of an event: awaited; came; missed (the
            deadline was first); unawaited (it came, and the job has not asked for it); shared (it came to a workflow).
            Of a first: awaited, done, missed. Of an undo: registered. Besides: caught (a failure that the job went on
            from); retrying (a step with attempts of its own).
        until_ms: the end of a sleep, the deadline of an event.
        child: the id of what it runs.
        value: of an event that was sent.
        attempts, error, winner: as in `Did`.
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

    @property
    def has_value(self) -> bool:
        """None is a value, too."""
        return self.state in {"came", "unawaited", "shared"}


class History(NamedTuple):
    """Oldest first.

    Attributes:
        left_out: what is missing, and why, in sentences.
    """

    entries: tuple[Entry, ...]
    left_out: tuple[str, ...]


def history_of(job: JobRecord, did: Sequence[Did] | None, answers: Sequence[Answer]) -> History:
    """Of a job or workflow; did: None where that can't be read."""
    entries = [_entry(one) for one in did or ()]
    awaited = {one.name for one in did or () if one.what == "event"}
    other = "shared" if is_member(job.id) or job.name == FLOW_NAME else "came" if did is None else "unawaited"
    left_out: list[str] = []
    for answer in answers:
        try:
            value = answer.value()
        except (CodecError, ResultLost) as error:
            left_out.append(f"the event {answer.name!r} can't be read: {error.message}")
            continue
        state = "missed" if answer.result is None else "came" if answer.name in awaited else other
        entries.append(Entry(answer.at_ms, "event", answer.name, state, value=value))
    # An entry without a time stays behind the one that was stored before it.
    known_ms: list[int] = [one.at_ms or 0 for one in entries]
    times_ms: Iterable[int] = accumulate(known_ms, lambda before_ms, at_ms: at_ms or before_ms)
    timed = sorted(zip(times_ms, entries, strict=True), key=lambda pair: pair[0])
    return History(tuple(entry for _, entry in timed), tuple(left_out))


def _entry(did: Did) -> Entry:
    if did.done:
        state = "missed" if did.winner is None else "done"
    else:
        state = "caught" if did.error else _OPEN_STATES.get(did.what, "begun")
    return Entry(did.begun.since_ms or None, did.what, did.name, state, did.begun.until_ms, did.begun.child,
                 attempts=did.attempts, error=did.error, winner=did.winner or "")


def told_entry(entry: Entry, job: JobRecord, until: str) -> str:
    """A few words of it; until: its `until_ms` as the reader has instants."""
    if entry.what == "sleep":
        return f"until {until}"
    if entry.error is not None:
        return f"failed, and the job caught {entry.error[0]}"
    if entry.winner:
        return f"{entry.winner} came first"
    return {
        "done": f"done at attempt {entry.attempts + 1:,}" if entry.attempts else "done",
        "retrying": f"attempt {entry.attempts:,} failed" + f"; the next one is due {until}" * (job.state in LIVE),
        "registered": "registered as a compensation",
        "awaited": "awaited, without a deadline" if entry.until_ms is None else f"awaited until {until}",
        "missed": "none came in time",
        "unawaited": "came, and is not awaited so far" if job.state in LIVE else "came, and was never awaited",
        "shared": "came to the workflow",
    }.get(entry.state, entry.state)
