"""Which ranges of the index of lines hold the jobs of a state; each from a name up to, but without, another."""

from __future__ import annotations

from typing import Final

from callboard.core.records import JobState
from callboard.core.storage.wait_lists import ALONE, LATER, SPANS

Span = tuple[str, str]
_ALL_READY: Final = ("", LATER), ("0", "\x7f")
"""Around those that begin with a slash, but for the lines of jobs that run alone. Queues' names are ASCII."""


def ready_spans(queue: str) -> tuple[Span, Span]:
    """The two lines of a queue's ready jobs. No name goes on with a space, or with what sorts before it."""
    return (queue, queue + " "), (ALONE + queue, f"{ALONE}{queue} ")


def spans_of(state: JobState, queue: str | None) -> tuple[Span, Span]:
    """Of a state in which jobs wait; jobs of other queues may be among them."""
    if state is not JobState.READY:
        return SPANS[state], ("", "")
    return _ALL_READY if queue is None else ready_spans(queue)
