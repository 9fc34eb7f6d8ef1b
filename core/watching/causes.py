"""Why jobs failed, put together: those of one name, with one error, from one place of the app's code."""

from __future__ import annotations

import re
from bisect import bisect_left, bisect_right, insort
from heapq import nlargest
from itertools import pairwise
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.errorrecord import decode_error
from callboard.core.errors import CodecError
from callboard.core.records import ErrorRecord

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.records import JobRecord, Token

FAILURES_MAX: Final = 110_000
"""Jobs that are kept; the oldest go."""
GROUPS_MAX: Final = 200
"""Causes that are looked at: those with the most jobs, and as many of the newest."""
_MINUTE_MS: Final = 60_000
_LAST: Final = "\U0010ffff"
"""Stands behind all ids."""
_Place = tuple[float, str]
"""When a job failed, negative, and its id: in this order the newest comes first."""
_FRAME: Final = re.compile(r'^\s*File "([^"]+)", line \d+, in (.+)$', re.MULTILINE)
_OTHERS: Final = re.compile(r"/(?:site|dist)-packages/|/lib(?:64)?/python\d|/callboard/(?:core|backends|actors)/|^<")
_DIGITS: Final = re.compile(r"\d+")
_TEXT_MAX: Final = 200


class Cause(NamedTuple):
    """What failed jobs have in common.

    Attributes:
        place: file and function of the app's own code, the innermost; without a traceback the message, without digits.
        in_code: which of the two it is.
    """

    name: str
    kind: str
    place: str
    in_code: bool = False


class Failure(NamedTuple):
    """What is kept of a failed job."""

    id: str
    token: Token | None
    finished_ms: int
    cause: Cause


class Group(NamedTuple):
    """Failed jobs of one cause.

    Attributes:
        message: of one of the newest, in one line.
        jobs: how many.
        minutes: how many failed in each of the last minutes, the newest at the end.
    """

    cause: Cause
    message: str
    jobs: int
    newest: Failure
    oldest_ms: int
    minutes: tuple[int, ...]


class Causes:
    """An index of the failed list, made of slices of it: the newest end first.

    It has its own order by time, of all and of each cause: a look costs the same however many it knows.
    """

    def __init__(self) -> None:
        """Nothing was looked at yet."""
        self._failures: dict[str, Failure] = {}
        self._order: list[_Place] = []
        self._of: dict[Cause, list[_Place]] = {}
        self._messages: dict[Cause, str] = {}

    def __len__(self) -> int:
        """Jobs that are in it."""
        return len(self._failures)

    @property
    def reasons(self) -> int:
        """How many causes they have."""
        return len(self._of)

    def knows(self, job: JobRecord) -> bool:
        """Whether this failure of the job is in it."""
        known = self._failures.get(job.id)
        return known is not None and known.token == job.token

    def see(self, jobs: Sequence[JobRecord], before_ms: float, *, last: bool) -> None:
        """Take in a slice of the list.

        What was known to have failed within its time, and is not on it any more, goes.

        Args:
            jobs: the slice.
            before_ms: when the job failed that stands before it; infinite at the list's head.
            last: the list ends with it.
        """
        after_ms = float("-inf") if last or not jobs else min(job.finished_ms or 0 for job in jobs)
        on_it = {job.id for job in jobs}
        first, end = bisect_right(self._order, (-before_ms, _LAST)), bisect_left(self._order, (-after_ms, ""))
        changed = [job for job in jobs if not self.knows(job)]
        self.forget([*(job_id for _, job_id in self._order[first:end] if job_id not in on_it),
                     *(job.id for job in changed)])
        for job in changed:
            self._add(job)
        if len(self._failures) > FAILURES_MAX:
            self.forget([job_id for _, job_id in self._order[-len(self._order) // 10 :]])

    def _add(self, job: JobRecord) -> None:
        error = error_of(job)
        cause = cause_of(job.name, error)
        one = Failure(job.id, job.token, job.finished_ms or 0, cause)
        place = (-one.finished_ms, one.id)
        self._failures[job.id] = one
        insort(self._order, place)
        of = self._of.setdefault(cause, [])
        insort(of, place)
        if of[0][1] == job.id:
            self._messages[cause] = " ".join(error.message.split())[:_TEXT_MAX]

    def forget(self, job_ids: Iterable[str]) -> None:
        """These are not on the list any more."""
        gone = {job_id: self._failures.pop(job_id) for job_id in job_ids if job_id in self._failures}
        if not gone:
            return
        self._order = [place for place in self._order if place[1] not in gone]
        for cause in {one.cause for one in gone.values()}:
            left = [place for place in self._of[cause] if place[1] not in gone]
            if left:
                self._of[cause] = left
            else:
                del self._of[cause], self._messages[cause]

    def groups(self, now_ms: int, minutes: int) -> list[Group]:
        """Failed jobs by their cause, that with most of them first; GROUPS_MAX of these, and of those that failed last.

        `minutes`: so many are looked back, this one included.
        """
        most = nlargest(GROUPS_MAX, self._of, key=lambda cause: len(self._of[cause]))
        last = nlargest(GROUPS_MAX, self._of, key=lambda cause: -self._of[cause][0][0])
        return [self._group(cause, now_ms, minutes) for cause in dict.fromkeys([*most, *last])]

    def _group(self, cause: Cause, now_ms: int, minutes: int) -> Group:
        places = self._of[cause]
        begins = (now_ms // _MINUTE_MS - ago for ago in range(minutes))
        since = [0, *(bisect_right(places, (-begin * _MINUTE_MS, _LAST)) for begin in begins)]
        return Group(cause, self._messages[cause], len(places), self._failures[places[0][1]], int(-places[-1][0]),
                     tuple(after - before for before, after in pairwise(since))[::-1])

    def of(self, cause: Cause, until_ms: int) -> list[Failure]:
        """All that failed for this cause until then, the newest first."""
        places = self._of.get(cause, [])
        return [self._failures[job_id] for _, job_id in places[bisect_left(places, (-until_ms, "")) :]]


def error_of(job: JobRecord) -> ErrorRecord:
    """Why a job failed; what can't be read is said so."""
    if job.error is None:
        return ErrorRecord("", "")
    try:
        return decode_error(job.error)
    except CodecError:
        return ErrorRecord("Unknown", "what it failed of can't be read")


def cause_of(name: str, error: ErrorRecord) -> Cause:
    """What a failed job has in common with others."""
    place = place_of(error.traceback)
    return Cause(name, error.kind, place or _DIGITS.sub("", error.message)[:_TEXT_MAX], in_code=bool(place))


def place_of(traceback: str) -> str:
    """File and function of the app's own code, the innermost; empty without one."""
    frames = [(found[1], found[2]) for found in _FRAME.finditer(traceback) if is_own(found[1])]
    if not frames:
        return ""
    path, function = frames[-1]
    return f"{path.rpartition('/')[2]}, {function[:_TEXT_MAX]}"


def is_own(path: str) -> bool:
    """Whether a file of a traceback is the app's: no library's, nor Python's, nor callboard's."""
    return not _OTHERS.search(path)


def own_lines(traceback: str) -> list[tuple[str, bool]]:
    """A traceback's lines, and whether each is about the app's own code."""
    lines: list[tuple[str, bool]] = []
    own = False
    for line in traceback.rstrip().splitlines():
        frame = _FRAME.match(line)
        if frame is not None:
            own = is_own(frame[1])
        elif not line.startswith("    "):
            own = False
        lines.append((line, own))
    return lines
