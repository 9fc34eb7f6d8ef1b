"""The half-open spans of wait-list names that hold the jobs of each state."""

from __future__ import annotations

from typing import Final

from callboard.core.records import JobState
from callboard.core.storage.wait_lists import ALONE, LATER, SPANS

Span = tuple[str, str]
_ALL_READY: Final = ("", LATER), ("0", "\x7f")
"""All names except those that start with a slash, plus the lists of isolated jobs. Queue names are ASCII."""


def ready_spans(queue: str) -> tuple[Span, Span]:
    """Return the spans of a queue's two ready lists. No queue name contains a space or a lower character."""
    return (queue, queue + " "), (ALONE + queue, f"{ALONE}{queue} ")


def spans_of(state: JobState, queue: str | None) -> tuple[Span, Span]:
    """Return the spans of a waiting state. They may include jobs of other queues."""
    if state is not JobState.READY:
        return SPANS[state], ("", "")
    return _ALL_READY if queue is None else ready_spans(queue)
