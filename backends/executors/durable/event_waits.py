"""`job.receive`: a wait for an event that is sent to the job, its workflow, or a job whose child it is."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.backends.executors.durable.step_memory import store_of_jobs
from callboard.backends.executors.durable.waits import Wait, stale, timeout_at_ms
from callboard.core.execution import memory
from callboard.core.kv import events
from callboard.core.kv.events import Awaited, WaitKind, answer_in, event_id
from callboard.core.kv.runs import EVENT, TOPIC
from callboard.core.kv.values import Change, Drop, Expect

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.executors.durable.run_state import Call
    from callboard.backends.executors.durable.waits import Rank, Seen
    from callboard.core.kv.values import KvEntry


class Receive(Wait):
    """A wait for an event in the job's own mailbox. An ancestor's event, or the timeout, is copied there."""

    prefix = memory.EVENT

    def __init__(self, call: Call, timeout: object = None, default: Any = None) -> None:
        """Create the wait without reading the store."""
        super().__init__(call)
        self._timeout = timeout
        self._default = default
        self.answer = events.Answer(self.name, 0, None)

    def deadline_ms(self, now_ms: int) -> int | None:
        """See `Wait`."""
        return timeout_at_ms(self._timeout, now_ms, f"event {self.name!r}")

    def event_ids(self) -> Sequence[str]:
        """Return one id for each mailbox, the job's own first."""
        return [event_id(box, self.name) for box in self.memory.boxes]

    def review(self, seen: Seen) -> None:
        """Reopen the event where a child's deadline has closed it, since it is awaited again."""
        if self._own(seen) is not None:
            return
        for note in filter(None, map(seen.events.get, self.event_ids())):
            if answer_in(note).of_child:
                store_of_jobs().note([Change([Drop(EVENT, note.id)], [Expect(EVENT, note.id, note.version)],
                                             run=self.memory.run)])
                seen.read([note.id])

    def _own(self, seen: Seen) -> KvEntry | None:
        note = seen.events.get(self.event_ids()[0])
        return None if note is None or answer_in(note).of_child else note

    def sent(self, seen: Seen) -> KvEntry | None:
        """Return the first event that was sent in time."""
        if (own := self._own(seen)) is not None:
            return None if answer_in(own).result is None else own
        until_ms = self.begun.until_ms
        notes = [note for note in filter(None, map(seen.events.get, self.event_ids()))
                 if answer_in(note).result is not None and (until_ms is None or note.place <= until_ms)]
        return min(notes, key=lambda note: note.place, default=None)

    def rank(self, seen: Seen) -> Rank | None:
        """See `Wait`."""
        if (sent := self.sent(seen)) is not None:
            return sent.place, sent.version
        own = self._own(seen)
        return super().rank(seen) or (None if own is None else (own.place, own.version))

    def awaited(self) -> list[Awaited]:
        """See `Wait`."""
        return [Awaited(WaitKind.EVENT, self.name, self.begun.since_ms, self.begun.until_ms, box)
                for box in self.memory.boxes]

    def take(self, seen: Seen) -> None:
        """Write the answer into the job's own mailbox, unless another answer arrives first."""
        ids = self.event_ids()
        while (own := self._own(seen)) is None:
            self.review(seen)
            before = list(map(seen.events.get, ids))
            store_of_jobs().note([self._answer(seen)], durable=True)
            seen.read(ids)
            if self._own(seen) is None and before == list(map(seen.events.get, ids)):
                raise stale(self.job_id)
        self.answer = answer_in(own)

    def _answer(self, seen: Seen) -> Change:
        own, *inherited = self.memory.boxes
        sent = self.sent(seen)
        parts = [events.answer(own, self.name, None if sent is None else answer_in(sent).result)]
        if sent is None:  # so that a late send to an ancestor returns False, too
            parts += [events.answer(box, self.name, None, of_child=True) for box in inherited
                      if event_id(box, self.name) not in seen.events
                      and not events.is_awaited(store_of_jobs(), box, self.name, seen.now_ms)]
        return Change([write for part in parts for write in part.writes],
                      [expect for part in parts for expect in part.expects], run=self.memory.run, rings=[TOPIC])

    def value(self) -> Any:
        """See `Wait`."""
        return self.answer.value(self._default)
