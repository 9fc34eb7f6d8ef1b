"""The Redis store's key-value operations. `lua/noting.lua` describes the encoding of changes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.store import refusals
from callboard.core.kv.rules import check, noted_jobs
from callboard.core.kv.values import AckChanges, ByIds, Drop, Found, KvEntry, Sweep, WriteResult
from callboard.core.records import JobChange, JobState
from callboard.core.storage.assignments import parts_of

from .part import Part, Refusal
from .scripts import EVENT_NUMBERS
from .values import pack_jobs, shown_text

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import Ask, Change, Put
    from callboard.core.records import Epoch


class KvPart(Part):
    """`callboard.core.ports.KvStore`."""

    def notes(
        self, asks: Sequence[Ask], epoch: Epoch | None = None, *, news_max: int = 0, lengths_of: str = ""
    ) -> Found:
        """Read entries, the change feed and the lengths of wait lists."""
        now_ms, found, news, lengths = self._call(
            "notes", epoch is not None and self._fence(epoch), [_ask(ask) for ask in asks], news_max, lengths_of)
        return Found(
            int(now_ms), tuple(tuple(_note(*one) for one in some) for some in found),
            tuple(JobChange(int(n), shown_text(job_id), JobState(state), data or None) for n, job_id, state,
                  data in news),
            {shown_text(line): length for line, length in lengths if length})

    def note(self, changes: Sequence[Change], epoch: Epoch | None = None, *, durable: bool = False) -> WriteResult:
        """Apply the changes whose conditions hold."""
        del durable  # the server's appendfsync decides
        check(changes)
        act = "note_moves" if any(change.moves for change in changes) else "note"
        try:
            done, version, now_ms, ready = self._call(
                act, epoch is not None and self._fence(epoch), [pack_change(change) for change in changes],
                self._options.queue_max_jobs)
        except Refusal as refusal:
            raise refusals.not_fresh() from refusal
        return WriteResult(tuple(map(bool, done)), int(version), int(now_ms), ready)


def _ask(ask: Ask) -> tuple[object, ...]:
    if isinstance(ask, ByIds):
        return ask.kind, list(dict.fromkeys(ask.ids))
    return ask.kind, ask.line, ask.limit, ask.first, False if ask.last is None else ask.last


def _note(note_id: bytes, version: float, line: bytes, place: float, data: bytes) -> KvEntry:
    return KvEntry(shown_text(note_id), int(version), shown_text(line), int(place), data)


def pack_change(change: Change) -> tuple[object, ...]:
    """Encode a change for `lua/noting.lua`."""
    moves = [(one.job_id, EVENT_NUMBERS[one.event], round(one.delay_s * 1000), one.error or b"", one.needed, one.stops,
              one.leaves, one.line, one.place) for one in change.moves]
    usual = [_write(one) for one in change.writes], list(change.expects), list(change.hears), moves
    if not any(change[len(usual):]):
        return usual
    return (
        *usual,
        [(job_id, int(state), data or b"") for job_id, state, data in change.tells],
        pack_jobs(change.jobs) if change.jobs else (), change.fresh,
        change.run is not None and (change.run[0], parts_of(change.run[1]), change.run[0] in noted_jobs([change])),
        change.unless_news_of, list(change.rings), change.owner)


def _write(write: Put | Drop | Sweep) -> tuple[object, ...]:
    if isinstance(write, Drop):
        return write.kind, write.id
    if isinstance(write, Sweep):
        return write.kind, False, write.line, write.last, write.prefix
    data = write.data.n if isinstance(write.data, AckChanges) else False if write.data is None else write.data
    return write.kind, write.id, write.line, write.place, write.from_now, data
