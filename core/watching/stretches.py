"""What the whole cluster did in a stretch of time, a minute or many: made of the notes of minutes, and packed."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar, cast

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.watching.minutes import (
    NOTE_MAX_BYTES,
    OTHERS,
    Waiting,
    leaders_minute,
    pool_minute,
    rows_in,
)
from callboard.core.watching.runs import BUCKET_MAX, Runs, all_runs, commonest, grouped, weightiest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.records import MinuteNote
    from callboard.core.watching.runs import JobKey

Row = TypeVar("Row", bound=tuple[float, ...])

NAMES_MAX: Final = 100
"""Job types in queues, queues, keys and nodes that one note names, of each; fewer where their names are very long."""
_LOOSE_BYTES: Final = 1 << 30
_POOLS_JOBS: Final = 5
"""Where they stand in a pool's note: behind all that older versions read."""
KEYS_PART: Final = "keys"
"""Who says how keys were used. Older versions take it for a pool whose note they can't read, and pass over it."""


class KeyUse(NamedTuple):
    """Of a key or a family of keys: jobs that were let in under it, and the most that waited at a minute's end."""

    began: int = 0
    waiting: int = 0


class NodeRuns(NamedTuple):
    """Runs that ended on a node, and those of them that failed, for good or not."""

    ended: int = 0
    raised: int = 0


@dataclass(slots=True)
class Stretch:
    """Readers share it: they change nothing in it. In each mapping OTHERS stands for all that are not named.

    Attributes:
        minutes: of how many anything is known; 0: no node ran, or it is not kept any more.
        led: in how many of them a leader noted what waits; 0: `waiting` is not known.
        jobs: by queue and name.
        waiting: by queue, the most at a minute's end; without those in which nothing was.
    """

    minutes: int = 0
    led: int = 0
    jobs: dict[JobKey, Runs] = field(default_factory=dict[tuple[str, str], Runs])
    waiting: dict[str, Waiting] = field(default_factory=dict[str, Waiting])
    keys: dict[str, KeyUse] = field(default_factory=dict[str, KeyUse])
    nodes: dict[str, NodeRuns] = field(default_factory=dict[str, NodeRuns])

    def runs(self, *, name: str | None = None, queue: str | None = None) -> Runs:
        """Of a job type, of a queue, of both, or of all."""
        return all_runs(runs for key, runs in self.jobs.items() if queue in {None, key[0]} and name in {None, key[1]})

    def by_name(self) -> dict[str, Runs]:
        """Each job type's, in all queues."""
        return grouped((name, runs) for (_, name), runs in self.jobs.items())

    def by_queue(self) -> dict[str, Runs]:
        """Each queue's, of all job types."""
        return grouped((queue, runs) for (queue, _), runs in self.jobs.items())

    def queues_of(self, name: str) -> list[str]:
        """Where a job type ran, the queue with most of its runs first."""
        found = [(-runs.ended, queue) for (queue, one), runs in self.jobs.items() if one == name and queue != OTHERS]
        return [queue for _, queue in sorted(found)]

    def a_minute(self, number: float) -> float:
        """So many in all of it are how many in a minute."""
        return number / self.minutes if self.minutes else 0.0


def joined(stretches: Iterable[Stretch]) -> Stretch:
    """Several that follow each other, as one."""
    many = list(stretches)
    whole = Stretch(sum(one.minutes for one in many), sum(one.led for one in many),
                    grouped(row for one in many for row in one.jobs.items()))
    for one in many:
        for queue, seen in one.waiting.items():
            most = whole.waiting.get(queue, seen)
            whole.waiting[queue] = Waiting(max(most.ready, seen.ready), max(most.delayed, seen.delayed),
                                           max(most.running, seen.running), max(most.wait_s, seen.wait_s))
        for key, use in one.keys.items():
            before = whole.keys.get(key, KeyUse())
            whole.keys[key] = KeyUse(before.began + use.began, max(before.waiting, use.waiting))
        for node, runs in one.nodes.items():
            _add_node(whole, node, runs)
    return whole


def _add_node(whole: Stretch, node: str, runs: NodeRuns) -> None:
    before = whole.nodes.get(node, NodeRuns())
    whole.nodes[node] = NodeRuns(before.ended + runs.ended, before.raised + runs.raised)


# Of the notes of minutes ----------------------------------------------------------------------------------------------


def by_minute(notes: Iterable[MinuteNote]) -> tuple[dict[int, Stretch], int]:
    """What pools and leaders noted, minute by minute; and how many notes can't be read."""
    found: dict[int, Stretch] = {}
    unreadable = 0
    for note in notes:
        minute = found.get(note.minute) or Stretch(minutes=1)
        try:
            {"": _add_leaders, KEYS_PART: _add_keys}.get(note.part, _add_pools)(minute, note.data)
        except CodecError:
            unreadable += 1
        else:
            found[note.minute] = minute
    return found, unreadable


def _add_pools(minute: Stretch, data: bytes) -> None:
    pool, more = pool_minute(data), decode(data, max_bytes=NOTE_MAX_BYTES)[_POOLS_JOBS:]
    jobs = _jobs_in(more[0]) if more else {(queue, OTHERS): Runs(one.completed, one.failed, one.retried, one.lost)
                                           for queue, one in pool.ended.items()}
    for key, runs in jobs.items():
        if minute.jobs.setdefault(key, runs) is not runs:
            minute.jobs[key].join(runs)
    _add_node(minute, pool.node, NodeRuns(sum(runs.ended for runs in jobs.values()),
                                          sum(runs.raised for runs in jobs.values())))


def _add_leaders(minute: Stretch, data: bytes) -> None:
    minute.led, minute.waiting = 1, dict(leaders_minute(data))


def _add_keys(minute: Stretch, data: bytes) -> None:
    match decode(data, max_bytes=NOTE_MAX_BYTES):
        case [keys, *_]:
            minute.keys = _named(keys, KeyUse._make, len(KeyUse._fields))
        case _:
            raise CodecError("not the keys of a minute")


def with_jobs(pools_note: bytes, jobs: Mapping[JobKey, Runs]) -> bytes:
    """A pool's note of a minute, and in it what each job type did."""
    said = decode(pools_note)
    return _fitting(lambda most: [*said, _job_rows(jobs, most)])


def keys_note(keys: Mapping[str, KeyUse]) -> bytes:
    """What the leader notes of keys and families in a minute."""
    return _fitting(lambda most: [_greatest(keys, most)])


# As a note of its own -------------------------------------------------------------------------------------------------


def pack(one: Stretch) -> bytes:
    """Within NAMES_MAX and NOTE_MAX_BYTES; the sums stay what they are."""
    return _fitting(lambda most: [_bounded(one.minutes), _bounded(one.led), _job_rows(one.jobs, most),
                                  _most_waiting(one.waiting, most), _greatest(one.keys, most),
                                  _greatest(one.nodes, most)])


def unpack(data: bytes) -> Stretch:
    """What a note says. Raises CodecError when it is none."""
    match decode(data, max_bytes=NOTE_MAX_BYTES):
        case [minutes, led, jobs, waiting, keys, nodes, *_] if _are_counts([minutes, led]):
            return Stretch(minutes, led, _jobs_in(jobs), _named(waiting, Waiting._make, len(Waiting._fields)),
                           _named(keys, KeyUse._make, len(KeyUse._fields)),
                           _named(nodes, NodeRuns._make, len(NodeRuns._fields)))
        case _:
            raise CodecError("not a note of the history")


def _fitting(value: Callable[[int], object]) -> bytes:
    """With as many names as there is room for."""
    most = NAMES_MAX
    while most:
        if len(data := encode(value(most), max_bytes=_LOOSE_BYTES, flat=True)) <= NOTE_MAX_BYTES:
            return data
        most //= 2
    return encode(value(0), max_bytes=NOTE_MAX_BYTES, what="a note of the history")


def _greatest(rows: Mapping[str, Sequence[float]], most: int) -> dict[str, list[int]]:
    """So many by name, and the sums of the rest."""
    names = sorted((name for name in rows if name != OTHERS), key=lambda name: (-sum(rows[name]), name))
    found = {name: [_bounded(number) for number in rows[name]] for name in names[:most]}
    if rest := [row for name, row in rows.items() if name not in found]:
        found[OTHERS] = [_bounded(sum(column)) for column in zip(*rest, strict=True)]
    return found


def _most_waiting(waiting: Mapping[str, Waiting], most: int) -> dict[str, list[int]]:
    found = _greatest(waiting, most)
    if OTHERS in found:  # waits don't add up
        found[OTHERS][Waiting._fields.index("wait_s")] = _bounded(max(
            one.wait_s for queue, one in waiting.items() if queue == OTHERS or queue not in found))
    return found


def _bounded(number: float) -> int:
    """Sums of what another program wrote may be more than msgpack holds."""
    return min(round(number), 1 << 62)


def _job_rows(jobs: Mapping[JobKey, Runs], most: int) -> list[list[object]]:
    return [[queue, name, [*map(_bounded, (one.completed, one.failed, one.retried, one.lost, one.took_s * 1000))],
             [_bounded(number) for pair in sorted(one.buckets.items()) for number in pair],
             *({kind: _bounded(runs) for kind, runs in commonest(kinds).items()}
               for kinds in (one.errors, one.failures))]
            for (queue, name), one in weightiest(jobs, most).items()]


def _jobs_in(rows: Any) -> dict[JobKey, Runs]:
    if not isinstance(rows, list):
        raise CodecError("not the job types of a note")
    return dict(map(_job_in, cast("list[object]", rows)))


def _job_in(row: Any) -> tuple[JobKey, Runs]:
    match row:
        case [str(queue), str(name), [completed, failed, retried, lost, took_ms, *_], [*pairs], errors, failures,
              *_] if _are_counts([completed, failed, retried, lost, took_ms, *pairs]) and not len(pairs) % 2:
            buckets = dict(zip(pairs[::2], pairs[1::2], strict=True))
            if max(buckets, default=0) <= BUCKET_MAX:
                return (queue, name), Runs(completed, failed, retried, lost, took_ms / 1000, buckets,
                                           _kinds_in(errors), _kinds_in(failures))
        case _:
            pass
    raise CodecError("not the numbers of a job type")


def _kinds_in(found: Any) -> dict[str, int]:
    kinds = cast("dict[Any, Any]", found)
    if not (isinstance(found, dict) and all(isinstance(kind, str) for kind in kinds) and _are_counts(kinds.values())):
        raise CodecError("not the kinds of a job type's errors")
    return kinds


def _are_counts(numbers: Iterable[object]) -> bool:
    return all(type(one) is int and one >= 0 for one in numbers)


def _named(found: Any, make: Callable[[Sequence[int]], Row], columns: int) -> dict[str, Row]:
    if not isinstance(found, dict):
        raise CodecError("not numbers by name")
    return {name: make(row) for name, row in rows_in(cast("dict[object, object]", found), columns)}
