"""`job.wait_first`: a race between events, child jobs and a deadline.

The choice whose outcome came first wins. But an event that was sent to an ancestor or a workflow is seen by several
jobs, and a job gets it only if no other takes it first. So there are steps before the winner is stored:

- To **review** is to discard the polled outcomes that do not count, before they are ranked.
- To **reopen** an event is to delete what stands in the way of a new answer, such as another job's deadline.
- An event is **contested** while a job sees it but has not taken it.
- To **claim** it is to try to take it, by compare-and-set. If another job was quicker, the next choice is ranked first.

Only the leading choice is claimed, so the events of the losers stay for other waits.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.durable.child_batches import ChildBatch
from callboard.backends.durable.child_waits import Child
from callboard.backends.durable.event_waits import Receive
from callboard.backends.durable.waits import Checkpoint, timeout_at_ms
from callboard.backends.executors.ports import providers
from callboard.core.codec import encode
from callboard.core.definitions.definition import BoundJob
from callboard.core.durable.steps import step_name
from callboard.core.errors import InvalidArgument, JobFailed, ResultLost
from callboard.core.execution.result import decode_result, encode_returned
from callboard.core.results.result_types import winner_in
from callboard.core.storage.ids import EVENT_NAME

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.durable.run_state import DurableCall
    from callboard.backends.durable.waits import PolledOutcomes, Rank
    from callboard.core.durable.events import Awaited

CHOICES_MAX: Final = 100


class First(Checkpoint):
    """`job.wait_first`. Its stored result is the winner's key, whether that is an event, and its encoded value."""

    primitive = "first"

    def __init__(self, call: DurableCall, choices: Mapping[str, Any], timeout: object) -> None:
        """Check the choices. Raises InvalidArgument."""
        super().__init__(call)
        if not issubclass(type(choices), Mapping) or not 0 < len(choices) <= CHOICES_MAX:  # pyright: ignore[reportUnnecessaryIsInstance]  # callers pass anything
            raise InvalidArgument(
                f"wait_first {self.name!r} takes a dict of 1 to {CHOICES_MAX} events and jobs, such "
                'as {"paid": callboard.event("paid")}'
            )
        self._timeout = timeout
        self._choices = {step_name(key): self._choice(key, what) for key, what in choices.items()}
        self._children = [one for one in self._choices.values() if isinstance(one, Child)]
        call.checksums = {
            f"{one.name}/{name}": checksum
            for one in self._choices.values()
            for name, checksum in (one.call.checksums or {}).items()
        }
        self.questions = {name: data for one in self._choices.values() for name, data in one.questions.items()}
        self._is_reviewed = False
        self._received: set[str] = set()

    def _choice(self, key: str, what: Any) -> Receive | Child:
        if not isinstance(what, BoundJob) or what.definition.name != EVENT_NAME:
            providers.child_workflows().check(what, "job.wait_first")
            return Child(replace(self.call, name=f"{self.name}/{key}"), what, {"parent_close_policy": "cancel"})
        if what.arguments.get("timeout") is not None:
            raise InvalidArgument(
                f"the event {key!r} of wait_first {self.name!r} takes no timeout: give it to wait_first"
            )
        return Receive(
            replace(self.call, name=what.arguments["name"]),
            question=what.arguments.get("question"),
            details=what.arguments.get("details"),
        )

    def restore(self) -> None:
        super().restore()
        for child in self._children:
            child.restore()
        self.is_new = not self.has_outcome and (self.is_new or any(child.is_new for child in self._children))

    def deadline_ms(self, now_ms: int) -> int | None:
        return timeout_at_ms(self._timeout, now_ms, f"wait_first {self.name!r}")

    def begin(self, now_ms: int) -> None:
        """Decide the deadline, and push the children."""
        if self.history.waits(self.primitive).get(self.name) is None:
            super().begin(now_ms)
        batch = ChildBatch(self.history, lambda child: child.begin(now_ms))
        for child in self._children:
            if child.is_new:
                batch.add(child, child.stage(now_ms))
        batch.flush()

    def event_ids(self) -> Sequence[str]:
        return [event_id for one in self._choices.values() for event_id in one.event_ids()]

    def children(self) -> Sequence[str]:
        return [child for one in self._children for child in one.children()]

    def review(self, seen: PolledOutcomes) -> None:
        """Review each choice, and claim the leading event until the winner is certain."""
        if not self._is_reviewed:
            self._skip_received(seen)
        for choice in self._choices.values():
            if isinstance(choice, Receive):
                choice.reopen(seen)  # its own review would also claim it, even if it loses
            else:
                choice.review(seen)
        while (winner := self._contested(seen)) is not None:
            winner.claim(seen)
        self.is_new = self.is_new or any(child.is_new for child in self._children)

    def _skip_received(self, seen: PolledOutcomes) -> None:
        """Leave out the events that an earlier wait has returned."""
        used = {
            key: one.name
            for key, one in self._choices.items()
            if isinstance(one, Receive) and one.name in seen.received
        }
        if len(used) == len(self._choices):
            self.state.refuse(
                f"wait_first {self.name!r} has nothing to wait for: the job has received "
                f"{', '.join(map(repr, used.values()))}, and an event counts once; give each answer its own name"
            )
        self._choices = {key: one for key, one in self._choices.items() if key not in used}
        self.questions = {name: data for name, data in self.questions.items() if name not in used.values()}
        self._is_reviewed = True

    def _contested(self, seen: PolledOutcomes) -> Receive | None:
        """Return the leading choice, if it is an event that another job could still take."""
        first = self._first(seen)
        winner = None if first is None else self._choices.get(first[1])
        return winner if isinstance(winner, Receive) and winner.is_contested(seen) else None

    def _first(self, seen: PolledOutcomes) -> tuple[Rank, str] | None:
        """Return the winner's rank and key. The key of the deadline is empty."""
        ranks = {key: _rank_of(one, seen) for key, one in self._choices.items()}
        ranks[""] = super().rank(seen)
        return min(((rank, key) for key, rank in ranks.items() if rank), key=lambda one: one[0], default=None)

    def rank(self, seen: PolledOutcomes) -> Rank | None:
        if self.has_outcome:
            return self.done_rank()
        first = self._first(seen)
        return None if first is None or self._contested(seen) else first[0]

    def awaited(self) -> list[Awaited]:
        """See `Wait`. The events have no deadline of their own, so they stay open for later waits."""
        each = [
            awaited._replace(since_ms=self.begun.since_ms)
            for one in self._choices.values()
            for awaited in one.awaited()
        ]
        return each if self.begun.until_ms is None else [*each, *super().awaited()]

    def take(self, seen: PolledOutcomes) -> None:
        """Store the winner, and discard the other children."""
        self._received = seen.received
        while not self.has_outcome and (winner := self._contested(seen)) is not None:
            winner.claim(seen)
        if not self.has_outcome and (first := self._first(seen)) is not None:
            for child in self._children:
                if child is not self._choices.get(first[1]):
                    child.discard()
            try:
                self.history.add(self.name, encode_returned(self._won(first[1], seen), None), timed=True)
            except (JobFailed, ResultLost) as error:
                self.history.write()
                self.error = error
        super().take(seen)

    def _won(self, key: str, seen: PolledOutcomes) -> list[Any]:
        """Take the winner's outcome, and return the result to store."""
        winner = self._choices.get(key)
        if not isinstance(winner, Receive):
            return [key or None, False, None if winner is None else winner.returned(seen)]
        winner.take(seen)
        self.history.waits("event").put(winner.name, self.begun)  # for the job's history, and for reruns
        if any(winner.answer.reply):
            self.history.replies.put(winner.name, encode(list(winner.answer.reply)))
        return [key, True, winner.answer.result]

    def value(self) -> tuple[str | None, Any]:
        key, value = winner_in(decode_result(self.data))
        if isinstance(winner := self._choices.get(key or ""), Receive):
            self._received.add(winner.name)
        return key, value


def _rank_of(choice: Receive | Child, seen: PolledOutcomes) -> Rank | None:
    if isinstance(choice, Child):
        return choice.rank(seen)
    sent = choice.sent(seen)
    return None if sent is None else (sent.position, sent.version)
