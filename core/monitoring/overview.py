"""The one sentence that sums up a cluster, for the dashboard, `callboard status` and `callboard top`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.attention import jobs_wait
from callboard.core.text.printable import count

if TYPE_CHECKING:
    from collections.abc import Sequence

BEHIND_MS: Final = 60_000
"""A queue is behind if a job has waited longer than this for a slot or a limit."""
_CLAUSES_MAX: Final = 3


@dataclass(frozen=True, slots=True)
class Total:
    """A number that is counted up to a limit.

    Attributes:
        at_least: True if the count stopped at its limit.
    """

    number: int = 0
    at_least: bool = False

    def __str__(self) -> str:
        return f"{self.number:,}{'+' if self.at_least else ''}"


class Situation(NamedTuple):
    """The facts that the sentence is made of.

    Attributes:
        failing: The job types of which most recent runs have failed, though the jobs may have attempts left.
        cron: The number of cron entries whose last run failed or was skipped.
        stalled: The queues whose due jobs do not start, though they may.
        blocked: The queues in which no job starts until an operator acts.
        stuck: The jobs that wait for an operator in other queues.
        long_waits: Jobs have waited long for other steps. That is no backlog, but "keep up" would seem to deny it.
    """

    nodes: int
    has_leader: bool
    queues: int
    waiting: int = 0
    failed: int = 0
    failing: Sequence[str] = ()
    blocked: Sequence[str] = ()
    behind: Sequence[str] = ()
    approvals: Total = Total()
    long_waits: bool = False
    store_warnings: int = 0
    refused: int = 0
    ejected: int = 0
    unready: int = 0
    stalled: Sequence[str] = ()
    stuck: Total = Total()
    held_keys: int = 0
    cron: int = 0


def summary(now: Situation) -> str:
    """Return a sentence of the most severe problems, or one that says there are none."""
    is_led, approvals = bool(now.nodes) and now.has_leader, now.approvals.number
    clauses = [
        text
        for applies, text in (
            (not is_led, "No node leads" if now.nodes else "No node runs"),
            (now.stalled, f"{_queues_are(now.stalled)} stalled"),
            (now.refused, "A refused job needs a decision" if now.refused == 1 else "Refused jobs need a decision"),
            (now.held_keys, f"{now.held_keys:,} serial {'key is' if now.held_keys == 1 else 'keys are'} held"),
            (now.failed, f"{now.failed:,} {'job has' if now.failed == 1 else 'jobs have'} failed"),
            (now.waiting and not is_led, jobs_wait(now.waiting)),
            (now.failing and is_led, _keep_failing(now.failing)),
            (now.cron, f"{count(now.cron, 'cron run')} did not complete"),
            (now.unready, f"{now.unready:,} {'node lacks' if now.unready == 1 else 'nodes lack'} worker processes"),
            (now.ejected, f"{now.ejected:,} {'node is' if now.ejected == 1 else 'nodes are'} ejected"),
            (now.store_warnings, "The store needs attention"),
            (now.blocked and is_led, f"{_queues_are(now.blocked)} blocked"),
            (now.stuck.number and is_led, f"{now.stuck} {'job' if now.stuck == Total(1) else 'jobs'} can't start"),
            (now.behind and is_led, f"{_queues_are(now.behind)} behind"),
            (approvals, f"{now.approvals} {'approval is' if approvals == 1 else 'approvals are'} open"),
        )
        if applies
    ]
    if not clauses:
        keeps_up = "No queue is behind." if now.long_waits else "All queues keep up."
        return keeps_up if now.queues else "There are no jobs yet."
    later = (
        text.lower() if text.startswith(("The store ", "A refused ", "Refused jobs ")) else text for text in clauses[1:]
    )
    *first, last = [clauses[0], *later][:_CLAUSES_MAX]
    return f"{', '.join(first)}, and {last}." if first else f"{last}."


def _queues_are(names: Sequence[str]) -> str:
    return f"{names[0]} is" if len(names) == 1 else f"{len(names):,} queues are"


def _keep_failing(names: Sequence[str]) -> str:
    return f"{names[0]} keeps failing" if len(names) == 1 else f"{len(names):,} job types keep failing"
