"""Ranges of consecutive jobs in a batch. They are split when jobs diverge, and joined when jobs end alike.

A range is the half-open pair of positions `(first, till)`.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.records import Completed, Held, Outcome, OutcomeKind, Token, outcomes_in
from callboard.core.storage.assignments import ASSIGNMENT_SPAN
from callboard.core.storage.batches import JOB_BATCH_MAX_BYTES, SHARES_MAX_BYTES
from callboard.core.storage.ids import id_after, split_id

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

Run = tuple[int, int]


def rest_of(run: Run, gone: Iterable[Run]) -> list[Run]:
    """Subtract ranges from a range. They may overlap, or lie outside it."""
    at, till = run
    left: list[Run] = []
    for first, end in sorted(gone):
        if at < min(first, till):
            left.append((at, min(first, till)))
        at = max(at, end)
    return [*left, (at, till)] if at < till else left


def joined(runs: Iterable[Run]) -> list[Run]:
    """Merge ranges into as few as possible, in order."""
    found: list[Run] = []
    for first, till in sorted(runs):
        if found and first <= found[-1][1]:
            found[-1] = found[-1][0], max(till, found[-1][1])
        else:
            found.append((first, till))
    return found


class EndedRange(NamedTuple):
    """Consecutive completed jobs of one assignment. They become one row if the store agrees with the node's report.

    Attributes:
        held: The first job.
        results: Each job's result, or empty bytes. The sequence is empty if no job has one.
    """

    held: Held
    jobs: int
    results: Sequence[bytes] = ()

    def each(self) -> list[Outcome]:
        """Return one outcome for each job."""
        outcomes = Completed(self.held, self.jobs).each()
        if not self.results:
            return outcomes
        return [one._replace(result=result or None) for one, result in zip(outcomes, self.results, strict=True)]


def gather(ends: Sequence[Outcome | Completed]) -> tuple[list[EndedRange], list[Outcome]]:
    """Split reported ends into ranges of completed jobs with sequential ids, sorted by ref, and the rest in order.

    No job is in two ranges, or in a range and the rest. If one is reported twice, no ranges are formed.
    """
    plain: list[Outcome | Completed] = []
    others: list[Outcome] = []
    for end in ends:
        if isinstance(end, Completed):
            if _counts(end):
                plain.append(end)
            else:
                others += end.each()
        elif _is_plain(end):
            plain.append(end)
        else:
            others.append(end)
    if not plain:
        return [], others
    plain.sort(key=attrgetter("held.ref"))
    return ([], outcomes_in(ends)) if _overlap([*plain, *others]) else (_ended_runs(plain), others)


def _counts(end: Completed) -> bool:
    """Return True if the range's ids and tokens are sequential and stay within one batch and assignment."""
    found = split_id(end.held.id)
    return found is not None and 0 < end.jobs <= ASSIGNMENT_SPAN - max(found[1], end.held.token.seq % ASSIGNMENT_SPAN)


def _is_plain(end: Outcome) -> bool:
    if end.kind is not OutcomeKind.COMPLETED or end.progress is not None or end.state or split_id(end.held.id) is None:
        return False
    return end.result is None or 0 < len(end.result) <= SHARES_MAX_BYTES


def _overlap(ends: list[Outcome | Completed]) -> bool:
    ends.sort(key=attrgetter("held.ref"))
    till = ends[0].held.ref
    for end in ends:
        if end.held.ref < till:
            return True
        till = end.held.ref + (end.jobs if isinstance(end, Completed) else 1)
    return False


def _ended_runs(ends: Sequence[Outcome | Completed]) -> list[EndedRange]:
    runs: list[EndedRange] = []
    first, jobs, size = ends[0].held, 0, 0
    results: dict[int, bytes] = {}
    for end in ends:
        count, result = (end.jobs, b"") if isinstance(end, Completed) else (1, end.result or b"")
        if jobs and (size + len(result) > JOB_BATCH_MAX_BYTES or not _follows(first, jobs, end.held)):
            runs.append(_run(first, jobs, results))
            first, jobs, size, results = end.held, 0, 0, {}
        if result:
            results[jobs] = result
            size += len(result)
        jobs += count
    return [*runs, _run(first, jobs, results)]


def _follows(first: Held, jobs: int, then: Held) -> bool:
    token = Token(first.token.epoch, first.token.seq + jobs)
    return token.seq % ASSIGNMENT_SPAN > 0 and then == (first.ref + jobs, id_after(first.id, jobs), token)


def _run(first: Held, jobs: int, results: dict[int, bytes]) -> EndedRange:
    return EndedRange(first, jobs, [results.get(offset, b"") for offset in range(jobs)] if results else ())
