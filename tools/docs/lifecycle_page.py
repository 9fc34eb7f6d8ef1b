"""The generator of docs/internals/lifecycle.md from the table in `core/lifecycle.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.lifecycle import Charge, Event, rows
from callboard.core.records import JobState, Step

if TYPE_CHECKING:
    from callboard.core.lifecycle import TableLine

_HEAD = """# A job's life

`make docs` draws this page from the table in `core/lifecycle.py`, which every store follows. Anything that is not in
the table does not happen: the store refuses it, or leaves the job alone. With a delay of 0, `delayed` means `ready`.

- **attempt**: the job ended by its own doing. **loss**: its node died. Both are limited.
- **doubt**: its node died, and perhaps the job had not started.
- **pardon**: the job went to sleep, which clears its losses. **reset**: its counts start again from zero.
- **token**: given at each assignment. It is never used again once the job has left the node.
- **failed()**: a job that fails permanently and defines `failed()` goes to a node once more for it.

A job with limit keys or a tenant is `waiting` until the leader [admits](limits.md) it. So is a workflow's step until
its dependencies are done. These events need explaining:
"""
_MEANINGS = {
    Event.PROMOTE: "its delay is over",
    Event.BEGIN: "a step's dependencies are done, or a fork has got its history",
    Event.ASK: "the same for a step with keys or a tenant: it now waits for admission",
    Event.ADMIT: "the leader admits the job, because its limits allow it",
    Event.REQUEUE: "the job goes back to a wait list, or moves to another, and needs admission again",
    Event.JOIN_LIST: "an operator retries a failed job with keys or a tenant: it waits for admission",
    Event.CONCLUDE: "all steps of a workflow are done",
    Event.GIVE_UP: "a step of a workflow has failed",
    Event.REOPEN: "a failed step of a workflow is retried",
    Event.RESUME: "a step of a finished workflow is rerun",
    Event.RESCHEDULE: "a job gets a new due time; one with keys or a tenant is requeued instead",
    Event.REWIND: "a durable job that is due already is rerun from a step",
    Event.EXPIRE_STARTED: "a job that has run expires before its next start; a Celery task is cancelled instead",
    Event.TAKE: "a node accepts an assigned job",
    Event.RELEASE: "the job returns from its node, at no cost of an attempt",
    Event.PUT_OFF: "the job returns unstarted and with a delay, as without a permit; its history shows a release",
    Event.SET_ASIDE: "its node can't run the job, so it waits for another",
    Event.REROUTE: "a node that can run it is there",
    Event.LOSE_ONCE: "a job that may run at most once is lost",
    Event.QUARANTINE: "the job has reached its limit of losses",
}


def document() -> str:
    """Return the page as Markdown."""
    head = ["| state | event | next | charges | token |", "|---|---|---|---|---|"]
    meanings = [f"| {event.name.lower()} | {meaning} |" for event, meaning in _MEANINGS.items()]
    lines = [
        _HEAD,
        "| event | meaning |",
        "|---|---|",
        *meanings,
        "",
        "```mermaid",
        "stateDiagram-v2",
        *_arrows(),
        "```",
        "",
        *head,
    ]
    for row in rows():
        then = row.then
        charge = "" if then.charge is Charge.NOTHING else then.charge.name.lower()
        hook = ", then failed()" if then.step is Step.FAILED_HOOK else ""
        lines.append(
            f"| {_name(row)} | {row.event.name.lower()} | {then.to.name.lower()}{hook} | {charge} | "
            f"{then.token.name.lower()} |"
        )
    return "\n".join(lines) + "\n"


def _name(row: TableLine) -> str:
    state = "(pushed)" if row.state is None else row.state.name.lower()
    return f"{state}, failed()" if row.step is Step.FAILED_HOOK else state


def _arrows() -> list[str]:
    """Return one arrow for each pair of states, labelled with its events."""
    events: dict[tuple[JobState | None, JobState], list[str]] = {}
    for row in rows():
        if row.step is Step.HANDLE and row.then.to is not row.state:
            events.setdefault((row.state, row.then.to), []).append(row.event.name.lower())
    return [
        f"    {'[*]' if start is None else start.name.lower()} --> {end.name.lower()}: {', '.join(names)}"
        for (start, end), names in events.items()
    ]
