"""The implementations of the executors' ports. Each is imported on first use, to keep `import callboard` fast."""
# ruff: noqa: PLC0415

from __future__ import annotations

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Final, cast

from callboard.backends.executors.ports import providers

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.engine_port import Engine
    from callboard.backends.executors.ports import Additions, ChildWorkflows
    from callboard.config.app_store import Origin
    from callboard.core.context import JobContext
    from callboard.core.durable.steps import FlowOfRun
    from callboard.core.ports import JobStore

_USED_BY_JOBS: Final = (
    "workflows.children",
    "core.durable.children",
    "core.durable.sagas",
    *(
        f"backends.durable.{name}"
        for name in (
            "child_waits",
            "entity_state",
            "event_waits",
            "first_wait",
            "job_waits",
            "step_calls",
            "step_failures",
            "stream_writer",
        )
    ),
)


def wire_executors() -> None:
    """Give the executors their providers."""
    providers.engine = _engine
    providers.default_store = _default_store
    providers.watch_app_store = _watch_app_store
    providers.preload = _preload
    providers.child_workflows = _child_workflows
    providers.running_workflow = _running_workflow


def _engine() -> Engine:
    from callboard.backends.durable import engine

    return engine


def _default_store() -> JobStore:
    from callboard.connections import default_queue

    return default_queue().store


def _watch_app_store() -> Callable[[], list[str]]:
    from callboard.backends.job_secrets import variable
    from callboard.config.addresses import NODE_STORE, NODE_STORE_ORIGIN
    from callboard.config.app_store import AppStore

    origin = cast("Origin", variable(NODE_STORE_ORIGIN) or "named")
    return AppStore(own, origin, "node").check if (own := variable(NODE_STORE)) else list


def _preload() -> None:
    """Import what steps, waits and pushes need, so that forked worker processes share it."""
    from callboard.connections import open_for_forks

    for name in _USED_BY_JOBS:
        import_module(f"callboard.{name}")
    import_module("subprocess")  # steps follow the programs that they start
    if "asyncio" in sys.modules:
        import_module("concurrent.futures.thread")
        for name in (
            "durable.async_children",
            "durable.async_scheduler",
            "interpreter.async_statements",
            "store_threads",
        ):
            import_module(f"callboard.backends.{name}")
    open_for_forks()


def _child_workflows() -> ChildWorkflows:
    from callboard.workflows import children

    return children


def _running_workflow(store: JobStore, context: JobContext, additions: Additions) -> FlowOfRun:
    from callboard.workflows.running import RunningWorkflow

    return RunningWorkflow(store, context, additions)
