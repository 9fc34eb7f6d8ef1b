"""The implementations of the executors' ports. Each is imported on first use, to keep `import callboard` fast."""
# ruff: noqa: PLC0415

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.executors.ports import providers

if TYPE_CHECKING:
    from callboard.backends.executors.ports import Additions, ChildWorkflows
    from callboard.core.context import JobContext
    from callboard.core.execution.steps import FlowOfRun
    from callboard.core.ports import JobStore


def wire_executors() -> None:
    """Give the executors their providers."""
    providers.default_store = _default_store
    providers.child_workflows = _child_workflows
    providers.running_workflow = _running_workflow


def _default_store() -> JobStore:
    from callboard.connections import driver

    return driver().store


def _child_workflows() -> ChildWorkflows:
    from callboard.workflows import children

    return children


def _running_workflow(store: JobStore, context: JobContext, additions: Additions) -> FlowOfRun:
    from callboard.workflows.running import RunningWorkflow

    return RunningWorkflow(store, context, additions)
