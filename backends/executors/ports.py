"""The interfaces through which a running job reaches the layer above the executors.

The package `callboard` fills in `providers` when it is imported. This module imports only its errors at run time,
so that a worker process loads the workflow API only if a job uses it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

from callboard.core.errors import UsageError

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.backends.executors.engine_port import Engine
    from callboard.core.context import JobContext
    from callboard.core.durable.steps import FlowOfRun
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob


class ChildWorkflows(Protocol):
    """Pushes and results of the workflows that a job starts."""

    def new_id(self, parent: JobContext) -> str:
        """Return a new id that marks a workflow as a child."""
        ...

    def check(self, what: object, called: str) -> None:
        """Raise InvalidArgument if `what` can't be a child."""
        ...

    def arguments(self, what: object) -> Mapping[str, object]:
        """Return a child's arguments, to compare with those of an earlier run."""
        ...

    def is_single(self, what: object) -> bool:
        """Return True for a single job, and False for a workflow."""
        ...

    def prepare(
        self, child_id: str, what: object, parent: JobContext, options: Mapping[str, Any]
    ) -> tuple[str, Sequence[NewJob]]:
        """Return the name of a child's last step, and its root and other jobs; no jobs if it needs `push`."""
        ...

    def push(
        self,
        child_id: str,
        what: object,
        parent: JobContext,
        options: Mapping[str, Any],
        link: Callable[[str, Sequence[NewJob]], bool],
    ) -> str:
        """Push a child unless it exists, and return the name of its first job, if it has any.

        `link` is called first, with the name of its last step and any jobs that it may push. It returns True if it did.
        """
        ...

    def compensation(self, what: object, parent: JobContext, options: Mapping[str, Any]) -> NewJob:
        """Return the record of a compensation, for the leader to push."""
        ...

    def result(self, name: str, child_id: str, record: JobRecord | None) -> Any:
        """Return a finished child's result, with each part as bytes."""
        ...


class Additions(Protocol):
    """A record of the steps that earlier attempts of the job added, by name."""

    def added(self, name: str) -> bytes | None:
        """Return the record for a step, or None if nothing was added under this name."""
        ...

    def record_added(self, name: str, data: bytes) -> None:
        """Record an addition for later attempts."""
        ...

    def with_retries[T](self, ask: Callable[[], T]) -> T:
        """Call the store, retrying while it is unavailable, up to the job's timeout."""
        ...


class AppNamesStore(UsageError):
    """Raised after an app's import if it uses a store of its own, and the node or command has none named.

    Attributes:
        variables: The environment with which to begin again on the app's store. Empty if it is unclear which that is.
    """

    def __init__(self, message: str, variables: Mapping[str, str]) -> None:
        """Keep the variables out of the error's arguments: they may hold secrets."""
        super().__init__(message)
        self.variables = dict(variables)


class Providers:
    """The factories of these interfaces."""

    engine: Callable[[], Engine]
    default_store: Callable[[], JobStore]
    watch_app_store: Callable[[], Callable[[], list[str]]]
    """Called before the app's import. Its result, called after that, returns warnings or raises AppNamesStore."""
    preload: Callable[[], None]
    child_workflows: Callable[[], ChildWorkflows]
    running_workflow: Callable[[JobStore, JobContext, Additions], FlowOfRun]


providers = Providers()
