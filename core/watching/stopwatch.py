"""How long a pool's runs take. A job that returns nothing tells no time: it is timed by the looks at what runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import Completed, Step
from callboard.core.running.runs import EndKind

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.records import Outcome, TakenJob, Token
    from callboard.core.running.runs import RunEnd
    from callboard.core.watching.worktally import WorkTally

_NO_RUNS: Final = frozenset({EndKind.NOT_STARTED, EndKind.UNKNOWN_JOB})


class Stopwatch:
    """Tells a tally. Its work grows with the looks and the slots; a pack of jobs that nobody saw costs as one job."""

    def __init__(self, tally: WorkTally, held: Mapping[Token, TakenJob]) -> None:
        """`held`: the pool's jobs, at any time."""
        self._tally = tally
        self._held = held
        self._last: Mapping[Token, float] = {}
        self._began_s: dict[Token, float] = {}
        self._gone_s: dict[Token, float] = {}  # a look may miss a run before the word of its end has come
        self._counted_s: dict[Token, float] = {}

    def looked(self, started_s: Mapping[Token, float], now_s: float) -> None:
        """These run, each since then. The same mapping as before: there was no look."""
        if started_s is not self._last:
            self._last = started_s
            for token in self._began_s.keys() - started_s.keys():
                self._gone_s.setdefault(token, now_s)
            self._began_s.update(started_s)

    def ended(self, completed: Iterable[Outcome | Completed], others: Iterable[RunEnd], now_s: float) -> None:
        """These are over, and still held."""
        began_s, held = self._began_s, self._held
        for end in completed:
            token = end.held.token
            job = held.get(token)
            if job is None:
                continue
            if isinstance(end, Completed):
                jobs, seen = end.jobs, end.tokens.among(began_s)
            else:
                jobs, seen = 1, [token] if token in began_s else []
            for one in seen:
                self._over(job, one, 0.0, now_s)
            if jobs > len(seen) and job.step is Step.HANDLE:
                self._tally.unseen(job.queue, job.name, jobs - len(seen))
        for other in others:
            if other.kind not in _NO_RUNS and (job := held.get(other.token)) is not None:
                self._over(job, other.token, other.duration_s, now_s)

    def _over(self, job: TakenJob, token: Token, told_s: float, now_s: float) -> None:
        """`told_s`: what the run's end says of its time; 0: nothing."""
        counted_s = 0.0
        if token in self._began_s:
            seen_s = self._gone_s.pop(token, now_s) - self._began_s.pop(token)
            told_s, counted_s = told_s or seen_s, self._counted_s.pop(token, 0.0)
        if job.step is Step.HANDLE:
            self._tally.took(job.queue, job.name, told_s, 1, counted_s)
        else:  # its failed() holds a slot, and is no run of the job
            self._tally.goes_on(job.queue, job.name, told_s - counted_s)

    def lap(self, now_s: float) -> None:
        """A minute is over: what runs has held its slot until now. What is held no more is forgotten."""
        self._began_s = {token: at_s for token, at_s in self._began_s.items() if token in self._held}
        self._gone_s = {token: at_s for token, at_s in self._gone_s.items() if token in self._began_s}
        before_s = self._counted_s
        self._counted_s = {token: self._gone_s.get(token, now_s) - at_s for token, at_s in self._began_s.items()}
        for token, so_far_s in self._counted_s.items():
            job = self._held[token]
            self._tally.goes_on(job.queue, job.name, so_far_s - before_s.get(token, 0.0))
