"""The part of a job's durable history that a fork or a rerun keeps: the outcomes that were stored before a step."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.checks import did_you_mean
from callboard.core.durable import history_format
from callboard.core.durable.history_format import begun_of, named, numbers_of, pack_numbers
from callboard.core.durable.primitives import WAITS, Outcome
from callboard.core.durable.steps import ADDED, OURS
from callboard.core.errors import NotFound

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

_ATTEMPTS: Final = (history_format.TRIES, history_format.ATTEMPT)
_NUMBERED: Final = (
    history_format.FAILED,
    history_format.ARGUMENTS,
    history_format.CHANGES,
    history_format.ORDER,
    history_format.REGISTERED,
    history_format.WARNING,
    *_ATTEMPTS,
)
"""The prefixes that have one more word before the call's name."""
_RESET: Final = (history_format.CALLS, history_format.LAST_WAIT, history_format.TRACEBACKS, history_format.ASKING)
_TIMEOUT: Final = "timeout "


class Rewound(NamedTuple):
    """A job's history, cut at a step.

    Attributes:
        history: The entries that remain.
        kept: The names of the steps, waits and children that keep their outcomes, in order.
        again: The names of those that start again.
        overtaking: The takes that start again, though a later one keeps its messages.
        unordered: The children that are kept because it is unknown whether they ended before the step.
    """

    history: dict[str, bytes]
    kept: tuple[str, ...]
    again: tuple[str, ...]
    overtaking: tuple[str, ...]
    unordered: tuple[str, ...] = ()


def rewind(job_id: str, history: Mapping[str, bytes], step: str | None, lost: Collection[str] = ()) -> Rewound:
    """Cut a history before a step, or after its end. The children in `lost` start again in any case.

    Raises:
        NotFound: The job has not reached the step.
        CodecError: An entry can't be read.
    """
    calls = _Calls(
        {entry: data for entry, data in history.items() if data and not entry.startswith(history_format.PUBLISHED)}
    )
    if step is not None and step not in calls.first:
        raise NotFound(f"job {job_id} has not reached a step {step!r}{did_you_mean(step, calls.first)}", job_id)
    cut = _Cut(calls, step, lost)
    kept = {entry: data for entry, data in calls.history.items() if cut.keeps(entry)}
    if orders := [numbers_of(data)[1] for entry, data in kept.items() if entry.startswith(history_format.ORDER)]:
        kept[history_format.CALLS] = pack_numbers(max(orders))
    kept |= {history_format.CARRIED + name: b"+" for name in cut.carried}
    names = sorted(calls.first.keys() - _names(history, "replayed"), key=calls.first.__getitem__)
    return Rewound(
        kept,
        tuple(name for name in names if name in cut.kept),
        tuple(name for name in names if name in cut.again),
        tuple(name for name in calls.takes if name in cut.again),
    )


def _names(history: Mapping[str, bytes], outcome: Outcome) -> list[str]:
    return [name for prefix, wait in WAITS.items() if wait.outcome == outcome for name in named(history, prefix)]


def open_children(history: Mapping[str, bytes]) -> dict[str, str]:
    """Return the ids of the children whose outcome the job has not stored, by name. Raises CodecError."""
    calls = _Calls({entry: data for entry, data in history.items() if data})
    return {
        name: begun_of(data).child
        for name, data in named(history, history_format.CHILD).items()
        if calls.races.get(name, name) not in calls.ended
    }


def _call_of(entry: str) -> str:
    """Return the name of the call that an entry is about. For any other entry, it is no call's name."""
    if not entry.startswith(OURS):
        return entry
    rest = entry.partition(" ")[2]
    return rest.partition(" ")[2] if entry.startswith(_NUMBERED) else rest


class _Calls:
    """The calls in a history.

    Attributes:
        first: The position of each call's first outcome or, if it has none, of its start.
        last: The same for its last outcome.
        ended: The calls with a result or a caught error.
        unfinished: The steps that have only failed attempts.
        races: The `wait_first` of each of its children, and of the event that won it.
        takes: The takes up to the last one that got a message.
    """

    def __init__(self, history: Mapping[str, bytes]) -> None:
        self.history = history
        self.positions = {entry: position for position, entry in enumerate(history)}
        ends = [
            (_call_of(entry), position)
            for entry, position in self.positions.items()
            if not entry.startswith(OURS) or entry.startswith(history_format.FAILED)
        ]
        attempts, starts = self._earliest(_ATTEMPTS), self._earliest(tuple(WAITS))
        self.first = attempts | starts | dict(reversed(ends))
        self.last = attempts | starts | dict(ends)
        self.ended = {name for name, _ in ends}
        self.unfinished = attempts.keys() - starts.keys() - self.ended
        self.takes = _names(history, "carried")
        while self.takes and (self.takes[-1] not in history or history_format.MISSED + self.takes[-1] in history):
            self.takes.pop()
        self.races: dict[str, str] = {}
        children, events = named(history, history_format.CHILD), named(history, history_format.EVENT)
        for race, begun in named(history, history_format.FIRST).items():
            parts = [name for name in children if name.startswith(f"{race}/") and name not in self.ended]
            parts += [
                name for name in events if starts[race] < starts[name] < self.last[race] and events[name] == begun
            ]
            self.races |= dict.fromkeys(parts, race)

    def _earliest(self, prefixes: tuple[str, ...]) -> dict[str, int]:
        return {
            _call_of(entry): position
            for entry, position in reversed(self.positions.items())
            if entry.startswith(prefixes)
        }


class _Cut:
    """The decision for each entry."""

    def __init__(self, calls: _Calls, step: str | None, lost: Collection[str]) -> None:
        self._calls, history = calls, calls.history
        self._step = step = step and calls.races.get(step, step)
        self._position = len(history) if step is None else calls.first[step]
        self._order = 0 if step is None else self._order_of(step)
        done_at = (
            None if step is None or history_format.CALLS not in history else history.get(history_format.DONE_AT + step)
        )
        self._done_ms = None if done_at is None else begun_of(done_at).since_ms
        self.again = {name for name in calls.first if name in lost or self._is_later(calls.races.get(name, name))}
        self.carried = [name for name in calls.takes if name in self.again and name in history]
        self.again.difference_update(self.carried)
        self.kept = calls.first.keys() - self.again - calls.unfinished
        self._repeats_race = any(history_format.FIRST + name in history for name in self.again)

    def _order_of(self, name: str) -> int:
        """Return a call's rank among concurrent outcomes; 0 if it has none."""
        return numbers_of(self._calls.history.get(f"{history_format.ORDER}0 {name}"))[0]

    def _is_later(self, name: str) -> bool:
        if self._order and (order := self._order_of(name)) and name not in self._calls.ended:
            return order >= self._order
        sleep = self._calls.history.get(history_format.SLEEP + name)
        # A timer that lost against the step is over by now, and would win at once.
        is_loser = sleep is not None and self._done_ms is not None and (begun_of(sleep).until_ms or 0) > self._done_ms
        return is_loser or self._calls.last[name] >= self._position

    def _is_before(self, entry: str) -> bool:
        """Return True if the entry exists, and precedes the cut. An order is stored later than its outcome."""
        if self._order and entry.startswith(history_format.ORDER):
            return 0 < numbers_of(self._calls.history.get(entry))[0] < self._order
        return self._calls.positions.get(entry, self._position) < self._position

    def keeps(self, entry: str) -> bool:
        """Return True if an entry remains. One that is about no call does."""
        name, key = _call_of(entry), entry.partition(" ")[2]
        if entry.startswith((history_format.ORDER + _TIMEOUT, history_format.DEADLINE)):
            return self._step is None or self._is_before(history_format.ORDER + key)
        if entry.startswith((history_format.PROMPT, history_format.DEPS)):
            return any(one.startswith(f"{name} ") for one in self.kept)
        # By a `wait_first` that it has not won.
        if entry.startswith(history_format.ASKED) and name not in self._calls.first:
            return not self._repeats_race
        if entry.startswith((history_format.FAILED, history_format.SENT, ADDED)):
            return self._is_before(entry)
        if entry in _RESET or (entry.startswith(history_format.ORDER) and not self._is_before(entry)):
            return False
        has_kept_error = entry.startswith(_NUMBERED) and self._is_before(history_format.FAILED + key)
        return has_kept_error or name in self.kept or name not in self._calls.first
