"""The lines in which jobs wait. Whoever waits stands in one line, at a place, and the line says what it waits for.

| line | state | waits for | place |
|---|---|---|---|
| `QUEUE` | ready | a slot | its rank |
| `/alone QUEUE` | ready | a node that holds nothing else | its rank |
| `/later` | delayed | its time | when it is due |
| `/shelf QUEUE NAME MARK` | delayed | a node that knows it | its push |
| `/wait gate …` | waiting | its keys, or its tenant's turn: `core/limits/wait_lists.py` | priority, then time |
| `/wait job flow QUEUE` | waiting | its steps: it is a workflow's own job | its push |
| `/wait job step QUEUE` | waiting | the steps before it | its push |

No queue's name has a space in it or begins with `/`. The kind stands first, so that all lines of a kind or of a state
are one range of an index. Among equal places the job that was pushed first goes first.
"""

from __future__ import annotations

from typing import Final

from callboard.core.records import JobState

ALONE: Final = "/alone "
LATER: Final = "/later"
SHELF: Final = "/shelf "
WAITING: Final = "/wait "
FOR_GATE: Final = "/wait gate "
FOR_JOBS: Final = "/wait job "
FLOW: Final = "/wait job flow "
STEP: Final = "/wait job step "
GATE_LATER: Final = "/wait gate later"
"""Those that will ask to be let in: their place is the instant from which they may."""


def span_of(prefix: str) -> tuple[str, str]:
    """The lines of a kind, whose prefix ends with a space: from the first name up to, but without, the second."""
    return prefix, prefix[:-1] + "!"


SPANS: Final = {JobState.DELAYED: (LATER, WAITING), JobState.WAITING: span_of(WAITING)}
"""The same of the two states whose lines hold jobs of any queue."""


def state_in(line: str) -> JobState:
    """The state of those that stand in a line."""
    if not line.startswith("/") or line.startswith(ALONE):
        return JobState.READY
    return JobState.WAITING if line.startswith(WAITING) else JobState.DELAYED
