"""Rollups: the cluster's statistics for one or more minutes, built from minute reports and encoded."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.monitoring.minutes import (
    DAY_MINUTES,
    OTHERS,
    REPORT_MAX_BYTES,
    Waiting,
    leaders_minute,
    pool_minute,
    rows_in,
)
from callboard.core.monitoring.runs import BUCKET_MAX, Runs, commonest, grouped, weightiest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.monitoring.runs import JobKey
    from callboard.core.records import MinuteEntry


NAMES_MAX: Final = 100
"""The most job types, queues, keys and nodes, each, that one entry lists. Fewer if their names are very long."""
_LOOSE_BYTES: Final = 1 << 30
_POOLS_JOBS: Final = 5
"""The index of the job types in a pool's report. A stored report may end before it."""
KEYS_PART: Final = "keys"
"""The reporter name for key usage."""


class KeyUse(NamedTuple):
    """The usage of a key or prefix: the jobs admitted, and the most that were waiting at a minute's end."""

    began: int = 0
    waiting: int = 0


class NodeRuns(NamedTuple):
    """The executions that ended on a node, and those of them that failed, permanently or not."""

    ended: int = 0
    raised: int = 0


@dataclass(slots=True)
class Rollup:
    """A rollup. Readers share it and must not change it. In each mapping, OTHERS merges all unlisted names.

    Attributes:
        minutes: The number of minutes with data; 0 if no node ran or the data has expired.
        led: The number of those with a leader's report. If it is 0, `waiting` is unknown.
        jobs: Statistics by queue and job name.
        waiting: The peak counts at a minute's end, for each non-empty queue.
    """

    minutes: int = 0
    led: int = 0
    jobs: dict[JobKey, Runs] = field(default_factory=dict[tuple[str, str], Runs])
    waiting: dict[str, Waiting] = field(default_factory=dict[str, Waiting])
    keys: dict[str, KeyUse] = field(default_factory=dict[str, KeyUse])
    nodes: dict[str, NodeRuns] = field(default_factory=dict[str, NodeRuns])

    def by_name(self) -> dict[str, Runs]:
        """Sum the statistics by job type, over all queues."""
        return grouped((name, runs) for (_, name), runs in self.jobs.items())

    def by_queue(self) -> dict[str, Runs]:
        """Sum the statistics by queue, over all job types."""
        return grouped((queue, runs) for (queue, _), runs in self.jobs.items())

    def queues_of(self, name: str) -> list[str]:
        """Return the queues in which a job type ran, busiest first."""
        found = [(-runs.ended, queue) for (queue, one), runs in self.jobs.items() if one == name and queue != OTHERS]
        return [queue for _, queue in sorted(found)]

    def a_minute(self, number: float) -> float:
        """Convert a total over this rollup to a rate per minute."""
        return number / self.minutes if self.minutes else 0.0


def joined(rollups: Iterable[Rollup]) -> Rollup:
    """Merge consecutive rollups."""
    many = list(rollups)
    whole = Rollup(
        sum(one.minutes for one in many),
        sum(one.led for one in many),
        grouped(row for one in many for row in one.jobs.items()),
    )
    for one in many:
        for queue, seen in one.waiting.items():
            most = whole.waiting.get(queue, seen)
            whole.waiting[queue] = Waiting(
                max(most.ready, seen.ready),
                max(most.delayed, seen.delayed),
                max(most.running, seen.running),
                max(most.wait_s, seen.wait_s),
            )
        for key, use in one.keys.items():
            before = whole.keys.get(key, KeyUse())
            whole.keys[key] = KeyUse(before.began + use.began, max(before.waiting, use.waiting))
        for node, runs in one.nodes.items():
            _add_node(whole, node, runs)
    return whole


def _add_node(whole: Rollup, node: str, runs: NodeRuns) -> None:
    before = whole.nodes.get(node, NodeRuns())
    whole.nodes[node] = NodeRuns(before.ended + runs.ended, before.raised + runs.raised)


# Minute reports -------------------------------------------------------------------------------------------------------


def by_minute(entries: Iterable[MinuteEntry]) -> tuple[dict[int, Rollup], int]:
    """Aggregate the reports of pools and leaders by minute, and count the unreadable ones."""
    found: dict[int, Rollup] = {}
    unreadable = 0
    for entry in entries:
        minute = found.get(entry.minute) or Rollup(minutes=1)
        try:
            if not entry.part:
                minute.led, minute.waiting = 1, dict(leaders_minute(entry.data))
            elif entry.part == KEYS_PART:
                minute.keys = keys_in(entry.data)
            else:
                _add_pools(minute, entry.data)
        except CodecError:
            unreadable += 1
        else:
            found[entry.minute] = minute
    return found, unreadable


def _add_pools(minute: Rollup, data: bytes) -> None:
    pool, more = pool_minute(data), decode(data, max_bytes=REPORT_MAX_BYTES)[_POOLS_JOBS:]
    jobs = (
        _jobs_in(more[0])
        if more
        else {
            (queue, OTHERS): Runs(one.completed, one.failed, one.retried, one.lost) for queue, one in pool.ended.items()
        }
    )
    for key, runs in jobs.items():
        if minute.jobs.setdefault(key, runs) is not runs:
            minute.jobs[key].join(runs)
    _add_node(
        minute,
        pool.node,
        NodeRuns(sum(runs.ended for runs in jobs.values()), sum(runs.raised for runs in jobs.values())),
    )


def keys_in(data: bytes) -> dict[str, KeyUse]:
    """Decode what `keys_report` encoded. Raises CodecError."""
    match decode(data, max_bytes=REPORT_MAX_BYTES):
        case [keys, *_]:
            return _named(keys, KeyUse._make, len(KeyUse._fields))
        case _:
            raise CodecError("not the keys of a minute")


def with_jobs(pool_report: bytes, jobs: Mapping[JobKey, Runs]) -> bytes:
    """Append per-job-type statistics to a pool's minute report."""
    report = decode(pool_report)
    return _fitting(lambda most: [*report, _job_rows(jobs, most)])


def keys_report(keys: Mapping[str, KeyUse]) -> bytes:
    """Encode the leader's minute report on keys and key prefixes."""
    return _fitting(lambda most: [_greatest(keys, most)])


# Stored rollups -------------------------------------------------------------------------------------------------------


def pack(one: Rollup) -> bytes:
    """Encode a rollup within NAMES_MAX and REPORT_MAX_BYTES, preserving its totals."""
    return _fitting(
        lambda most: [
            _bounded(one.minutes),
            _bounded(one.led),
            _job_rows(one.jobs, most),
            _most_waiting(one.waiting, most),
            _greatest(one.keys, most),
            _greatest(one.nodes, most),
        ]
    )


def unpack(data: bytes) -> Rollup:
    """Decode a rollup. Raises CodecError."""
    match decode(data, max_bytes=REPORT_MAX_BYTES):
        case [minutes, led, jobs, waiting, keys, nodes, *_] if _are_counts([minutes, led]):
            return Rollup(
                minutes,
                led,
                _jobs_in(jobs),
                _named(waiting, Waiting._make, len(Waiting._fields)),
                _named(keys, KeyUse._make, len(KeyUse._fields)),
                _named(nodes, NodeRuns._make, len(NodeRuns._fields)),
            )
        case _:
            raise CodecError("not a history entry")


def _fitting(value: Callable[[int], object]) -> bytes:
    """Encode a value, halving the number of names until it fits."""
    most = NAMES_MAX
    while most:
        if len(data := encode(value(most), max_bytes=_LOOSE_BYTES, flat=True)) <= REPORT_MAX_BYTES:
            return data
        most //= 2
    return encode(value(0), max_bytes=REPORT_MAX_BYTES, what="a history entry")


def _greatest(rows: Mapping[str, Sequence[float]], most: int) -> dict[str, list[int]]:
    """Keep the `most` largest rows, and sum the rest into OTHERS."""
    names = sorted((name for name in rows if name != OTHERS), key=lambda name: (-sum(rows[name]), name))
    found = {name: [_bounded(number) for number in rows[name]] for name in names[:most]}
    if rest := [row for name, row in rows.items() if name not in found]:
        found[OTHERS] = [_bounded(sum(column)) for column in zip(*rest, strict=True)]
    return found


def _most_waiting(waiting: Mapping[str, Waiting], most: int) -> dict[str, list[int]]:
    found = _greatest(waiting, most)
    if OTHERS in found:  # wait times take the maximum, not the sum
        found[OTHERS][Waiting._fields.index("wait_s")] = _bounded(
            max(one.wait_s for queue, one in waiting.items() if queue == OTHERS or queue not in found)
        )
    return found


def _bounded(number: float) -> int:
    """Round and cap a number. Sums of untrusted values may exceed what msgpack can encode."""
    return min(round(number), 1 << 62)


def _job_rows(jobs: Mapping[JobKey, Runs], most: int) -> list[list[object]]:
    return [
        [
            queue,
            name,
            [*map(_bounded, (one.completed, one.failed, one.retried, one.lost, one.took_s * 1000))],
            _pairs(one.buckets),
            *(
                {kind: _bounded(runs) for kind, runs in commonest(kinds).items()}
                for kinds in (one.errors, one.failures)
            ),
            _pairs(one.waits),
            _bounded(one.longest_wait_s * 1000),
        ]
        for (queue, name), one in weightiest(jobs, most).items()
    ]


def _pairs(buckets: Mapping[int, int]) -> list[int]:
    return [_bounded(number) for pair in sorted(buckets.items()) for number in pair]


def _jobs_in(rows: Any) -> dict[JobKey, Runs]:
    if not isinstance(rows, list):
        raise CodecError("not the job types of a history entry")
    return dict(map(_job_in, cast("list[object]", rows)))


def _job_in(row: Any) -> tuple[JobKey, Runs]:
    match row:
        case [
            str(queue),
            str(name),
            [completed, failed, retried, lost, took_ms, *_],
            durations,
            errors,
            failures,
            *more,
        ]:
            waits, longest_ms, *_ = (*more, 0) if more else ((), 0)
            if _are_counts([completed, failed, retried, lost, took_ms, longest_ms]):
                return (queue, name), Runs(
                    completed,
                    failed,
                    retried,
                    lost,
                    took_ms / 1000,
                    _buckets_in(durations),
                    _kinds_in(errors),
                    _kinds_in(failures),
                    _buckets_in(waits),
                    longest_ms / 1000,
                )
        case _:
            pass
    raise CodecError("not the numbers of a job type")


def _buckets_in(found: Any) -> dict[int, int]:
    match found:
        case [*pairs] if _are_counts(pairs) and not len(pairs) % 2 and max(pairs[::2], default=0) <= BUCKET_MAX:
            return dict(zip(pairs[::2], pairs[1::2], strict=True))
        case _:
            raise CodecError("not a histogram of a job type's times")


def _kinds_in(found: Any) -> dict[str, int]:
    kinds = cast("dict[Any, Any]", found)
    if not (isinstance(found, dict) and all(isinstance(kind, str) for kind in kinds) and _are_counts(kinds.values())):
        raise CodecError("not the kinds of a job type's errors")
    return kinds


def _are_counts(numbers: Iterable[object]) -> bool:
    return all(type(one) is int and one >= 0 for one in numbers)


def _named[Row: tuple[float, ...]](found: Any, make: Callable[[Sequence[int]], Row], columns: int) -> dict[str, Row]:
    if not isinstance(found, dict):
        raise CodecError("not numbers by name")
    return {name: make(row) for name, row in rows_in(cast("dict[object, object]", found), columns)}


# An hour, day or week of history in equal steps, with an earlier period for comparison.


class Scale(NamedTuple):
    """A time scale: the length of a period and its resolution.

    Attributes:
        back_minutes: The offset of the comparison period.
        before: That offset in words.
        kept_minutes: The retention of its rollups.
    """

    name: str
    step_minutes: int
    steps: int
    back_minutes: int
    before: str
    kept_minutes: int

    def first_of(self, last: int) -> int:
        """Return the first minute of the period whose last step contains `last`."""
        return (last // self.step_minutes - self.steps + 1) * self.step_minutes


HOUR: Final = Scale("hour", 1, 60, DAY_MINUTES, "yesterday", 2 * DAY_MINUTES + 120)
DAY: Final = Scale("day", 15, 96, DAY_MINUTES, "yesterday", 9 * DAY_MINUTES)
WEEK: Final = Scale("week", 120, 84, 7 * DAY_MINUTES, "the week before", 14 * DAY_MINUTES + 120)
SCALES: Final = {scale.name: scale for scale in (HOUR, DAY, WEEK)}
"""The scales, finest first. Each scale's step is a multiple of the previous scale's."""


def finest_at(last: int, now_minute: int) -> Scale:
    """Return the finest scale at which a period that ends with minute `last` is still retained."""
    return next((one for one in SCALES.values() if one.first_of(last) > now_minute - one.kept_minutes), WEEK)


@dataclass(frozen=True)
class Period:
    """A period of history with its comparison period. Minutes count from 1970, by the store's clock.

    Attributes:
        last: The period's last minute. Its step may be incomplete.
        steps: The period's steps, oldest first.
        before: For each step, the step `scale.back_minutes` earlier.
        left_out: Sentences that explain which data is missing and why.
    """

    scale: Scale
    last: int
    steps: tuple[Rollup, ...]
    before: tuple[Rollup, ...]
    left_out: tuple[str, ...] = ()

    @property
    def first(self) -> int:
        """Its first minute."""
        return self.scale.first_of(self.last)

    def step_of(self, minute: int) -> int | None:
        """Return the index of the step that contains a minute, or None."""
        at = (minute - self.first) // self.scale.step_minutes
        return at if 0 <= at < self.scale.steps else None

    def minute_of(self, step: int) -> int:
        """Return a step's first minute."""
        return self.first + step * self.scale.step_minutes

    @cached_property
    def total(self) -> Rollup:
        """The sum of its steps."""
        return joined(self.steps)

    @cached_property
    def total_before(self) -> Rollup:
        """The sum of the comparison period's steps."""
        return joined(self.before)


def in_steps(scale: Scale, last: int, rollups: Iterable[tuple[int, Rollup]]) -> tuple[Rollup, ...]:
    """Group (first minute, rollup) pairs into the steps of the period ending at `last`. None may exceed a step."""
    first = scale.first_of(last)
    parts: list[list[Rollup]] = [[] for _ in range(scale.steps)]
    for minute, one in rollups:
        if 0 <= (at := (minute - first) // scale.step_minutes) < scale.steps:
            parts[at].append(one)
    return tuple(some[0] if len(some) == 1 else joined(some) for some in parts)
