"""The records that `check` reports."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.celery.settings import Treatment


class Finding(NamedTuple):
    """One use of Celery in a project.

    Attributes:
        treatment: "works", "differs", "moot" (not needed) or "refused" (unsupported).
        what: The name of the feature.
        note: The difference, or the remedy.
    """

    path: str
    line: int
    treatment: Treatment
    what: str
    note: str


class Span(NamedTuple):
    """Lines of a file."""

    path: str
    line: int
    last_line: int


class Task(NamedTuple):
    """A task found in the project.

    Attributes:
        line: The line of its first decorator.
        spans: Its own lines, and those of the project's decorators and classes that create it.
    """

    path: str
    name: str
    line: int
    spans: tuple[Span, ...]


def with_problems(tasks: Sequence[Task], found: Sequence[Finding]) -> list[Task]:
    """Return the tasks whose lines contain something unsupported."""
    refused: dict[str, list[int]] = {}
    for one in found:
        if one.treatment == "refused":
            refused.setdefault(one.path, []).append(one.line)
    return [
        task
        for task in tasks
        if any(span.line <= line <= span.last_line for span in task.spans for line in refused.get(span.path, ()))
    ]
