"""Runs: jobs of a pack that follow each other. They are cut where some go another way, and joined where they end alike.

A run is `(first, till)`: places from the first up to, but without, the second.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.records import Completed, Held, Outcome, OutcomeKind, Token, outcomes_in
from callboard.core.storage.assignments import HAND_PLACES
from callboard.core.storage.batches import PACK_MAX_BYTES, SHARES_MAX_BYTES
from callboard.core.storage.ids import id_after, split_id

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

Run = tuple[int, int]


def rest_of(run: Run, gone: Iterable[Run]) -> list[Run]:
    """What is left of a run without the others, which may overlap and lie beyond it."""
    at, till = run
    left: list[Run] = []
    for first, end in sorted(gone):
        if at < min(first, till):
            left.append((at, min(first, till)))
        at = max(at, end)
    return [*left, (at, till)] if at < till else left


def joined(runs: Iterable[Run]) -> list[Run]:
    """The same places in as few runs as can be, in their order."""
    found: list[Run] = []
    for first, till in sorted(runs):
        if found and first <= found[-1][1]:
            found[-1] = found[-1][0], max(till, found[-1][1])
        else:
            found.append((first, till))
    return found


class EndedRange(NamedTuple):
    """Jobs of one hand that follow each other and have completed: one row, if the store has them as the node says.

    Attributes:
        held: the first one.
        results: of each, empty where it has none; no pieces at all where none has one.
    """

    held: Held
    jobs: int
    results: Sequence[bytes] = ()

    def each(self) -> list[Outcome]:
        """The same, job by job."""
        outcomes = Completed(self.held, self.jobs).each()
        if not self.results:
            return outcomes
        return [one._replace(result=result or None) for one, result in zip(outcomes, self.results, strict=True)]


def gather(ends: Sequence[Outcome | Completed]) -> tuple[list[EndedRange], list[Outcome]]:
    """What a finish was given: runs of jobs with counting ids that completed, by ref; and the others in their order.

    No job is in a run and among the others, or in two runs: where one is named twice, all are among the others.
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
    plain.sort(key=_ref)
    return ([], outcomes_in(ends)) if _overlap([*plain, *others]) else (_ended_runs(plain), others)


def _counts(end: Completed) -> bool:
    """Whether so many ids and tokens can count on from these."""
    found = split_id(end.held.id)
    return found is not None and 0 < end.jobs <= HAND_PLACES - max(found[1], end.held.token.seq % HAND_PLACES)


def _is_plain(end: Outcome) -> bool:
    if end.kind is not OutcomeKind.COMPLETED or end.progress is not None or split_id(end.held.id) is None:
        return False
    return end.result is None or 0 < len(end.result) <= SHARES_MAX_BYTES


def _ref(end: Outcome | Completed) -> int:
    return end.held.ref


def _overlap(ends: list[Outcome | Completed]) -> bool:
    ends.sort(key=_ref)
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
        if jobs and (size + len(result) > PACK_MAX_BYTES or not _follows(first, jobs, end.held)):
            runs.append(_run(first, jobs, results))
            first, jobs, size, results = end.held, 0, 0, {}
        if result:
            results[jobs] = result
            size += len(result)
        jobs += count
    return [*runs, _run(first, jobs, results)]


def _follows(first: Held, jobs: int, then: Held) -> bool:
    token = Token(first.token.epoch, first.token.seq + jobs)
    return token.seq % HAND_PLACES > 0 and then == (first.ref + jobs, id_after(first.id, jobs), token)


def _run(first: Held, jobs: int, results: dict[int, bytes]) -> EndedRange:
    return EndedRange(first, jobs, [results.get(offset, b"") for offset in range(jobs)] if results else ())
