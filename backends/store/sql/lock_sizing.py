"""How many rows are locked for so many jobs at the front of a line.

No statement reads runs up to a number of jobs. So it goes by the runs that the line had last time, and asks for more
where those were too few.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable

FIRST_ROWS: Final = 64
"""Of a line that was never read."""
_GROWTH: Final = 8
_LINES_MAX: Final = 10_000


class LockSizing:
    """What a leader has seen of lines."""

    def __init__(self) -> None:
        """Nothing yet."""
        self._run_jobs: dict[str, int] = {}

    def rows_for(self, line: str, jobs: int) -> int:
        """How many rows are asked for first."""
        run_jobs = self._run_jobs.get(line)
        return min(jobs, FIRST_ROWS if run_jobs is None else jobs // run_jobs + 2)

    def read(self, line: str, jobs: int, rows: int, ask: Callable[[int], list[Any]]) -> list[Any]:
        """Runs with so many jobs at least, or all.

        Args:
            line: theirs.
            jobs: how many are wanted.
            rows: what `rows_for` said.
            ask: gives the first so many, each beginning with pack, first and till.
        """
        while True:
            found = ask(rows)
            has = sum([row[2] - row[1] for row in found])
            if has >= jobs or len(found) < rows or rows >= jobs:
                break
            rows = min(rows * _GROWTH, rows + jobs - has, jobs)
        if found:
            if len(self._run_jobs) >= _LINES_MAX:
                self._run_jobs.clear()
            self._run_jobs[line] = max(1, has // len(found))
        return found
