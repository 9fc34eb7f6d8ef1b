"""The Redis store's key-value operations. `lua/kv_changes.lua` describes the encoding of changes."""

from __future__ import annotations

import re
from collections import defaultdict
from itertools import repeat
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store import refusals
from callboard.core.cluster.leases import renewal_in
from callboard.core.kv.rules import check, is_push, jobs_with_entries
from callboard.core.kv.values import AckChanges, ByIds, Drop, Found, KvEntry, Scan, Sweep, Waiters, WriteResult
from callboard.core.leader.direct_dispatch import may_dispatch_child
from callboard.core.records import JobChange, JobState, Token
from callboard.core.storage.assignments import parts_of

from .part import Part, Refusal, pack_arguments
from .scripts import EVENT_NUMBERS
from .values import encode_jobs, shown_text

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import Ask, Change, Put, Unchanged
    from callboard.core.records import Epoch

_Rows = list[tuple[object, ...]]
_USUAL_FIELDS: Final = 4
"""The leading fields of a `Change` that travel in columns."""


class KvPart(Part):
    """`callboard.core.ports.KvStore`."""

    def read_entries(
        self, asks: Sequence[Ask], epoch: Epoch | None = None, *, feed_max: int = 0, lengths_of: str = ""
    ) -> Found:
        """Read entries, the change feed and the lengths of wait lists."""
        now_ms, found, feed, lengths, cursor = self._call(
            "kv_read", epoch is not None and self._fence(epoch), [_ask(ask) for ask in asks], feed_max, lengths_of
        )
        return Found(
            int(now_ms),
            tuple(tuple(_entry(*one) for one in some) for some in found),
            tuple(
                JobChange(int(n), shown_text(job_id), JobState(state), data or None) for n, job_id, state, data in feed
            ),
            {shown_text(list_name): length for list_name, length in lengths if length},
            ("", 0, cursor.decode()) if int(cursor) else None,
        )

    def apply_changes(
        self, changes: Sequence[Change], epoch: Epoch | None = None, *, durable: bool = False
    ) -> WriteResult:
        """Apply the changes whose conditions hold. Durable ones wait for the replicas, unless they are the leader's."""
        check(changes)
        if self._options.on_loss == "pushes" and any(map(is_push, changes)):
            self.check_pushes()
        if epoch is None and (renewal := renewal_in(changes)) is not None:
            return write_result(self._call("renew_term", *renewal))
        script_name = "kv_write_moves" if any(change.moves for change in changes) else "kv_write"
        packed = pack_arguments(
            epoch is not None and self._fence(epoch),
            pack_changes(changes),
            self._options.queue_max_jobs,
            False,  # noqa: FBT003 - `in_round`
            may_dispatch_child(changes),
        )
        try:
            answer = self._run(script_name, packed, replicated=durable and epoch is None)
        except Refusal as refusal:
            raise refusals.not_fresh() from refusal
        return write_result(answer)


def write_result(answer: Sequence[Any]) -> WriteResult:
    """Decode the reply of a key-value write."""
    done, version, now_ms, ready = answer
    return WriteResult(tuple(map(bool, done)), int(version), int(now_ms), ready)


def _ask(ask: Ask) -> tuple[object, ...]:
    if isinstance(ask, Waiters):
        return ask.kind, *ask
    if isinstance(ask, ByIds):
        return ask.kind, list(dict.fromkeys(ask.ids))
    if isinstance(ask, Scan):
        pattern = re.sub(r"[\\*?\[\]]", r"\\\g<0>", ask.prefix) + "*"
        return ask.kind, pattern, ask.limit, False, False, ask.cursor[-1] if ask.cursor else "0"
    return ask.kind, ask.list_name, ask.limit, ask.first, False if ask.last is None else ask.last


def _entry(entry_id: bytes, version: float, list_name: bytes, position: float, data: bytes) -> KvEntry:
    return KvEntry(shown_text(entry_id), int(version), shown_text(list_name), int(position), data)


def pack_changes(changes: Sequence[Change]) -> tuple[object, ...]:
    """Encode changes for `lua/kv_changes.lua`."""
    expects, writes = defaultdict[str, _Rows](list), defaultdict[str, _Rows](list)
    acks, moves, sweeps, rare = _Rows(), _Rows(), _Rows(), _Rows()
    for at, change in enumerate(changes, 1):
        for kind, entry_id, version, unexpired in change.expects:
            expects[kind].append((at, entry_id, version, unexpired))
        for write in change.writes:
            if isinstance(write, Sweep):
                sweeps.append((at, *write))
            else:
                writes[write.kind].append(_write(at, write))
        acks += zip(repeat(at), change.acks)
        for job_id, event, delay_s, error, *more, unchanged in change.moves:
            delay_ms = round(delay_s * 1000)
            moves.append((at, job_id, EVENT_NUMBERS[event], delay_ms, error or b"", *more, _unchanged(unchanged)))
        if any(change[_USUAL_FIELDS:]):
            rare.append(_rare(at, change))
    return (
        len(changes),
        {kind: _columns(rows) for kind, rows in expects.items()},
        {kind: _columns(rows) for kind, rows in writes.items()},
        _columns(acks),
        _columns(moves),
        sweeps,
        rare,
    )


def _columns(rows: _Rows) -> _Rows:
    return list(zip(*rows, strict=True))


def _write(at: int, write: Put | Drop) -> tuple[object, ...]:
    if isinstance(write, Drop):
        return at, write.id, False, 0, False, False
    _, entry_id, data, list_name, position, from_now = write
    value = data.n if isinstance(data, AckChanges) else data is not None and data
    return at, entry_id, list_name, position, from_now, value


def _unchanged(seen: Unchanged | None) -> object:
    return seen is not None and (seen.pushed_ms, parts_of(seen.token or Token(0, 0)), seen.list_name)


def _rare(at: int, change: Change) -> tuple[object, ...]:
    run = change.run is not None and (
        change.run[0],
        parts_of(change.run[1]),
        change.run[0] in jobs_with_entries([change]),
    )
    return (
        at,
        [(job_id, int(state), data or b"") for job_id, state, data in change.feed_items],
        encode_jobs(change.jobs) if change.jobs else (),
        change.fresh,
        run,
        change.unless_feed_of,
        list(change.notify),
        change.owner,
        list(change.acks) if change.unless_feed_of else (),
    )
