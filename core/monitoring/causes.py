"""Grouping of failed jobs by cause: the same job name, error type and line in the app's code.

Failed jobs are counted in slices. New failures appear only at the head, so they are counted once. Slices from which
jobs were removed are recounted. `core/monitoring/stored_causes.py` reads the jobs and stores the count.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter
from heapq import nlargest
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.error_record import read_error
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.storage.wrappers import is_wrapper

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.records import ErrorRecord, JobRecord, Token

PAST_MINUTES: Final = 60
"""The number of minutes for which per-minute failure counts are retained."""
SLICES_MAX: Final = 48
CAUSES_MAX: Final = 150
"""The number of causes, the largest, that a slice keeps apart. The rest are merged."""
OTHERS: Final = ""
"""The key of the merged causes."""
WRAPPERS: Final = "wrappers"
"""The key of the wrappers of child jobs. They are in the store's total, so they are counted, but never shown."""
_FRAME: Final = re.compile(r'^\s*File "([^"]+)", line (\d{1,9}), in (.+)$', re.MULTILINE)
_OTHERS: Final = re.compile(
    r"/(?:site|dist)-packages/|/lib(?:64)?/python\d|/callboard/(?:core|backends|actors)/|^<"
    r"|/callboard/(?:agents/\w+|openai_agents|pydantic_ai)\.py"
)
_VARYING: Final = re.compile(r"\d+|(?<=did not complete, first )[^\s;]+")  # the second: the id of a workflow's job
_TEXT_MAX: Final = 200
_ANY_MESSAGE: Final = "0"
"""The place of a cause that covers all messages. No other has it, since messages lose their digits."""


class Cause(NamedTuple):
    """The properties by which failed jobs are grouped.

    Attributes:
        place: The file, line and function of the app's innermost frame or else the message with digits removed.
        in_code: True if `place` is a location in the code.
    """

    name: str
    kind: str
    place: str
    in_code: bool = False

    @property
    def key(self) -> str:
        """A digest that identifies the cause in counts and commands. It can confirm a guess at the message."""
        return hashlib.sha256(repr(tuple(self)).encode("utf-8", "surrogatepass")).hexdigest()[:32]

    def without_message(self) -> Cause:
        """Return the cause for a user who may not see error messages."""
        return self if self.in_code else self._replace(place=_ANY_MESSAGE)


class Failure(NamedTuple):
    """The fields of a failed job that an admin command needs."""

    id: str
    token: Token | None
    finished_ms: int


class Group(NamedTuple):
    """Failed jobs with the same cause.

    Attributes:
        message: The newest job's error message, on one line.
        jobs: The number of jobs.
        minutes: The failures in each recent minute, newest last.
    """

    cause: Cause
    message: str
    jobs: int
    newest: Failure
    oldest_ms: int
    minutes: tuple[int, ...]


class Count(NamedTuple):
    """Statistics of one cause's failed jobs, without any error text.

    Attributes:
        newest: The id of the newest job.
        minutes: Recent failures per minute, keyed by minutes since 1970.
    """

    jobs: int
    newest: str
    newest_ms: int
    oldest_ms: int
    minutes: Mapping[int, int]


class Slice(NamedTuple):
    """A range of the failed jobs, extending to the start of the next slice.

    Attributes:
        top: Its start, as a `position_in_list` value.
        counts: The counts by cause key.
    """

    top: tuple[int, int]
    counts: Mapping[str, Count]

    @property
    def jobs(self) -> int:
        """The number of jobs over all causes."""
        return sum(one.jobs for one in self.counts.values())


class Counted(NamedTuple):
    """All failed jobs, counted by cause.

    Attributes:
        slices: The counted slices of failed jobs, newest first.
        unread: The number of jobs that the store counts but can't return, because their rows are damaged.
    """

    slices: tuple[Slice, ...] = ()
    unread: int = 0

    @property
    def jobs(self) -> int:
        """The number of jobs counted."""
        return sum(one.jobs for one in self.slices)


def position_in_list(job: JobRecord) -> tuple[int, int]:
    """Return a failed job's sort key. The highest comes first."""
    return job.finished_ms or 0, job.ref


def counts_of(jobs: Iterable[JobRecord], now_ms: int) -> dict[str, Count]:
    """Count failed jobs, given newest first, by cause."""
    keys: dict[tuple[str, bytes | None], str] = {}
    alike: dict[str, list[JobRecord]] = {}
    for job in jobs:
        if is_wrapper(job.id, job.name):
            alike.setdefault(WRAPPERS, []).append(job)
            continue
        if (job.name, job.error) not in keys:
            keys[job.name, job.error] = cause_of(job.name, read_error(job.error)).key
        alike.setdefault(keys[job.name, job.error], []).append(job)
    first = now_ms // MINUTE_MS - PAST_MINUTES
    return {
        key: Count(
            len(some),
            some[0].id,
            some[0].finished_ms or 0,
            some[-1].finished_ms or 0,
            Counter(minute for job in some if (minute := (job.finished_ms or 0) // MINUTE_MS) > first),
        )
        for key, some in alike.items()
    }


def added(parts: Iterable[Mapping[str, Count]]) -> dict[str, Count]:
    """Merge counts, given newest first."""
    alike: dict[str, list[Count]] = {}
    for part in parts:
        for key, one in part.items():
            alike.setdefault(key, []).append(one)
    return {key: _sum(some) for key, some in alike.items()}


def _sum(some: Sequence[Count]) -> Count:
    if len(some) == 1:
        return some[0]
    minutes: Counter[int] = Counter()
    for one in some:
        minutes.update(one.minutes)
    newest = max(some, key=lambda one: one.newest_ms)
    return Count(
        sum(one.jobs for one in some),
        newest.newest,
        newest.newest_ms,
        min(one.oldest_ms for one in some),
        {minute: minutes[minute] for minute in nlargest(PAST_MINUTES, minutes)},
    )


def slice_of(top: tuple[int, int], parts: Iterable[Mapping[str, Count]]) -> Slice:
    """Merge counts into a slice with at most CAUSES_MAX causes."""
    counts = added(parts)
    named = [key for key in counts if key != OTHERS]
    if len(named) <= CAUSES_MAX:
        return Slice(top, counts)
    most = nlargest(CAUSES_MAX, named, key=lambda key: (counts[key].jobs, counts[key].newest_ms))
    kept = {key: counts.pop(key) for key in most}
    return Slice(top, {**kept, OTHERS: _sum([*counts.values()])})


def fewer(slices: Iterable[Slice]) -> tuple[Slice, ...]:
    """Drop empty slices, and merge the smallest neighbours until at most SLICES_MAX remain."""
    found = [one for one in slices if one.counts]
    while len(found) > SLICES_MAX:
        sizes = [one.jobs for one in found]
        _, at = min((sizes[at] + sizes[at + 1], at) for at in range(len(found) - 1))
        found[at : at + 2] = [slice_of(found[at].top, (found[at].counts, found[at + 1].counts))]
    return tuple(found)


def group_of(count: Count, newest: JobRecord, now_ms: int) -> Group:
    """Combine a count with its newest job's error."""
    error, last = read_error(newest.error), now_ms // MINUTE_MS
    return Group(
        cause_of(newest.name, error),
        " ".join(error.message.split())[:_TEXT_MAX],
        count.jobs,
        Failure(newest.id, newest.token, count.newest_ms),
        count.oldest_ms,
        tuple(count.minutes.get(minute, 0) for minute in range(last - PAST_MINUTES + 1, last + 1)),
    )


def without_messages(groups: Iterable[Group]) -> list[Group]:
    """Merge the groups that differ only in their messages, and return all, the largest first."""
    alike: dict[Cause, list[Group]] = {}
    for group in groups:
        alike.setdefault(group.cause.without_message(), []).append(group)
    merged = [
        Group(
            cause,
            "",
            sum(one.jobs for one in some),
            max((one.newest for one in some), key=lambda newest: newest.finished_ms),
            min(one.oldest_ms for one in some),
            tuple(map(sum, zip(*(one.minutes for one in some), strict=True))),
        )
        for cause, some in alike.items()
    ]
    return sorted(merged, key=lambda group: -group.jobs)


def cause_of(name: str, error: ErrorRecord) -> Cause:
    """Return the cause under which a failed job is grouped."""
    place = place_of(error.traceback)
    return Cause(name, error.kind, place or _VARYING.sub("", error.message)[:_TEXT_MAX], in_code=bool(place))


def place_of(traceback: str) -> str:
    """Return the file, line and function of the app's innermost frame, or an empty string."""
    frames = [found.groups() for found in _FRAME.finditer(traceback) if is_own(found[1])]
    if not frames:
        return ""
    path, line, function = frames[-1]
    file = path.replace("\\", "/").rpartition("/")[2]
    return f"{file}:{line}, {function[:_TEXT_MAX]}"


def is_own(path: str) -> bool:
    """Return True if a traceback's file belongs to the app rather than a library, Python or callboard."""
    # On Windows the standard library is in `Lib`, in a folder of any name.
    return "\\Lib\\" not in path and not _OTHERS.search(path.replace("\\", "/"))


class TracePart(NamedTuple):
    """Consecutive lines of a traceback. Only the frames of libraries have a `label`, which stands for them."""

    text: str
    is_own: bool
    label: str = ""


def fold_frames(traceback: str) -> list[TracePart]:
    """Split a traceback into the app's frames, runs of other frames, and the remaining lines."""
    lines: list[tuple[bool | None, bool, str]] = []
    own, indent = None, 0
    for line in traceback.rstrip().splitlines():
        text = line.lstrip(" |")  # an exception group draws a margin
        if frame := _FRAME.match(text):
            own, indent = is_own(frame[1]), len(line) - len(text)
        elif len(line) - len(text) <= indent:
            own = None
        lines.append((own, frame is not None, f"{line}\n"))
    parts: list[TracePart] = []
    for own, group in groupby(lines, key=lambda line: line[0]):
        _, frames, texts = zip(*group, strict=True)
        label = f"{sum(frames):,} library frame{'s' if sum(frames) > 1 else ''}" if own is False else ""
        parts.append(TracePart("".join(texts), bool(own), label))
    return parts
