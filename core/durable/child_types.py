"""What `job.run` and `job.compensate` accept, for type checkers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from callboard.core.definitions.definition import BoundJob

if TYPE_CHECKING:
    from callboard.core.definitions.definition import JobDefinition


class JobInstance[T](Protocol):
    """An instance of a `Job` class, by the result of its `handle`."""

    def handle(self) -> T:
        """Do the job's work."""
        ...


class AnyWorkflow(Protocol):
    """A `Workflow`, whose result has no static type."""

    @property
    def definitions(self) -> list[JobDefinition]:
        """The definition of each job."""
        ...


type JobReturning[T] = BoundJob[T] | JobInstance[T]
